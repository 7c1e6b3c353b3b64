// Reports on the history of hosts, including hosts that have been deleted.
import { html } from "../vendor/preact.js";
import { hostPath, orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { orgURL, param, setParams } from "../router.js";
import { command, sentence } from "../text.js";
import { button, textColumn, timeColumn } from "../parts/admin.js";
import { saveFile } from "../parts/admin-form.js";
import { Field } from "../parts/field.js";
import { List } from "../parts/list.js";
import { toCSV } from "../parts/list-controls.js";
import { EmptyState, Page, Tabs } from "../parts/page.js";
import { Time } from "../parts/time.js";
import HostTimeline from "./host-timeline.js";

const dayMs = 24 * 60 * 60 * 1000;
const once = { on: [], keep: true }; // a report is too expensive to reload after every event

/** hostColumns link to a host's timeline by its ID, which also works after the host was renamed or deleted. */
const hostColumns = (org) => [
  textColumn("Host", "host", {
    class: "name",
    href: (row) => withQuery(orgURL(org, "history", row.environment, row.host), { id: row.uuid }),
  }),
  textColumn("Environment", "environment", { class: "muted optional", facet: true }),
];

function ReportTabs({ org, current }) {
  const tabs = [
    { id: "patches", label: "Patches", href: orgURL(org, "reports") },
    { id: "deleted-hosts", label: "Deleted hosts", href: orgURL(org, "reports", "deleted-hosts") },
  ];
  return html`<${Tabs} tabs=${tabs} current=${current} />`;
}

function Patches({ org }) {
  const period = {
    since: param("since") || new Date(Date.now() - 30 * dayMs).toISOString().slice(0, 10),
    until: param("until"),
  };
  const source = useData(withQuery(orgPath(org, "reports", "patches", ""), period), once);
  const rows = source.data?.items.map((row, id) => ({ ...row, id }));
  const columns = [
    ...hostColumns(org),
    {
      title: "Time",
      class: "muted nowrap",
      value: (row) => row.time,
      cell: (row) => html`<${Time} value=${row.time} />`,
    },
    { title: "Status", facet: true, value: (row) => row.status, cell: (row) => sentence(row.status) },
    textColumn("Package", "package"),
    textColumn("Before", "before", { class: "mono optional" }),
    textColumn("After", "after", { class: "mono" }),
    textColumn("By", "actor", { class: "muted optional", facet: true }),
    textColumn("Note", "note", { class: "muted optional" }),
  ];
  const exporting = rows && {
    label: "Export CSV",
    run: () => saveFile(toCSV(rows, columns), `patches-${period.since}.csv`),
  };
  const empty = html`
    <${EmptyState} title="No patches" text="No host was patched in this period, and none lacked a security update." />
  `;
  return html`
    <${Page} title="Reports" command=${command("report", "patches", { ...period, org })}>
      ${exporting && button(exporting)}
    <//>
    <${ReportTabs} org=${org} current="patches" />
    <div class="fields question">
      <${Field} label="From (UTC)" type="date" value=${period.since} onInput=${(since) => setParams({ since })} />
      <${Field} label="Before (UTC)" type="date" value=${period.until} onInput=${(until) => setParams({ until })} />
    </div>
    <${List} source=${source} rows=${rows} columns=${columns} rowKey=${(row) => row.id} noun="package" empty=${empty} />
  `;
}

function DeletedHosts({ org }) {
  const source = useData(orgPath(org, "reports", "deleted-hosts", ""), once);
  const columns = [...hostColumns(org), timeColumn("Deleted", "deleted"), textColumn("By", "actor", { facet: true })];
  const empty = html`
    <${EmptyState} title="No deleted hosts" text="The timeline of a deleted host stays available here." />
  `;
  return html`
    <${Page} title="Reports" command=${command("host", "list", { deleted: true, org })} />
    <${ReportTabs} org=${org} current="deleted-hosts" />
    <${List} source=${source} columns=${columns} rowKey=${(row) => row.uuid} noun="host" empty=${empty} />
  `;
}

/** Reports shows a report or, if the URL names a host, that host's timeline. */
export default function Reports({ org, tab, env, host }) {
  if (!host) return html`<${tab === "deleted-hosts" ? DeletedHosts : Patches} org=${org} />`;
  const id = param("id");
  return html`
    <${Page} title="Timeline of ${host}" note=${env} command=${command("host", "timeline", host, { id, org, env })} />
    <${HostTimeline} org=${org} env=${env} host=${host} path=${hostPath(org, env, host)} id=${id} historyOnly />
  `;
}
