import { html } from "../vendor/preact.js";
import { formOf, MASK, textField } from "../schema.js";
import { ownerColumn } from "../parts/access.js";
import { OrganizationPage } from "../parts/admin.js";
import { Collection } from "../parts/collection.js";
import { Deliveries, pausedColumn } from "../parts/deliveries.js";

const topics = {
  compError: "Drift",
  compOk: "Repaired drift",
  NOTIFY_ERROR: "Failures",
  provisioned: "New machines",
  execute: "Work on machines",
  triggerCustomAction: "Handlers",
  AGENT_MESSAGE: "Agents that come or go",
};

/** valueOf returns the field value of a channel. The API treats it as one secret; without a new destination, the mask keeps it. */
function valueOf(mail, codes, url) {
  if (url) return JSON.stringify({ webHookUrl: url });
  return mail?.length || codes?.length ? JSON.stringify({ to: mail, codes }) : MASK;
}

const switches = Object.fromEntries(Object.entries(topics).map(([type, pretty]) => [type, { type: "boolean", pretty }]));

const form = {
  fields: {
    name: textField("Name", { required: true }),
    mail: { type: "array", pretty: "Mail addresses", items: { type: "string" } },
    codes: {
      type: "array",
      pretty: "Codes of these addresses",
      description: "An address gets notices once its code is here. Send a test to mail it its code, then give addresses and codes again.",
      items: { type: "string" },
    },
    url: textField("Or the URL of a chat", {
      secret: true,
      description: "When you edit a notification, leave both empty to keep its destination.",
    }),
    notices: { ...formOf(switches), pretty: "Notices about" },
    paused: { type: "boolean", pretty: "Paused" },
  },
  initial: { notices: { compError: true, NOTIFY_ERROR: true } },
  toForm: (doc) => ({ ...doc, notices: Object.fromEntries(doc.notifiableViews.map((view) => [view.actionType, view.active])) }),
  toDocument: ({ name, channel, mail, codes, url, notices, paused }) => ({
    name,
    channel: channel ?? name,
    value: valueOf(mail, codes, url),
    notifiableViews: Object.entries(notices).map(([actionType, active]) => ({ actionType, active })),
    paused,
  }),
};

const activeTopics = (doc) => doc.notifiableViews.filter((view) => view.active).map((view) => topics[view.actionType] ?? view.actionType);

const kind = {
  noun: "notification",
  type: "notification",
  purpose: "A notification tells people about drift and failures, by email or in a chat.",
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
