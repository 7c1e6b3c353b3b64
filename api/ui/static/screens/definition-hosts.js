// The tab Hosts: where a definition is used.
import { html } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { fleetPath, onHosts } from "../fleet.js";
import { useData } from "../live.js";
import { term } from "../query.js";
import { hostURL, orgURL } from "../router.js";
import { formOf, textField } from "../schema.js";
import { maySomewhere } from "../session.js";
import { command, count, sentence } from "../text.js";
import { usageURL } from "../parts/definition.js";
import { openEdit } from "../parts/edit-form.js";
import { ErrorMessage } from "../parts/error.js";
import { Card, EmptyState } from "../parts/page.js";
import { HostStatus } from "../parts/status.js";
import { Table } from "../parts/table.js";

function install(org, application) {
  const description = "A query as in the list of hosts, like web* or environment:Production.";
  openEdit({
    title: `Install ${application}`,
    verb: "Install",
    path: orgPath(org, "hosts", "_run"),
    schema: formOf({ q: textField("Hosts", { required: true, code: true, description }) }),
    toRequest: ({ q }) => ({ body: { q, action: "install", application, yes: true } }),
    command: ({ q }) => command("host", "install", application, { q, org }),
  });
}

export default function DefinitionHosts({ org, kind, name }) {
  const { data, error } = useData(fleetPath(org, { q: term(kind, name), limit: 100 }), onHosts);
  if (!data) return html`<${ErrorMessage} error=${error} />`;
  const add = (style) => {
    if (!maySomewhere("operate", org)) return null;
    if (kind === "application") return html`<button class=${style} onClick=${() => install(org, name)}>Install on hosts</button>`;
    return html`<a class=${style} href=${withQuery(orgURL(org, "hosts", "new"), { [kind]: name })}>Add host</a>`;
  };
  if (data.total === 0)
    return html`<${Card}><${EmptyState} title="No hosts yet" text="No host has this ${kind}.">${add("btn primary")}<//><//>`;
  const columns = [
    {
      title: "Name",
      value: (host) => host.name,
      href: (host) => hostURL(org, host.environment, host.name),
      class: "truncate",
      width: "22%",
    },
    { title: "State", cell: ({ status }) => html`<${HostStatus} status=${status} />`, width: 150 },
    { title: "Reason", value: (host) => sentence(host.reason), class: "muted truncate" },
    { title: "Environment", value: (host) => host.environment, class: "truncate", width: "18%" },
  ];
  const all = html`<a class="link" href=${usageURL(org, kind, name)}>Open in Hosts</a>`;
  return html`
    <div class="tab-actions">${add("btn")}</div>
    <${Card} title=${count(data.total, "host")} note=${data.total > data.count && `the first ${data.count}`} actions=${all}>
      <${Table} label="Hosts" rows=${data.items} columns=${columns} />
    <//>
  `;
}
