import { html } from "../vendor/preact.js";
import { withQuery } from "../api.js";
import { changeKind, inWords } from "../fleet.js";
import { useData } from "../live.js";
import { hostURL, orgURL, param, urlWith } from "../router.js";
import { sentence } from "../text.js";
import { List } from "../parts/list.js";
import { EmptyState } from "../parts/page.js";
import { Status } from "../parts/status.js";
import { Time } from "../parts/time.js";

const limit = 500;

function Result({ result }) {
  const state = result === "done" ? "succeeded" : result;
  return state && html`<${Status} kind=${changeKind(state)}>${sentence(state)}<//>`;
}

/**
 * HostTimeline shows the timeline of a host and the messages of agent and server, newest first. With historyOnly it
 * shows only what outlives the host, and id can identify a host that no longer has its name.
 */
export default function HostTimeline({ org, env, host, path, id = "", historyOnly = false }) {
  const source = useData(withQuery(`${path}/timeline`, { limit, until: param("until"), host_id: id }), { keep: true });
  const entries = source.data?.items;
  const since = entries?.length === limit ? new Date(entries[0].time).toISOString() : "";
  const lines =
    useData(!historyOnly && withQuery(`${path}/other/`, { order: "newest", limit, since, until: param("until") })).data
      ?.items ?? [];
  const rows = entries
    ?.concat(
      lines.map((line) => ({ time: line.timestamp, kind: "message", message: line.message.replace(/^.*?: /, "") })),
    )
    .sort((a, b) => Date.parse(a.time) - Date.parse(b.time))
    .map((entry, index) => ({ ...entry, id: index }))
    .reverse();
  const href = ({ change, rollout }) =>
    change === undefined || historyOnly
      ? rollout && orgURL(org, "rollouts", rollout)
      : withQuery(hostURL(org, env, host, "changes"), { change });
  const columns = [
    {
      title: "Time",
      class: "muted",
      width: 76,
      value: (row) => row.time,
      cell: (row) => html`<${Time} value=${row.time} form="clock" />`,
    },
    { title: "Kind", class: "muted optional", width: 108, facet: true, value: (row) => sentence(row.kind) },
    { title: "What happened", key: "text", class: "prose-cell", value: (row) => inWords(row.message), href },
    { title: "Result", width: 116, value: (row) => row.result, cell: Result },
    { title: "By", class: "muted truncate optional", width: 120, facet: true, value: (row) => row.actor },
  ];
  return html`
    <${List}
      source=${source}
      rows=${rows}
      columns=${columns}
      noun="event"
      empty=${html`<${EmptyState} text="Nothing has happened yet." />`}
    >
      ${since && html`<a class="more" href=${urlWith({ until: since })}>Go to older events</a>`}
    <//>
  `;
}
