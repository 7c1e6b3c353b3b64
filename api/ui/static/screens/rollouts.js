import { html, useState } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { changeKind, finished, hostsURL, inWords, onChanges, useOpenRollouts } from "../fleet.js";
import { useData } from "../live.js";
import { orgURL, param, setParams, urlWith } from "../router.js";
import { command, count, number, sentence } from "../text.js";
import { List } from "../parts/list.js";
import { EmptyState } from "../parts/page.js";
import { RolloutsPage } from "../parts/rollout-tabs.js";
import { ProgressBar, Status } from "../parts/status.js";
import { Time } from "../parts/time.js";

const maxLimit = 1000;

function Result(rollout) {
  const { counts, hosts } = rollout;
  if (finished(rollout) < hosts) {
    return html`
      <div class="row">
        <${ProgressBar} rollout=${rollout} />
        <span class="num">${number(finished(rollout))} of ${number(hosts)}</span>
      </div>
    `;
  }
  const exceptions = ["failed", "canceled", "skipped"]
    .filter((state) => counts[state])
    .map((state) => `${number(counts[state])} ${state}`);
  return [count(hosts, "host"), ...exceptions].join(", ");
}

const columnsOf = (org) => [
  {
    title: "State",
    width: 116,
    facet: true,
    value: (rollout) => sentence(rollout.state),
    cell: (rollout) => html`<${Status} kind=${changeKind(rollout.state)}>${sentence(rollout.state)}<//>`,
  },
  {
    title: "Rollout",
    class: "main-text",
    value: (rollout) => inWords(rollout.description),
    href: (rollout) => orgURL(org, "rollouts", rollout.id),
  },
  { title: "ID", class: "mono muted truncate fit optional", value: (rollout) => rollout.id },
  { title: "Revision", class: "muted truncate fit optional", value: (rollout) => rollout.revisions?.join(", ") },
  { title: "Hosts", class: "muted truncate fit optional", value: (rollout) => rollout.hosts, cell: Result },
  { title: "By", class: "muted truncate fit optional", facet: true, value: (rollout) => rollout.actor },
  {
    title: "Age",
    class: "num muted truncate fit optional",
    value: (c) => c.created,
    cell: (c) => html`<${Time} value=${c.created} form="age" />`,
  },
];

/** EnvironmentChoice limits the list to the rollouts that have a host in one environment. */
function EnvironmentChoice({ org, env }) {
  const environments = useData(orgPath(org, "environments", ""), { on: ["environment"] }).data?.items ?? [];
  return html`
    <select
      class="in"
      aria-label="Environment of the hosts"
      onChange=${(event) => setParams({ env: event.target.value, cursor: "" })}
    >
      <option value="">All environments</option>
      ${environments.map(
        ({ name }) => html`<option key=${name} value=${name} selected=${name === env}>${name}</option>`,
      )}
    </select>
  `;
}

/** Rollouts lists what was written, by whom and with which result. Open rollouts come first. */
export default function Rollouts({ org }) {
  const [limit, setLimit] = useState(100);
  const env = param("env");
  const query = { limit: param("q") ? maxLimit : limit, cursor: param("cursor"), environment: env };
  const source = useData(withQuery(orgPath(org, "rollouts", ""), query), { ...onChanges, keep: true });
  const openQuery = { state: "open", environment: env };
  const openInEnv = useData(env && withQuery(orgPath(org, "rollouts", ""), openQuery), onChanges);
  const openAnywhere = useOpenRollouts(org);
  const open = (env ? openInEnv : openAnywhere).data?.items ?? [];
  const rows = source.data && [
    ...new Map([...open, ...source.data.items].map((rollout) => [rollout.id, rollout])).values(),
  ];
  const empty = html`
    <${EmptyState}
      title="No rollouts yet"
      text="A rollout delivers a change to all the hosts that it affects."
      command=${command("app", "install", "APPLICATION", { q: "*", org })}
    >
      <a class="btn primary" href=${hostsURL(org)}>Choose hosts</a>
    <//>
  `;
  const older =
    query.limit < maxLimit
      ? html`<button class="more" onClick=${() => setLimit(maxLimit)}>Show older rollouts</button>`
      : html`<a class="more" href=${urlWith({ cursor: source.data?.cursor })}>Go to older rollouts</a>`;
  return html`
    <${RolloutsPage}
      org=${org}
      tab="rollouts"
      note=${open.length > 0 && `${number(open.length)} open`}
      command=${command("rollout", "list", { org, env })}
    >
      <${EnvironmentChoice} org=${org} env=${env} />
    <//>
    <${List} source=${source} rows=${rows} columns=${columnsOf(org)} noun="rollout" empty=${!env && empty}>
      ${source.data?.cursor && older}
    <//>
  `;
}
