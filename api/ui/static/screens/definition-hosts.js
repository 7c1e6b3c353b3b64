// The tab Hosts: where a definition is used.
import { html } from "../vendor/preact.js";
import { fleetPath, onHosts } from "../fleet.js";
import { useData } from "../live.js";
import { term } from "../query.js";
import { hostURL } from "../router.js";
import { count, sentence } from "../text.js";
import { AddToHosts, usageURL } from "../parts/definition.js";
import { ErrorMessage } from "../parts/error.js";
import { Card, EmptyState } from "../parts/page.js";
import { HostStatus } from "../parts/status.js";
import { Table } from "../parts/table.js";

export default function DefinitionHosts({ org, kind, name }) {
  const { data, error } = useData(fleetPath(org, { q: term(kind, name), limit: 100 }), onHosts);
  if (!data) return html`<${ErrorMessage} error=${error} />`;
  if (data.total === 0) {
    const add = html`<${AddToHosts} org=${org} kind=${kind} name=${name} class="btn primary" />`;
    return html`<${Card}><${EmptyState} title="No hosts yet" text="No host has this ${kind}.">${add}<//><//>`;
  }
  const columns = [
    {
      title: "Name",
      value: (host) => host.name,
      href: (host) => hostURL(org, host.environment, host.name),
      class: "truncate",
      width: "22%",
    },
    { title: "Status", cell: ({ status }) => html`<${HostStatus} status=${status} />`, width: 150 },
    { title: "Reason", value: (host) => sentence(host.reason), class: "muted truncate" },
    { title: "Environment", value: (host) => host.environment, class: "truncate", width: "18%" },
  ];
  const all = html`<a class="link" href=${usageURL(org, kind, name)}>Open in Hosts</a>`;
  return html`
    <${Card}
      title=${count(data.total, "host")}
      note=${data.total > data.count && `the first ${data.count}`}
      actions=${all}
    >
      <${Table} label="Hosts" rows=${data.items} columns=${columns} />
    <//>
  `;
}
