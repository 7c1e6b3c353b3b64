import { html } from "../vendor/preact.js";
import { formOf, MASK, textField } from "../schema.js";
import { ownerColumn } from "../parts/access.js";
import { OrganizationPage } from "../parts/admin.js";
import { Collection } from "../parts/collection.js";
import { Deliveries, pausedColumn } from "../parts/deliveries.js";

/** events has the events of model.NoticeEvents. A channel that doesn't list an event gets it together with partOf. */
const events = [
  { name: "offline", actionType: "offline", label: "Offline hosts", partOf: "agent" },
  { name: "drift", actionType: "compError", label: "Drift" },
  { name: "failed", actionType: "NOTIFY_ERROR", label: "Failures" },
  { name: "repaired", actionType: "compOk", label: "Repaired drift" },
  { name: "approval", actionType: "gate", label: "Approvals and emergencies", partOf: "failed" },
  { name: "question", actionType: "compQuestion", label: "Questions about drift", partOf: "drift" },
  { name: "provisioned", actionType: "provisioned", label: "New machines" },
  { name: "machine", actionType: "execute", label: "Machine operations" },
  { name: "handler", actionType: "triggerCustomAction", label: "Handlers" },
  { name: "agent", actionType: "AGENT_MESSAGE", label: "Agent enrollments and problems" },
];

/** wants reports whether a channel receives the event with a name. */
function wants(doc, name) {
  const event = events.find((candidate) => candidate.name === name);
  if (!event) return false;
  const listed = doc.notifiableViews.find((view) => view.actionType === name || view.actionType === event.actionType);
  return listed ? listed.active : wants(doc, event.partOf);
}

/** valueOf returns the field value of a channel. The API treats it as one secret; without a new destination, the mask keeps it. */
function valueOf(mail, codes, url) {
  if (url) return JSON.stringify({ webHookUrl: url });
  return mail?.length || codes?.length ? JSON.stringify({ to: mail, codes }) : MASK;
}

const switches = Object.fromEntries(events.map(({ name, label }) => [name, { type: "boolean", pretty: label }]));

const form = {
  fields: {
    name: textField("Name", { required: true }),
    mail: { type: "array", pretty: "Email addresses", items: { type: "string" } },
    codes: {
      type: "array",
      pretty: "Codes of these addresses",
      description: "An address receives notifications after you confirm it. Send a test to email its code, then enter the addresses and codes again.",
      items: { type: "string" },
    },
    url: textField("Or the URL of a chat", {
      secret: true,
      description: "When you edit a notification, leave both empty to keep its destination.",
    }),
    notices: { ...formOf(switches), pretty: "Notices about" },
    paused: { type: "boolean", pretty: "Paused" },
  },
  initial: { notices: { offline: true, drift: true, failed: true, approval: true, question: true } },
  toForm: (doc) => ({ ...doc, notices: Object.fromEntries(events.map(({ name }) => [name, wants(doc, name)])) }),
  toDocument: ({ name, channel, mail, codes, url, notices, paused }) => ({
    name,
    channel: channel ?? name,
    value: valueOf(mail, codes, url),
    notifiableViews: events.map((event) => ({ actionType: event.name, active: Boolean(notices[event.name]) })),
    paused,
  }),
};

const activeTopics = (doc) => events.filter(({ name }) => wants(doc, name)).map(({ label }) => label);

const kind = {
  noun: "notification",
  type: "notification",
  purpose: "A notification tells people about offline hosts, drift and failures, by email or in a chat.",
  form,
  run: { label: "Send test", word: "test", text: "Muster sends a test message within seconds." },
  columns: [pausedColumn, { title: "Notices", value: activeTopics, facet: true }, ownerColumn],
  Header: OrganizationPage,
  Details: Deliveries,
};

/** Notifications shows who is notified of what. */
export default function Notifications(props) {
  return html`<${Collection} kind=${kind} ...${props} />`;
}
