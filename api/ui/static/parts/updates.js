// Pending updates of packages: their table, their counts, and the refresh of the machines' indexes.
import { html, useEffect, useState } from "../vendor/preact.js";
import { orgPath, send } from "../api.js";
import { fleetPath, hostsURL, onHosts } from "../fleet.js";
import { useData } from "../live.js";
import { count, number, sentence } from "../text.js";
import { Status } from "./status.js";

function kindOf(row) {
  if (row.unfinished) return "Unfinished";
  if (row.held) return sentence(row.held.replace("hold", "held"));
  return row.security ? "Security" : "Other";
}

/**
 * updateColumns are the columns of a pending update, after its name. installed is the field with the installed version.
 */
export const updateColumns = (installed) => [
  { title: "Installed", class: "mono muted", value: (row) => row[installed] },
  {
    title: "Offered",
    class: "mono",
    value: (row) => (row.successor ? `${row.successor} ${row.offered}` : row.offered),
  },
  {
    title: "Kind",
    value: kindOf,
    facet: true,
    cell: (row) =>
      html`
        <${Status} kind=${row.security || row.unfinished ? "drift" : "none"}>
          ${kindOf(row)}
          ${row.held && row.security && ", security"}
        <//>
      `,
  },
];

/** UpdateCounts says how many hosts of a query have updates or need a reboot. Each count leads to its hosts. */
export function UpdateCounts({ org, q = "" }) {
  const facets = useData(fleetPath(org, { q, limit: 1 }), onHosts).data?.facets;
  const lines = [
    ["updates", "unfinished", "drift", "with an unfinished patch"],
    ["updates", "security", "drift", "with security updates"],
    ["updates", "any", "pending", "with updates"],
    ["updates", "held", "pending", "with only held updates"],
    ["reboot", "required", "drift", "to reboot"],
    ["updates", "unknown", "offline", "with unknown updates"],
    ["updates", "none", "ok", "up to date"],
  ].flatMap(([key, value, kind, text]) => {
    const countOf = (wanted) => facets?.[key]?.find((item) => item.value === wanted)?.count ?? 0;
    // as in a selector
    const alsoMatching = { any: countOf("security") + countOf("unfinished"), security: countOf("unfinished") };
    const hosts = countOf(value) + (alsoMatching[value] ?? 0);
    const href = hostsURL(org, `${q && `(${q}) `}${key}:${value}`);
    return hosts
      ? [html`<a class="status ${kind}" href=${href}><strong>${count(hosts, "host")}</strong> ${text}</a>`]
      : [];
  });
  return html`
    <div class="keys">
      ${facets && lines.length === 0 ? html`<span class="muted">No host has a machine.</span>` : lines}
    </div>
  `;
}

/**
 * useRefresh has the hosts of a query read their repositories. It returns whether online hosts are still at it, and a
 * sentence about that.
 */
export function useRefresh(org, q) {
  const [{ id, error }, setStarted] = useState({});
  useEffect(() => {
    if (!q) return;
    send({ method: "POST", path: orgPath(org, "inventory", "runs", ""), body: { command: "updates", q } }).then(
      ({ data }) => setStarted({ id: data.id }),
      (error) => setStarted({ error }),
    );
  }, [q]);
  const [done, setDone] = useState(undefined);
  const progress = useData(id && !done && orgPath(org, "inventory", "runs", id) + "?after=1000000", {
    on: ["run"],
    every: 1000,
  });
  const run = done ?? progress.data;
  const failure = error ?? progress.error;
  const busy = Boolean(q) && !failure && (!run || (run.state === "open" && run.answered + run.offline < run.hosts));
  useEffect(() => void (run && !busy && setDone(run)), [busy]);
  if (failure) return { busy, failed: true, text: `The lists of updates were not refreshed: ${failure.message}` };
  if (!run) return { busy, text: q && "Refreshing the lists of updates." };
  const fresh = run.answered - run.failed;
  const failed = run.failed > 0 ? ` It failed on ${count(run.failed, "host")}.` : "";
  return {
    busy,
    failed: !busy && fresh < run.hosts,
    text: `${number(fresh)} of ${count(run.hosts, "host has", "hosts have")} refreshed the list of updates.${failed}`,
  };
}
