import { html } from "../vendor/preact.js";
import { MASK, textField } from "../schema.js";
import { ownerColumn } from "../parts/access.js";
import { OrganizationPage } from "../parts/admin.js";
import { Collection } from "../parts/collection.js";
import { Deliveries, pausedColumn } from "../parts/deliveries.js";

/**
 * events has the events of model.NoticeEvents. A notification that doesn't list an event receives it together with
 * partOf.
 */
const events = [
  { name: "offline", actionType: "offline", label: "Offline hosts", partOf: "agent" },
  { name: "drift", actionType: "compError", label: "Drift" },
  { name: "failed", actionType: "NOTIFY_ERROR", label: "Failures" },
  { name: "repaired", actionType: "compOk", label: "Repaired drift" },
  { name: "approval", actionType: "gate", label: "Approvals", partOf: "failed" },
  { name: "provisioned", actionType: "provisioned", label: "New machines" },
  { name: "machine", actionType: "execute", label: "Machine operations" },
  { name: "handler", actionType: "triggerCustomAction", label: "Handlers" },
  { name: "agent", actionType: "AGENT_MESSAGE", label: "Agent messages" },
];

/** wants reports whether a notification receives the event with a name. */
function wants(doc, name) {
  const event = events.find((candidate) => candidate.name === name);
  if (!event) return false;
  const listed = doc.notifiableViews.find((view) => view.actionType === name || view.actionType === event.actionType);
  return listed ? listed.active : wants(doc, event.partOf);
}

const eventsOf = (doc) => events.map(({ name }) => name).filter((name) => wants(doc, name));

const usesURL = (form) => form.destination === "url";
const usesEmail = (form) => form.destination === "email";

/**
 * destinationOf returns the fields channel and value. The API treats value as one secret, and the mask keeps the stored
 * one.
 */
function destinationOf(form) {
  const { channel, url, addresses = [], codes = [] } = form;
  if (usesURL(form) && url) return { channel: "url", value: JSON.stringify({ webHookUrl: url }) };
  if (usesEmail(form) && addresses.length + codes.length > 0)
    return { channel: "email", value: JSON.stringify({ to: addresses, codes }) };
  return { channel, value: MASK };
}

const lines = (pretty, more) => ({ type: "array", items: { type: "string" }, pretty, when: usesEmail, ...more });

const form = {
  fields: {
    name: textField("Name", { required: true }),
    destination: textField("Send to", { enum: ["url", "email"], enumNames: ["URL", "Email"] }),
    url: textField("URL", {
      required: true,
      secret: true,
      when: usesURL,
      description: "For example, a Slack or Mattermost webhook.",
    }),
    addresses: lines("Email addresses", {
      required: true,
      description:
        "One per line. To confirm an address, send a test, then edit the notification and enter the code from that email.",
    }),
    codes: { when: () => false }, // holds the place of the field in editFields
    on: {
      type: "array",
      uniqueItems: true,
      pretty: "Events",
      items: { type: "string", enum: events.map(({ name }) => name), enumNames: events.map(({ label }) => label) },
    },
    paused: { type: "boolean", pretty: "Paused" },
  },
  editFields: {
    url: textField("URL", {
      secret: true,
      when: usesURL,
      description: "Leave it empty to keep the current destination.",
    }),
    addresses: lines("Email addresses", {
      description: "One per line. Leave it empty to keep the current destination.",
    }),
    codes: lines("Confirmation codes", {
      description: "The codes from the test emails, one per line. Enter all addresses again, too.",
    }),
  },
  initial: { destination: "url", on: ["offline", "drift", "failed", "approval"] },
  toForm: (doc) => ({ ...doc, destination: doc.channel === "email" ? "email" : "url", on: eventsOf(doc) }),
  toDocument: (value) => ({
    name: value.name,
    ...destinationOf(value),
    notifiableViews: events.map(({ name }) => ({ actionType: name, active: value.on.includes(name) })),
    paused: value.paused,
  }),
  flags: (value) => ({
    url: usesURL(value) && "-",
    email: usesEmail(value) && value.addresses.join(),
    on: value.on.join(),
    paused: value.paused,
  }),
};

const kind = {
  noun: "notification",
  purpose: "A notification tells people about offline hosts, drift and failures, by email or in a chat.",
  example: { url: "https://chat.example.org/hooks/abc", on: "offline,drift,failed" },
  form,
  run: { label: "Send test", word: "test", text: "Muster sends a test message within seconds." },
  columns: [pausedColumn, { title: "Events", class: "optional", value: eventsOf, facet: true }, ownerColumn],
  Header: OrganizationPage,
  Details: Deliveries,
};

/** Notifications shows who is notified of what. */
export default function Notifications(props) {
  return html`<${Collection} kind=${kind} ...${props} />`;
}
