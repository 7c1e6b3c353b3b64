import { html, useState } from "../vendor/preact.js";
import { hostPath, orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { hostURL } from "../router.js";
import { may } from "../session.js";
import { command, number } from "../text.js";
import { Card } from "../parts/page.js";
import { parseResource } from "../parts/resource.js";
import { Table } from "../parts/table.js";
import { Time } from "../parts/time.js";

const firstRows = 5;

const resourceURL = (org, { environment, host, resource }) =>
  withQuery(hostURL(org, environment, host, "drift"), { resource });

/** revokeWaiver asks whether to end a waiver. */
export async function revokeWaiver(org, { environment: env, host, resource, path = "" }) {
  const { confirmWrite } = await import("../parts/write.js");
  confirmWrite({
    title: `Revoke the waiver for ${path || parseResource(resource).name} on ${host}`,
    verb: "Revoke",
    text: "The drift is reported again. If the resource is enforced, the agent corrects it.",
    request: { method: "PUT", path: hostPath(org, env, host, "drift", "_revoke"), body: { resource } },
    command: command("drift", "waive", host, resource, { revoke: true, org, env }),
  });
}

/** Waivers lists the waivers of the hosts that match q. It shows nothing if there are none. */
export default function Waivers({ org, q }) {
  const [limit, setLimit] = useState(firstRows);
  const rows = useData(withQuery(orgPath(org, "waivers", ""), { q }), { on: ["waiver", "environment", "application"] })
    .data?.items;
  if (!rows?.length) return null;
  const revoke = (row) =>
    may("operate", org, row.environment, row.host) &&
    html`<button class="btn s" onClick=${() => revokeWaiver(org, row)}>Revoke</button>`;
  const columns = [
    {
      title: "Resource",
      class: "truncate",
      value: (row) => row.path ?? parseResource(row.resource).name,
      href: (row) => resourceURL(org, row),
    },
    { title: "Host", class: "truncate", width: 112, value: (row) => row.host },
    { title: "Reason", class: "truncate optional", value: (row) => row.reason },
    { title: "By", class: "muted truncate optional", width: 104, value: (row) => row.by },
    {
      title: "Ends",
      class: "num muted optional",
      width: 104,
      cell: (row) => html`<${Time} value=${row.until} form="age" />`,
    },
    { title: "", class: "num", width: 92, cell: revoke },
  ];
  return html`
    <${Card} title="Waivers" note=${number(rows.length)}>
      <${Table}
        label="Waivers"
        rows=${rows.slice(0, limit)}
        columns=${columns}
        rowKey=${(row) => resourceURL(org, row)}
      />
      ${rows.length > limit && html`<button class="more" onClick=${() => setLimit(limit + 100)}>Show more</button>`}
    <//>
  `;
}
