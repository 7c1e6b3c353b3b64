import { html } from "../vendor/preact.js";
import { orgPath, send } from "../api.js";
import { formOf, textField } from "../schema.js";
import { may } from "../session.js";
import { apiCommand } from "../text.js";
import { ownerColumn } from "../parts/access.js";
import { button, OrganizationPage, textColumn } from "../parts/admin.js";
import { showFailure, showOnce } from "../parts/admin-form.js";
import { Collection } from "../parts/collection.js";
import { Deliveries, pausedColumn } from "../parts/deliveries.js";
import { notify } from "../parts/notification.js";

// Any value may be a credential, so none is kept in a draft.
function pairs(pretty) {
  const pair = {
    name: textField("Name", { required: true, index: true }),
    value: textField("Value", { secret: true }),
  };
  return {
    type: "array",
    pretty: `${pretty}s`,
    advanced: true,
    items: { ...formOf({ ...pair, secret: { type: "boolean", pretty: "Secret" } }), pretty },
  };
}

const form = {
  fields: {
    name: textField("Name", { required: true }),
    protocol: textField("Protocol", { enum: ["HTTPS", "HTTP"] }),
    serverName: textField("Server", { required: true, description: "For example hooks.example.org." }),
    port: { type: "integer", pretty: "Port", minimum: 1, maximum: 65535 },
    path: textField("Path"),
    events: {
      type: "array",
      pretty: "Events",
      items: { type: "string" },
      description: "One per line: host.created, host.* or *.",
    },
    paused: { type: "boolean", pretty: "Paused" },
    description: textField("Description", { advanced: true }),
    method: textField("Method", { enum: ["POST", "PUT", "GET"], advanced: true }),
    username: textField("User name", { advanced: true, description: "For Basic authentication." }),
    token: textField("Password", { secret: true, advanced: true }),
    body: textField("Body of a test", { advanced: true }),
    headers: pairs("Header"),
    parameters: pairs("Parameter"),
  },
  initial: { protocol: "HTTPS", method: "POST", path: "/", events: ["host.*"] },
  toDocument: (value) => ({
    ...value,
    port: value.port ?? null,
    authenticationMethod: value.username ? "BASIC_AUTH" : "NO_AUTH",
  }),
};

function Details({ org, path, doc }) {
  const text =
    "The receiver verifies events with it, as Standard Webhooks describes. The audit log records that you read it.";
  const run = () =>
    send({ path, reveal: true }).then(
      ({ data }) => showOnce(doc.name, { "Signing secret": data.signingSecret }, text),
      showFailure,
    );
  const reveal = doc.signingSecret && may("secrets", org) && { label: "Reveal signing secret", run };
  return html`<${Deliveries} path=${path} actions=${button(reveal, "s")} />`;
}

const address = ({ protocol, serverName, port, path }) =>
  `${protocol.toLowerCase()}://${serverName}${port ? `:${port}` : ""}${path}`;

/** webhookCommand returns a call of `muster api`, because webhooks have no commands of their own. */
function webhookCommand(verb, name, { org }) {
  const file = { f: "webhook.yaml" };
  if (verb === "list") return apiCommand("GET", orgPath(org, "webhooks", ""));
  if (verb === "create") return apiCommand("POST", orgPath(org, "webhooks", ""), {}, file);
  if (verb === "edit") return apiCommand("PUT", orgPath(org, "webhooks", name), {}, file);
  if (verb === "run") return apiCommand("PUT", orgPath(org, "webhooks", name, "_run"));
  return apiCommand(verb === "delete" ? "DELETE" : "GET", orgPath(org, "webhooks", name));
}

const kind = {
  noun: "webhook",
  command: webhookCommand,
  purpose: "A webhook sends this organization's events to your own program.",
  form,
  run: {
    label: "Send test",
    word: "run",
    text: "This calls the webhook once.",
    onDone: ({ data }) => notify(`The receiver responded with status ${data.returnCode}.`),
  },
  columns: [
    pausedColumn,
    { title: "Address", value: address, class: "mono" },
    textColumn("Events", "events"),
    ownerColumn,
  ],
  Header: OrganizationPage,
  Details,
};

/** Webhooks shows where events are sent, and the results. */
export default function Webhooks(props) {
  return html`<${Collection} kind=${kind} ...${props} />`;
}
