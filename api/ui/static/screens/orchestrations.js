import { html } from "../vendor/preact.js";
import { count, shellWord } from "../text.js";
import { TableCard } from "../parts/admin.js";
import { HostQueues, Runnable } from "../parts/runs.js";

/** hostsOf says on which hosts an orchestration runs. @param {import("../../types.js").Orchestration} doc */
const hostsOf = (doc) => doc.query || (doc.orderedHostGroup ?? []).map(({ hostGroup }) => hostGroup.name).join(", then ");

/** detailsOf returns the arguments of an operation. @param {import("../../types.js").Operation} op */
function detailsOf(op) {
  const parts = [
    op.handler && `${op.handler} of ${op.application}`,
    op.serviceAction && `${op.serviceAction.action.toLowerCase()} ${op.serviceAction.name} of ${op.application}`,
    op.script && "a script",
    op.argv?.map(shellWord).join(" "),
    op.as && `as ${op.as}`,
    op.security && "security updates only",
    op.restart && "restart services",
    op.reboot && `reboot ${op.reboot}`,
  ];
  return parts.filter(Boolean).join(", ");
}

const operationColumns = [
  { title: "Action", width: 100, value: (op) => op.action || (op.handler ? "handler" : "service") },
  { title: "Arguments", class: "mono anywhere", value: detailsOf },
  { title: "On", class: "muted", value: (op) => op.host || "each host" },
];

const kind = {
  noun: "orchestration",
  purpose: "An orchestration does several steps on one host after the other, such as: take out of the balancer, patch, check, put back.",
  columns: [
    { title: "Hosts", value: hostsOf },
    { title: "Operations", class: "muted nowrap optional", value: (doc) => count(doc.applicationsOperations?.length ?? 0, "operation") },
  ],
  Definition: ({ doc }) => html`
    <${TableCard} title="Operations" note="for ${hostsOf(doc) || "no host"}" rows=${doc.applicationsOperations ?? []} columns=${operationColumns}
      empty="It has no operations." />
  `,
  Progress: HostQueues,
};

/** Orchestrations lists and starts orchestrations, and follows their runs. */
export default function Orchestrations(props) {
  return html`<${Runnable} kind=${kind} ...${props} />`;
}
