// The settings of the organization, its environments, roles and host groups, and these levels themselves.
import { html } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { hostsURL } from "../fleet.js";
import { levelAt, levelCommand } from "../levels.js";
import { useData } from "../live.js";
import { term } from "../query.js";
import { orgURL, param } from "../router.js";
import { formOf } from "../schema.js";
import { may } from "../session.js";
import { apiCommand, command, count } from "../text.js";
import { openEdit, useDocument } from "../parts/edit-form.js";
import { editGates, gatesTexts } from "../parts/gates.js";
import { LevelSettings, SettingButtons, settingText } from "../parts/level-settings.js";
import { Menu } from "../parts/menu.js";
import { addNamed, namedActions } from "../parts/named.js";
import { Card, EmptyState, Page } from "../parts/page.js";
import { isolationAction, Shares } from "../parts/shares.js";
import { SiteTag } from "../parts/site.js";
import { onSettings } from "../parts/setting-origin.js";
import { Table } from "../parts/table.js";
import { wavesFields, wavesText } from "../parts/waves.js";

const maxOverrides = 200;
const screenOf = (org, kind) => (name) =>
  withQuery(orgURL(org, "settings"), { [kind === "environment" ? "env" : "group"]: name });

/**
 * Returns the levels below a level, each as [names of its path, its settings].
 * @param {import("../../types.js").SettingTree} tree
 */
function* levelsBelow(level, tree, roles, groups) {
  const members =
    level.kind === "hostgroup" &&
    new Set(groups.find(({ name }) => name === level.name)?.hosts.map((host) => host.canonicalName));
  const { env } = level.flags;
  for (const role of members ? [] : roles) yield [["roles", role.name], role.settings];
  for (const group of members ? [] : groups) {
    if (!env || group.hosts.some((host) => host.environment === env))
      yield [["hostgroups", group.name], group.settings];
  }
  for (const { environment, settings, hosts } of tree.environments.filter(
    (other) => !env || other.environment === env,
  )) {
    if (level.kind === "organization") yield [["environments", environment], settings];
    for (const host of hosts.filter((host) => !members || members.has(`${environment}/${host.host}`))) {
      const path = ["environments", environment, "hosts", host.host];
      yield [path, host.settings];
      for (const app of host.applications) yield [[...path, "applications", app.application], app.settings];
      for (const kind of ["platform", "distribution"]) yield [[...path, kind], host[kind]?.settings];
    }
  }
}

function Overrides({ org, level, name, roles, groups }) {
  const { data } = useDocument(withQuery(orgPath(org, "tree", "settings", ""), { key: name }), onSettings);
  if (!data) return null;
  const rows = [...levelsBelow(level, data, roles, groups)].flatMap(([parts, settings]) => {
    const setting = settings?.find(({ key }) => key === name);
    return setting ? [{ ...levelAt(org, ...parts), setting, of: parts.slice(4).join(":") }] : [];
  });
  const columns = [
    {
      title: "Name",
      value: (row) => row.name,
      href: (row) => withQuery(row.url, { of: row.of, key: name }),
      class: "truncate",
      width: "28%",
    },
    { title: "Value", value: (row) => settingText(row.setting), class: "mono truncate", width: "30%" },
    { title: "Level", value: (row) => row.label, class: "muted truncate" },
  ];
  const note =
    rows.length > maxOverrides
      ? `the first ${maxOverrides} of ${count(rows.length, "place")}`
      : count(rows.length, "place");
  const effect = rows.some((row) => row.setting.add) ? "extended or overridden" : "overridden";
  return html`
    <${Card} title="Where ${name} is ${effect}" note=${rows.length > 0 && note}>
      ${rows.length === 0 && html`<p class="padded muted">No more specific level sets it.</p>`}
      ${
        rows.length > 0 &&
        html`
          <${Table}
            label="Overrides"
            rows=${rows.slice(0, maxOverrides)}
            columns=${columns}
            rowKey=${(row) => row.path}
          />
        `
      }
    <//>
  `;
}

function editMembers(org, { name, path }) {
  const toMember = (line, position) => {
    const [environment, host] = line.trim().split("/");
    return { position, organization: org, environment, host };
  };
  openEdit({
    title: `Hosts of ${name}`,
    path,
    schema: formOf({
      hosts: {
        type: "array",
        items: { type: "string" },
        pretty: "Hosts",
        description: "One per line, as ENVIRONMENT/HOST.",
      },
    }),
    pick: (group) => ({ hosts: group.hosts.map((member) => member.canonicalName) }),
    toRequest: ({ hosts }) => ({ body: { hosts: hosts.map(toMember) } }),
    command: apiCommand("PUT", path, {}, { f: "hostgroup.yaml" }),
  });
}

function editWaves(org, { name, path }) {
  openEdit({
    title: `Waves of ${name}`,
    path,
    schema: formOf(wavesFields("Leave the fields empty for the default of the organization.")),
    pick: ({ waves = {} }) => waves,
    toRequest: (waves) => ({ body: { waves } }),
    command: command("env", "edit", name, { org }),
  });
}

function editSource(org, { name, path }) {
  const description =
    "Changes to applications, roles and shared settings then wait until you promote them. Leave it empty to receive them directly.";
  openEdit({
    title: `Promotion to ${name}`,
    path,
    schema: formOf({ promoteFrom: { type: "string", pretty: "Promote from environment", description } }),
    pick: ({ promoteFrom = "" }) => ({ promoteFrom }),
    toRequest: ({ promoteFrom = "" }) => ({ body: { promoteFrom } }),
    command: command("env", "edit", name, { org }),
  });
}

function Levels({ org, level, environments, roles, groups }) {
  const link = (other) => html`
    <a href=${other.url} aria-current=${other.path === level?.path ? "page" : undefined}>
      <span class="truncate">${other.name}</span>
    </a>
  `;
  const section = (title, kind, objects, add) => html`
    <div>
      <h2>${title}</h2>
      ${objects.map(({ name }) => link(levelAt(org, `${kind}s`, name)))}
      ${
        may("edit", org) &&
        html`<button class="link" onClick=${() => addNamed(org, kind, screenOf(org, kind))}>${add}</button>`
      }
    </div>
  `;
  return html`
    <nav class="facets" aria-label="Levels">
      ${may("view", org) && html`<div><h2>Organization</h2>${link(levelAt(org))}</div>`}
      ${section("Environments", "environment", environments, "Add environment")}
      ${
        roles.length > 0 && html`<div><h2>Roles</h2>${roles.map(({ name }) => link(levelAt(org, "roles", name)))}</div>`
      }
      ${(groups.length > 0 || may("edit", org)) && section("Host groups", "hostgroup", groups, "Add host group")}
    </nav>
  `;
}

function selectedLevel(org, environments) {
  if (param("role")) return levelAt(org, "roles", param("role"));
  if (param("group")) return levelAt(org, "hostgroups", param("group"));
  if (may("view", org) && !param("env")) return levelAt(org);
  const env = param("env") || environments[0]?.name;
  return env && levelAt(org, "environments", env);
}

export default function Settings({ org }) {
  const all = useData(orgPath(org, "environments", ""), { on: ["environment"] });
  const environments = all.data?.items.filter(({ name }) => may("view", org, name)) ?? [];
  const groups =
    useDocument(may("view", org) && orgPath(org, "hostgroups", ""), { on: ["hostgroup", "setting"] }).data?.items ?? [];
  const roles =
    useDocument(may("view", org) && orgPath(org, "roles", ""), { on: ["role", "setting"] }).data?.items ?? [];
  const applications = useDocument(orgPath(org, "applications", ""), { on: ["application"] });
  const level = selectedLevel(org, environments);
  if (!level) {
    return html`
      <${Page} title="Settings" />
      ${all.data && html`<${EmptyState} text="Open a host to see its settings." />`}
    `;
  }
  const { kind, name } = level;
  const objects = { environment: environments, hostgroup: groups, role: roles }[kind];
  const { hosts, waves, gates, promoteFrom, isolated, site } = objects?.find((object) => object.name === name) ?? {};
  const typeName = kind === "environment" && hosts?.length > 10 ? name : "";
  const actions = namedActions({
    org,
    kind,
    name,
    typeName,
    urlOf: screenOf(org, kind),
    clones: kind === "environment" && may("edit", org),
  });
  if (kind === "environment") actions.splice(1, 0, { label: "Waves", run: () => editWaves(org, level), refused: "" });
  if (kind === "environment")
    actions.splice(2, 0, { label: "Promotion", run: () => editSource(org, level), refused: "" });
  if (kind === "environment" && may("admin", org, name))
    actions.splice(2, 0, { label: "Gates", run: () => editGates(org, level), refused: "" });
  if (kind === "environment" && may("admin", org, name)) actions.splice(3, 0, isolationAction(org, level, isolated));
  const note = html`
    <span class="muted">${level.label} ${name}</span>
    <${SiteTag} site=${site} />
    ${hosts && html`<a class="link" href=${hostsURL(org, term(kind, name))}>${count(hosts.length, "host")}</a>`}
    ${
      waves &&
      html`<span class="tag" title="How a change reaches the hosts of this environment">${wavesText(waves)}</span>`
    }
    ${promoteFrom && html`<a class="link" href=${orgURL(org, "promotion")}>Promoted from ${promoteFrom}</a>`}
    ${
      isolated &&
      html`<span class="tag" title="It only receives organization secrets that are shared with it">Isolated</span>`
    }
    ${gatesTexts(gates ?? {}).map((text) => html`<span class="tag">${text}</span>`)}
    ${kind === "role" && html`<a class="link" href=${hostsURL(org, term(kind, name))}>Its hosts</a>`}
  `;
  return html`
    <${Page} title="Settings" note=${note} command=${levelCommand(level, ["setting", "list"], { method: "GET" })}>
      ${
        kind === "hostgroup" &&
        level.writable &&
        html`<button class="btn" onClick=${() => editMembers(org, level)}>Edit hosts</button>`
      }
      <${SettingButtons} level=${level} />
      ${!["organization", "role"].includes(kind) && level.writable && html`<${Menu} items=${actions} />`}
    <//>
    <div class="with-facets">
      <${Levels} org=${org} level=${level} environments=${environments} roles=${roles} groups=${groups} />
      <${LevelSettings} level=${level} parameters=${applications.data?.items.flatMap((app) => app.parameters ?? [])}>
        ${
          param("key") &&
          may("view", org) &&
          kind !== "role" &&
          html`<${Overrides} org=${org} level=${level} name=${param("key")} roles=${roles} groups=${groups} />`
        }
        <${Shares} org=${org} level=${level} />
      <//>
    </div>
  `;
}
