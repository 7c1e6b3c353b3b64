import { html, useState } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { changeKind, finished, hostsURL, inWords, onChanges, useOpenChanges } from "../fleet.js";
import { useData } from "../live.js";
import { orgURL, param, urlWith } from "../router.js";
import { command, count, number, sentence } from "../text.js";
import { List } from "../parts/list.js";
import { EmptyState, Page } from "../parts/page.js";
import { ProgressBar, Status } from "../parts/status.js";
import { Time } from "../parts/time.js";

const maxLimit = 1000;

function Result(change) {
  const { counts, hosts } = change;
  if (finished(change) < hosts) {
    return html`<div class="row"><${ProgressBar} change=${change} /><span class="num">${number(finished(change))} of ${number(hosts)}</span></div>`;
  }
  const exceptions = ["failed", "cancelled", "skipped"]
    .filter((state) => counts[state])
    .map((state) => `${number(counts[state])} ${state}`);
  return [count(hosts, "host"), ...exceptions].join(", ");
}

const columnsOf = (org) => [
  {
    title: "State",
    width: 116,
    facet: true,
    value: (change) => sentence(change.state),
    cell: (change) => html`<${Status} kind=${changeKind(change.state)}>${sentence(change.state)}<//>`,
  },
  {
    title: "Change",
    class: "truncate wide",
    value: (change) => inWords(change.description),
    href: (change) => orgURL(org, "rollouts", change.id),
  },
  { title: "Hosts", class: "muted nowrap optional", width: 180, value: (change) => change.hosts, cell: Result },
  { title: "Environment", class: "muted truncate optional", width: 120, facet: true, value: (change) => change.environment },
  { title: "By", class: "muted truncate optional", width: 120, facet: true, value: (change) => change.actor },
  {
    title: "Age",
    class: "num muted optional",
    width: 76,
    value: (c) => c.created,
    cell: (c) => html`<${Time} value=${c.created} form="age" />`,
  },
];

/** Changes lists what was written, by whom and with which result. Open changes come first. */
export default function Changes({ org }) {
  const [limit, setLimit] = useState(100);
  const query = { limit: param("q") ? maxLimit : limit, cursor: param("cursor") };
  const source = useData(withQuery(orgPath(org, "rollouts", ""), query), { ...onChanges, keep: true });
  const open = useOpenChanges(org).data?.items ?? [];
  const rows = source.data && [...new Map([...open, ...source.data.items].map((change) => [change.id, change])).values()];
  const empty = html`
    <${EmptyState} title="No changes yet" text="A change is what one write does on all hosts that it affects."
      command=${command("host", "install", "APPLICATION", { q: "*", org })}>
      <a class="btn primary" href=${hostsURL(org)}>Choose hosts</a>
    <//>
  `;
  const older =
    query.limit < maxLimit
      ? html`<button class="more" onClick=${() => setLimit(maxLimit)}>Show older changes</button>`
      : html`<a class="more" href=${urlWith({ cursor: source.data?.cursor })}>Go to older changes</a>`;
  return html`
    <${Page} title="Changes" note=${open.length > 0 && `${number(open.length)} open`} command=${command("rollout", "list", { org })} />
    <${List} source=${source} rows=${rows} columns=${columnsOf(org)} noun="change" empty=${empty}>${source.data?.cursor && older}<//>
  `;
}
