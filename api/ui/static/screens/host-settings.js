// The tab Settings of a host: which value is effective, and where it was set.
import { html, useLayoutEffect, useState } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { levelAt, levelOf } from "../levels.js";
import { useData } from "../live.js";
import { orgURL, param, urlWith } from "../router.js";
import { brief } from "../schema.js";
import { may } from "../session.js";
import { count, sentence } from "../text.js";
import { useDocument } from "../parts/edit-form.js";
import { ErrorMessage } from "../parts/error.js";
import { Marks, SettingButtons, settingText } from "../parts/level-settings.js";
import { Card, EmptyState } from "../parts/page.js";
import { Screen } from "../parts/screen.js";
import { chosenLevel, closed, levelText } from "../parts/setting-origin.js";

const onValues = {
  on: ["setting", "application", "platform", "distribution", "hostgroup", "role", "membership", "machine"],
};
const useExplanations = (section) => useDocument(`${section.level.path}/explanations/`, onValues);
const isSet = (explanation) => explanation.candidates.some(({ kind }) => kind !== "default");
const maxOpenDefaults = 5; // more defaults than this would bury the values that someone has set
const winner = (explanation) => explanation?.candidates.find((candidate) => candidate.counts);

/**
 * Returns the tables of a host: one for each application, its platform and its distribution, and one for the other
 * keys.
 */
function sectionsOf(org, env, host, doc) {
  const at = (...parts) => levelAt(org, "environments", env, "hosts", host, ...parts);
  const context = (noun, name, ...parts) => ({
    id: parts.join(":"),
    noun,
    name,
    quiet: noun !== "Application" && doc.state !== "DEFINED", // its defaults matter only for a new machine
    owner: [`${noun.toLowerCase()}s`, name],
    level: at(...parts),
  });
  return [
    ...doc.applications.map((app) => context("Application", app, "applications", app)),
    doc.platform && context("Platform", doc.platform, "platform"),
    doc.distribution && context("Distribution", doc.distribution, "distribution"),
    { id: "", level: at() },
  ]
    .filter(Boolean)
    .map((section) => ({ ...section, roles: doc.roles ?? [] }));
}

/**
 * Returns the kinds and headings of the levels that have a value in some row, from the default to the most specific.
 */
function columnsOf({ noun, level, roles }, rows) {
  const used = new Set(rows.flatMap((row) => row.candidates.map((candidate) => levelOf(candidate).kind)));
  const ofMachine = noun && noun !== "Application";
  return Object.entries({
    default: "Default",
    definition: ofMachine && noun,
    organization: "Organization",
    environment: "Environment",
    role: !ofMachine && roles.length > 0 && (roles.length === 1 ? `Role ${roles[0]}` : "Role"),
    hostgroup: !ofMachine && "Host group",
    host: "Host",
    context: noun ? level.label : "Host (app)",
  }).filter(([kind, label]) => label && used.has(kind));
}

function Row({ section, columns, explanation, selected }) {
  const { key, candidates } = explanation;
  const effective = winner(explanation);
  const select = (level) => urlWith({ ...closed, of: section.id, key, level: level && `${level.kind}:${level.name}` });
  const isFinal = (candidate) => candidate.counts && candidate.final && candidate.kind !== "default";
  const value = (candidate) => {
    const level = levelOf(candidate);
    const text = candidate.hidden
      ? "hidden"
      : (candidate.counts && !effective.add && brief(explanation.value)) || settingText(candidate) || "null";
    const role = candidate.counts ? `effective${isFinal(candidate) ? " and final" : ""}` : "overridden";
    const needsName = level.kind === "role" && section.roles.length > 1;
    return html`
      <a
        class=${candidate.counts ? "effective" : "overridden"}
        href=${select(level)}
        tabindex="-1"
        title="${text} (${level.name})"
        aria-label="${text}, ${role}"
      >
        ${text}
      </a>
      ${needsName && html`<span class="level-name truncate">${level.name}</span>`}
    `;
  };
  const cell = ([kind, label]) => {
    const all = candidates.filter((candidate) => levelOf(candidate).kind === kind);
    if (all.length === 0) return html`<td></td>`;
    // With additions, the values of several roles apply.
    const applied = all.filter((candidate) => candidate.counts).reverse();
    const line = (candidate) => html`<div>${value(candidate)}</div>`;
    const content = applied.length > 1 ? applied.map(line) : value(applied[0] ?? all[0]);
    return html`<td class=${all.some(isFinal) ? "final" : ""} data-level=${label}>${content}</td>`;
  };
  return html`
    <tr data-row tabindex="-1" class=${selected ? "selected" : ""}>
      <td class="anywhere">
        <a class="name" href=${select()} aria-current=${selected || undefined}>${key}</a>
        <${Marks} secret=${explanation.secret} linked=${effective?.link || effective?.property} />
      </td>
      ${columns.map(cell)}
    </tr>
  `;
}

function Section({ org, section, first, selected, shows, onKeys }) {
  const { data, error, loading } = useExplanations(section);
  useLayoutEffect(() => void (loading || onKeys(data?.items.map(({ key }) => key) ?? [])), [data, loading]);
  const rows = data?.items.filter(shows) ?? [];
  const [all, setAll] = useState(false);
  const defaults = rows.filter((item) => !isSet(item));
  const showsDefaults = all || (!section.quiet && defaults.length <= maxOpenDefaults);
  const shown = [...rows.filter(isSet), ...defaults.filter((item) => showsDefaults || item.key === selected)];
  const columns = columnsOf(section, shown);
  const keyWidth = `${Math.min(Math.max(...rows.map(({ key }) => key.length), 12), 36) + 8}ch`;
  const row = (item) =>
    html`
      <${Row}
        key=${item.key}
        section=${section}
        columns=${columns}
        explanation=${item}
        selected=${item.key === selected}
      />
    `;
  const { noun, name, owner } = section;
  const link = owner && may("view", org) ? html`<a href=${orgURL(org, ...owner, "parameters")}>${name}</a>` : name;
  const title = noun ? html`${noun} ${link}` : first ? "Settings" : "Other settings";
  if (error && !data) return html`<${ErrorMessage} error=${error} />`;
  if (rows.length === 0) return null;
  return html`
    <${Card} title=${title} actions=${first && html`<span class="optional">The highlighted value is effective</span>`}>
      <div class="scrolls" tabindex="0" hidden=${shown.length === 0}>
        <table class="levels">
          <thead>
            <tr>
              <th style=${{ width: keyWidth }}>Key</th>
              ${columns.map(([, label]) => html`<th class="truncate" title=${label}>${label}</th>`)}
            </tr>
          </thead>
          <tbody>${shown.map(row)}</tbody>
        </table>
      </div>
      ${
        shown.length < rows.length &&
        html`
          <button class="more" onClick=${() => setAll(true)}>
            Show ${count(rows.length - shown.length, "default")}
          </button>
        `
      }
    <//>
  `;
}

/** Says which level has contributed which entries of a value with additions. */
function EntryOrigins({ explanation: { candidates, entries } }) {
  return [...candidates].reverse().map((candidate) => {
    const names = entries.filter(({ from }) => from === candidate.from).map(({ entry }) => entry);
    return (
      names.length > 0 &&
      html`<p class="origin anywhere">From ${levelText(levelOf(candidate))}: ${names.join(", ")}</p>`
    );
  });
}

function Form({ org, env, host, section, name }) {
  const explanations = useExplanations(section);
  const ofMachine = section.noun && section.noun !== "Application";
  const owners = useDocument(
    (!ofMachine || may("view", org)) && orgPath(org, ...(section.owner ?? ["applications", ""])),
    onValues,
  );
  const groups = useData(!ofMachine && may("view", org) && orgPath(org, "hostgroups", ""), { on: ["hostgroup"] });
  if (!explanations.data || owners.loading || groups.loading) return null;
  const parameters = (owners.data?.items ?? [owners.data]).flatMap((owner) => owner?.parameters ?? []);
  const isMember = (group) => group.hosts.some((member) => member.environment === env && member.host === host);
  const levels = [
    ofMachine && levelAt(org, ...section.owner),
    levelAt(org),
    levelAt(org, "environments", env),
    ...(ofMachine ? [] : section.roles).map((role) => levelAt(org, "roles", role)),
    ...(groups.data?.items ?? []).filter(isMember).map((group) => levelAt(org, "hostgroups", group.name)),
    levelAt(org, "environments", env, "hosts", host),
    section.noun && section.level,
  ].filter((level) => level && may("view", org, level.flags.env, level.flags.host));
  const effective = explanations.data.items.find(({ key }) => key === name);
  const origin = winner(effective) && levelOf(winner(effective));
  // On a host's page, a change should reach only that host, unless a value set on the host would have no effect.
  const overridesHost = origin?.kind === "context" || winner(effective)?.final;
  const preferred =
    (overridesHost && levels.find(({ path }) => path === origin.path)) || levels.find(({ kind }) => kind === "host");
  const edited = chosenLevel(levels, preferred);
  const isInherited = origin && origin.kind !== "default" && origin.path !== edited.path && !winner(effective).add;
  const children = html`
    ${
      origin?.kind === "default" &&
      html`<p class="origin">Not set: the <a href=${origin.url}>default of ${origin.name}</a> is effective.</p>`
    }
    ${
      isInherited &&
      html`
        <p class="origin">
          The effective value is set on <a
            href=${withQuery(origin.url, { key: winner(effective).from.split("/").at(-1) })}
          >
            ${levelText(origin)}
          </a>.
        </p>
      `
    }
    ${effective?.entries && html`<${EntryOrigins} explanation=${effective} />`}
    ${effective?.problem && html`<p class="origin">${sentence(effective.problem)}.</p>`}
    ${effective?.way.length > 0 && html`<p class="origin">Links to ${effective.way.join(", then to ")}.</p>`}
  `;
  return html`<${Screen} file="setting-form" props=${{ name, levels, preferred, parameters, effective, children }} />`;
}

export default function HostSettings({ org, env, host, doc }) {
  const sections = sectionsOf(org, env, host, doc);
  const [keys, setKeys] = useState({}); // of each section that has loaded
  const loaded = sections.every(({ id }) => keys[id]);
  const homeOf = (key) => sections.find(({ id }) => keys[id]?.includes(key)) ?? sections.at(-1);
  const name = param("key");
  const named = sections.find(({ id }) => id && id === param("of"));
  const selected = (name || param("add")) && (named ?? (loaded && homeOf(name)));
  const table = (section, i) => html`
    <${Section}
      key=${section.id}
      org=${org}
      section=${section}
      first=${i === 0}
      selected=${section === selected && name}
      shows=${({ key }) => section.noun || (loaded && homeOf(key) === section)}
      onKeys=${(list) => setKeys((known) => ({ ...known, [section.id]: list }))}
    />
  `;
  const empty = html`
    <${Card}><${EmptyState} title="No settings yet" text="Nothing is set on this host or on a level above it." /><//>
  `;
  return html`
    <div class="tab-actions"><${SettingButtons} level=${sections.at(-1).level} /></div>
    <div class=${selected ? "cols aside" : ""}>
      <div class="stack">${sections.map(table)}${sections.every(({ id }) => keys[id]?.length === 0) && empty}</div>
      ${
        selected &&
        html`
          <${Form} key="${selected.id}/${name}" org=${org} env=${env} host=${host} section=${selected} name=${name} />
        `
      }
    </div>
  `;
}
