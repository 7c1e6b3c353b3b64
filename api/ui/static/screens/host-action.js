// The dialog of an action on one host or many: its fields, then its plan.
import { html, useMemo, useState } from "../vendor/preact.js";
import { orgPath, parseJSON } from "../api.js";
import { fleetPath, onHosts } from "../fleet.js";
import { useData } from "../live.js";
import { valuesOf } from "../query.js";
import { hasSecrets } from "../schema.js";
import { may } from "../session.js";
import { command, count } from "../text.js";
import { Field } from "../parts/field.js";
import { AddFromLibrary } from "../parts/library.js";
import { WriteDialog } from "../parts/write.js";

const maxQueryInURL = 6000;

const powerVerbs = [
  { value: "start", label: "Start" },
  { value: "stop", label: "Shut down" },
  { value: "off", label: "Power off" },
  { value: "reboot", label: "Reboot" },
  { value: "pause", label: "Pause" },
  { value: "resume", label: "Resume" },
];

const waiverEnd = (text = "") => (text.includes("-") ? { until: text } : { for: text });

/** settingValue reads a number, boolean, list or object as JSON. Anything else is text, and so is a number that would lose digits. */
export function settingValue(text) {
  try {
    const value = JSON.parse(text);
    return typeof value === "number" && String(value) !== text ? text : parseJSON(text);
  } catch {
    return text;
  }
}

/**
 * Each action has its verb and the words of its command, and may have an explanation, fields, and a function that makes the body of its
 * request from their values. Fields are made of {values, applications, installed, environments, secret}.
 */
const actions = {
  "reapply-drift": {
    verb: "Reapply",
    text: "Writes the expected state of drifted resources to the machine again.",
    fields: ({ values }) =>
      values.resource ? [] : [{ name: "all", label: "Also resources that have not drifted", type: "checkbox", optional: true }],
    body: ({ resource, all }) => (all ? { action: "reapply" } : { resource }),
    words: ({ resource, all }) => (all ? ["host", "reapply"] : ["drift", "reapply", resource]),
  },
  reapply: {
    verb: "Apply configuration",
    text: "Applies every resource. No handler runs; services restart if their files change.",
    words: () => ["host", "reapply"],
  },
  command: {
    verb: "Run command",
    text: "Runs a line of the shell once, as root.",
    fields: () => [{ name: "line", label: "Command" }],
    body: ({ line }) => ({ argv: ["sh", "-c", line] }),
    words: () => ["run"],
  },
  waive: {
    verb: "Waive",
    title: "Waive drift",
    text: "The drift stays visible, but is not enforced and does not count until the waiver ends.",
    fields: () => [
      { name: "reason", label: "Reason" },
      { name: "until", label: "Until", placeholder: "7d", help: "The last day in UTC, like 2030-03-31, or a duration like 12h or 7d." },
      { name: "any", label: "Also cover later changes of the resource", type: "checkbox", optional: true },
    ],
    body: ({ until, ...rest }) => ({ ...rest, ...waiverEnd(until) }),
    words: ({ resource, until, ...flags }) => ["drift", "waive", resource, { ...waiverEnd(until), ...flags }],
  },
  ask: {
    verb: "Ask",
    title: "Ask about drift",
    text: "Notifies the channels for drift every day until somebody reapplies, adopts or waives. It is not enforced meanwhile.",
    fields: () => [
      { name: "message", label: "Question", placeholder: "Reapply, adopt or waive?", optional: true },
      { name: "to", label: "For", help: "A user or a team. The notice names them.", optional: true },
    ],
    words: ({ resource, ...flags }) => ["drift", "ask", resource, flags],
  },
  install: {
    verb: "Install",
    title: "Install application",
    fields: ({ applications }) => [{ name: "application", label: "Application", options: applications?.map((app) => app.name) }],
    words: ({ application }) => ["host", "install", application],
  },
  remove: {
    verb: "Uninstall",
    title: "Uninstall application",
    danger: true,
    fields: ({ installed }) => [
      { name: "application", label: "Application", options: installed },
      { name: "purge", label: "Also remove what was there before the application", type: "checkbox", optional: true },
    ],
    words: ({ application, purge }) => ["host", "uninstall", application, { purge }],
  },
  handler: {
    verb: "Run handler",
    fields: ({ values, applications, installed }) => {
      const handlers = applications?.find((app) => app.name === values.application)?.handlers ?? [];
      return [
        { name: "application", label: "Application", options: installed },
        { name: "handler", label: "Handler", options: applications && handlers.flatMap((handler) => handler.name || []) },
      ];
    },
    words: ({ application, handler }) => ["host", "run-handler", application, handler],
  },
  set: {
    verb: "Save and apply",
    title: "Change setting",
    fields: ({ secret }) => [
      {
        name: "key",
        label: "Key",
        list: "declared-keys",
        help: "It is set on each host, and overrides the environment and the organization.",
      },
      { name: "value", label: "Value", type: secret ? "password" : "text", help: "Text, a number or JSON." },
    ],
    body: ({ key, value }) => ({ key, value: settingValue(value) }),
    words: ({ key, value }, secret) => ["setting", "set", key, secret ? "-" : value],
  },
  label: {
    verb: "Set label",
    fields: () => [
      { name: "key", label: "Label", placeholder: "tier" },
      { name: "value", label: "Value", help: "Without a value the label is removed.", optional: true },
    ],
    body: ({ key, value }) => ({ labels: { [key]: value || null } }),
    words: ({ key, value }) => ["host", "label", value ? `${key}=${value}` : `${key}-`],
  },
  move: {
    verb: "Move",
    on: "",
    fields: ({ environments }) => [{ name: "environment", label: "To environment", options: environments }],
    words: ({ environment }) => ["host", "move", environment],
  },
  pause: {
    verb: "Pause changes",
    text: "Changes wait until the pause ends. Drift is reported, but not corrected.",
    fields: () => [
      { name: "for", label: "Duration", placeholder: "2h" },
      { name: "reason", label: "Reason", optional: true },
    ],
    words: (values) => ["host", "pause", values],
  },
  resume: { verb: "Resume changes", words: () => ["host", "resume"] },
  upgrade: { verb: "Upgrade agent", words: () => ["machine", "upgrade-agent"] },
  provision: { verb: "Provision", on: "", text: "Creates a machine for each host that has none.", words: () => ["machine", "provision"] },
  power: {
    verb: "Change power state",
    on: "of",
    fields: () => [{ name: "verb", label: "Action", options: powerVerbs }],
    words: ({ verb }) => ["machine", verb],
  },
  patch: { verb: "Install updates", words: () => ["host", "patch"] },
  reboot: { verb: "Reboot", on: "", words: () => ["host", "reboot"] },
  lock: { verb: "Lock", on: "", text: "A locked machine cannot be shut down or deleted.", words: () => ["machine", "lock"] },
  unlock: { verb: "Unlock", on: "", words: () => ["machine", "unlock"] },
  forget: {
    verb: "Forget machine",
    on: "of",
    danger: true,
    text: "Disconnects the agent. The machine stays as it is.",
    words: () => ["machine", "forget"],
  },
  destroy: {
    verb: "Delete machine",
    on: "of",
    danger: true,
    text: "Deletes the machine and its disks on the platform. The host and its configuration stay.",
    words: () => ["machine", "destroy"],
  },
  delete: {
    verb: "Delete",
    on: "",
    danger: true,
    text: "Deletes the host with its settings and history.",
    words: () => ["host", "delete"],
  },
};

/** secretKeysIn returns the keys of the parameters and settings with secrets, at any depth of a document. */
function secretKeysIn(doc) {
  if (!doc || typeof doc !== "object") return [];
  return doc.key && hasSecrets(doc.schema) ? [doc.key] : Object.values(doc).flatMap(secretKeysIn);
}

/** useSecretKeys returns the keys that a driver, a parameter or a setting marks as secret. Without org it asks for nothing. */
function useSecretKeys(org, applications) {
  const useList = (...parts) => useData(org && orgPath(org, ...parts, ""), { on: [] }).data;
  const lists = [applications, useList("platforms"), useList("distributions"), useList("tree", "settings")];
  return useMemo(() => ["ec2.secretKey", "libvirt.clientKey", "libvirt.sshKey", ...secretKeysIn(lists)], lists);
}

/** useTargets describes the hosts of a query. It is not known of a long list of ids, which does not fit into a URL. */
function useTargets(org, q) {
  const { data } = useData(q.length < maxQueryInURL && fleetPath(org, { q, limit: 1 }), onHosts);
  const total = data?.total ?? (valuesOf(q, "id").length || undefined);
  const many = total === undefined ? "the selected hosts" : count(total, "host");
  return {
    total,
    name: data?.total === 1 ? data.items[0].name : many,
    installed: data?.facets.application?.map(({ value }) => value),
    offline: data?.facets.agent?.find(({ value }) => value === "offline")?.count,
  };
}

/** HostAction asks for what an action needs, and shows its plan for the hosts of the query q. preset has values that are known. */
export default function HostAction({ org, action, q, preset = {}, onDone, onClose }) {
  const { verb, title = verb, on = "on", text, danger, fields: fieldsOf, body = (given) => given, words } = actions[action];
  const [values, setValues] = useState(preset);
  const targets = useTargets(org, q);
  const reads = fieldsOf && may("read", org);
  const applications = useData(reads && orgPath(org, "applications", ""), { on: ["application"] }).data?.items ?? (reads ? [] : undefined);
  const environments = useData(action === "move" && orgPath(org), { on: ["environment"] }).data?.environments ?? [];
  const installed = targets.installed ?? applications?.map((app) => app.name);
  const secret = useSecretKeys(action === "set" && reads && org, applications).includes(values.key);
  const fields =
    fieldsOf?.({ values, applications, installed, secret, environments: environments.filter((env) => may("operate", org, env)) }) ?? [];

  const complete = fields.every((field) => field.optional || values[field.name]);
  const request = complete
    ? { method: "POST", path: orgPath(org, "rollouts", "_start"), body: { q, yes: true, action, ...body(values) } }
    : null;
  const needsAgent = ["reapply-drift", "reapply", "install", "remove", "handler", "set", "upgrade"].includes(action);
  const needsName = action === "destroy" || (action === "delete" && (targets.total ?? Infinity) > 10);
  const field = ({ optional, options, ...props }) => html`
    <${Field} key=${props.name} ...${props} options=${options && [{ value: "", label: options.length > 0 ? "Choose" : "There is none to choose" }, ...options]} required=${!optional}
      value=${values[props.name] ?? ""} onInput=${(value) => setValues({ ...values, [props.name]: value })} />
  `;
  const keys = new Set(applications?.flatMap((app) => app.parameters ?? []).map(({ key }) => key));
  const offline = targets.total === 1 ? `${targets.name} is` : count(targets.offline, "host is", "hosts are");
  return html`
    <${WriteDialog} title=${[title, on, targets.name].filter(Boolean).join(" ")} verb=${verb} danger=${danger} request=${request}
      command=${command(...words(values, secret), { q, org })} typeName=${needsName && targets.name} onDone=${onDone} onClose=${onClose}>
      ${text && html`<p class="muted">${text}</p>`}${fields.map(field)}
      ${action === "install" && html`<${AddFromLibrary} org=${org} onDone=${(application) => setValues({ application })} />`}
      ${action === "set" && html`<datalist id="declared-keys">${[...keys].map((key) => html`<option value=${key} />`)}</datalist>`}
      ${needsAgent && targets.offline > 0 && html`<p class="notice drift">${offline} offline. The change waits for the agent.</p>`}
    <//>
  `;
}
