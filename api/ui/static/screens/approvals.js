// The requests that wait for approval or for their scheduled time.
import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { inWords, onApprovals } from "../fleet.js";
import { useData } from "../live.js";
import { orgURL } from "../router.js";
import { command, number, sentence, shellWord } from "../text.js";
import { button, textColumn, timeColumn } from "../parts/admin.js";
import { openDirectForm } from "../parts/admin-form.js";
import { ErrorMessage } from "../parts/error.js";
import { List } from "../parts/list.js";
import { write } from "../parts/notification.js";
import { Card, EmptyState, Facts, Page } from "../parts/page.js";
import { Plan } from "../parts/plan.js";
import { ChangedObjects } from "../parts/revisions.js";
import { Status, StatusTag } from "../parts/status.js";
import { Time } from "../parts/time.js";

const stateKind = ({ state }) =>
  ({ waiting: "drift", scheduled: "pending", done: "ok", failed: "error" })[state] ?? "none";
const stateText = ({ state }) => ({ waiting: "Waiting for approval", withdrawn: "Canceled" })[state] ?? sentence(state);
const isOpen = ({ state }) => state === "waiting" || state === "scheduled";

const columnsOf = (org) => [
  {
    title: "State",
    width: 180,
    facet: true,
    value: stateText,
    cell: (row) => html`<${Status} kind=${stateKind(row)}>${stateText(row)}<//>`,
  },
  {
    title: "Request",
    class: "truncate wide",
    value: (row) => inWords(row.description),
    href: (row) => orgURL(org, "approvals", row.id),
  },
  textColumn("Hosts", "hosts", { class: "num muted optional", width: 76 }),
  textColumn("Environment", "environments", { class: "muted truncate optional", width: 120, facet: true }),
  textColumn("By", "actor", { class: "muted truncate optional", width: 120, facet: true }),
  { ...timeColumn("Created", "created"), class: "muted nowrap optional", width: 110 },
];

function All({ org }) {
  const source = useData(orgPath(org, "requests", ""), onApprovals);
  const rows = source.data?.items.toSorted((a, b) => Number(isOpen(b)) - Number(isOpen(a)));
  const empty = html`
    <${EmptyState}
      title="Nothing is waiting for approval"
      text="A change waits here if it needs approval or is scheduled for later."
    />
  `;
  return html`
    <${Page} title="Approvals" command=${command("approval", "list", { org })} />
    <${List} source=${source} rows=${rows} columns=${columnsOf(org)} noun="request" empty=${empty} />
  `;
}

const decisions = {
  approve: {
    label: "Approve",
    text: "The change runs with its author's permissions, and only if its plan still matches this page.",
  },
  reject: {
    label: "Reject",
    danger: true,
    text: "The request ends without changing anything.",
    fields: { reason: { type: "string", pretty: "Reason" } },
  },
  withdraw: {
    label: "Cancel request",
    verb: "cancel",
    danger: true,
    text: "The request ends without changing anything.",
  },
};

/** decide needs no dry run, because the page shows the plan. */
function decide(org, request, action) {
  const { label, text, fields, verb = action } = decisions[action];
  openDirectForm({
    title: `${label}: ${inWords(request.description)}`,
    verb: label,
    fields,
    children: html`<p>${text}</p>`,
    command: command("approval", verb, request.id, { org }),
    submit: (query) => write({ method: "PUT", path: orgPath(org, "requests", request.id, `_${action}`), query }),
  });
}

/** Command shows what a request runs on its hosts, which no step of the plan has in full. */
function Command({ title = "Command", command: { argv = [], script, as } }) {
  const text = [argv.map(shellWord).join(" "), script].filter(Boolean).join("\n\n");
  return html`
    <${Card} title=${title} note="as ${as || "root"}">
      <pre class="code" tabindex="0" role="group" aria-label=${title}>${text}</pre>
    <//>
  `;
}

function One({ org, id }) {
  const { data: request, error } = useData(orgPath(org, "requests", id));
  const time = (value) => value && html`<${Time} value=${value} />`;
  const actions = (request?.actions ?? []).map((action) => ({
    ...decisions[action],
    run: () => decide(org, request, action),
  }));
  const header = html`
    <${Page}
      title=${inWords(request?.description) || "Request"}
      note=${request && html`<${StatusTag} kind=${stateKind(request)}>${stateText(request)}<//>`}
      command=${command("approval", "show", id, { org })}
    >
      ${actions.map((action) => button(action, action.danger ? "" : "primary"))}
    <//>
    <${ErrorMessage} error=${error} />
  `;
  const facts = request && [
    ["By", request.actor],
    ["Written by", request.source?.authors?.join(", ")],
    ["Created", time(request.created)],
    ["Environments", request.environments?.join(", ")],
    ["Hosts", number(request.hosts)],
    ["Runs at", request.at && new Date(request.at).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "long" })],
    isOpen(request) ? ["Expires", time(request.expires)] : ["Ended", time(request.ended)],
    ["Approved by", request.approver],
    [
      "Result",
      request.rollouts?.map((id) => html`<a class="link" href=${orgURL(org, "rollouts", id)}>View rollout ${id}</a> `),
    ],
  ];
  return html`
    ${header}
    ${
      request &&
      html`
        <${Facts} items=${facts} />
        ${
          isOpen(request) &&
          html`
            <p class="notice drift" role="status">
              Nothing has changed yet. ${request.reasons?.map((reason) => `${sentence(reason)}. `)}
            </p>
          `
        }
        <${ErrorMessage} error=${request.error || request.planError} />
        <div class="stack">
          ${request.command && html`<${Command} command=${request.command} />`}
          ${
            request.plan?.waves?.check &&
            html`<${Command} title="Check" command=${{ script: request.plan.waves.check }} />`
          }
          <${ChangedObjects} diff=${request.source} />
          ${request.plan && html`<${Card}><${Plan} plan=${request.plan} /><//>`}
        </div>
      `
    }
  `;
}

/** Approvals lists the stored requests, or shows one with its plan. */
export default function Approvals(props) {
  return html`<${props.id ? One : All} ...${props} />`;
}
