// The dialog of an action on one host or many: its fields, then its plan.
import { html, useMemo, useState } from "../vendor/preact.js";
import { orgPath, settingValue } from "../api.js";
import { fleetPath, onHosts } from "../fleet.js";
import { useData } from "../live.js";
import { valuesOf } from "../query.js";
import { navigate, orgURL } from "../router.js";
import { hasSecrets } from "../schema.js";
import { may } from "../session.js";
import { command, count, shellWord } from "../text.js";
import { Field } from "../parts/field.js";
import { AddFromLibrary } from "../parts/library.js";
import { useRefresh } from "../parts/updates.js";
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

/**
 * argvOf returns the words of a command, or the arguments of a script. A command with more than plain words needs a
 * shell.
 */
export function argvOf({ line = "", scripted = false }) {
  if (!scripted && !/^\s*[\w./-]+(\s[\w@%+=:,./\s-]*)?$/.test(line)) return ["sh", "-c", line];
  return (line.match(/("[^"]*"|'[^']*'|\S)+/g) ?? []).map((word) => word.replace(/"([^"]*)"|'([^']*)'/g, "$1$2"));
}

const rebootModes = [
  { value: "", label: "Never" },
  { value: "if-needed", label: "If needed" },
  { value: "always", label: "Always" },
];

const returnField = {
  name: "for",
  label: "Time to return",
  placeholder: "15m",
  help: "A host that is not back by then has failed.",
  optional: true,
};

/**
 * Each action has its verb and the words of its command, and may have an explanation, fields, and a function that makes
 * the body of its request from their values. Fields are made of {values, applications, installed, environments,
 * secret}. argv returns the words after "--". With follow, the screen of the rollout opens. effect replaces "will
 * change" in the plan.
 */
const actions = {
  "reapply-drift": {
    verb: "Reapply",
    text: "Restores the desired state of the drifted resources.",
    fields: ({ values }) =>
      values.resource
        ? []
        : [{ name: "all", label: "Also resources that have not drifted", type: "checkbox", optional: true }],
    body: ({ resource, all }) => (all ? { action: "reapply" } : { resource }),
    words: ({ resource, all }) => (all ? ["host", "reapply"] : ["drift", "reapply", resource]),
  },
  reapply: {
    verb: "Reapply configuration",
    text: "Applies every resource. No handler runs; services restart if their files change.",
    words: () => ["host", "reapply"],
  },
  waive: {
    verb: "Waive",
    title: "Waive drift",
    text: "The drift stays visible, but is not enforced and does not count until the waiver ends.",
    fields: () => [
      { name: "reason", label: "Reason" },
      {
        name: "until",
        label: "Until",
        placeholder: "7d",
        help: "The last day in UTC, like 2030-03-31, or a duration like 12h or 7d.",
      },
      { name: "any", label: "Also cover later changes of the resource", type: "checkbox", optional: true },
    ],
    body: ({ until, ...rest }) => ({ ...rest, ...waiverEnd(until) }),
    words: ({ resource, until, ...flags }) => ["drift", "waive", resource, { ...waiverEnd(until), ...flags }],
  },
  install: {
    verb: "Install",
    title: "Install application",
    fields: ({ applications }) => [
      { name: "application", label: "Application", options: applications?.map((app) => app.name) },
    ],
    words: ({ application }) => ["app", "install", application],
  },
  remove: {
    verb: "Uninstall",
    title: "Uninstall application",
    danger: true,
    fields: ({ installed }) => [
      { name: "application", label: "Application", options: installed },
      { name: "purge", label: "Also remove what was there before the application", type: "checkbox", optional: true },
    ],
    words: ({ application, purge }) => ["app", "uninstall", application, { purge }],
  },
  handler: {
    verb: "Run handler",
    fields: ({ values, applications, installed }) => {
      const handlers = applications?.find((app) => app.name === values.application)?.handlers ?? [];
      return [
        { name: "application", label: "Application", options: installed },
        {
          name: "handler",
          label: "Handler",
          options: applications && handlers.flatMap((handler) => handler.name || []),
        },
      ];
    },
    words: ({ application, handler }) => ["app", "run-handler", application, handler],
  },
  command: {
    verb: "Run",
    title: "Run command",
    effect: "will run it",
    follow: true,
    fields: ({ values: { scripted } }) => [
      {
        name: "line",
        label: scripted ? "Arguments" : "Command",
        class: "in mono",
        help: scripted
          ? "Quote those with spaces."
          : "Runs once, without input. A line with pipes, quotes or variables runs in sh -c.",
        optional: scripted,
      },
      { name: "scripted", label: "Run a script", type: "checkbox", optional: true },
      ...(scripted
        ? [{ name: "script", label: "Script", multiline: true, class: "in mono", placeholder: "#!/bin/sh" }]
        : []),
      { name: "as", label: "Account", placeholder: "root", optional: true },
      { name: "limit", label: "Time limit", placeholder: "30m", optional: true },
      { name: "expires", label: "Wait for offline hosts", placeholder: "10m", optional: true },
    ],
    body: ({ line, scripted, script, ...rest }) => ({
      ...rest,
      argv: argvOf({ line, scripted }),
      script: scripted ? script : undefined,
    }),
    words: ({ scripted, as, limit, expires }) => [
      "run",
      { script: scripted && "script.sh", as, "max-runtime": limit, expires },
    ],
    argv: argvOf,
  },
  patch: {
    verb: "Install updates",
    follow: true,
    text: "Installs the versions of the plan, and then checks the services. Held packages stay as they are.",
    fields: ({ values }) => [
      "cve" in values
        ? { name: "cve", label: "Only the fix for" }
        : { name: "security", label: "Only security updates", type: "checkbox", optional: true },
      { name: "restart", label: "Restart services that run old code", type: "checkbox", optional: true },
      ...(values.restart
        ? [{ name: "except", label: "Except these services", placeholder: "mysql,php*", optional: true }]
        : []),
      { name: "reboot", label: "Reboot", options: rebootModes, optional: true },
      ...(values.reboot ? [returnField] : []),
    ],
    body: (values) => ({
      ...values,
      except: values.restart ? values.except : undefined,
      for: values.reboot ? values.for : undefined,
    }),
    words: ({ for: timeout, except, ...flags }) => [
      "patch",
      { ...flags, except: flags.restart && except, "reboot-timeout": flags.reboot && timeout },
    ],
  },
  reboot: {
    verb: "Reboot",
    effect: "will reboot",
    on: "",
    danger: true,
    follow: true,
    text: "The agent reboots the machine. The rollout waits until the host is back.",
    fields: () => [returnField],
    words: (values) => ["reboot", { "reboot-timeout": values.for }],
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
  observe: {
    verb: "Observe",
    effect: "will be observed",
    on: "",
    text: "Muster changes nothing on an observed host, and reports each difference as drift. Commands, terminals and updates are refused.",
    words: () => ["host", "observe"],
  },
  manage: {
    verb: "Manage",
    on: "",
    follow: true,
    text: "Ends observe mode, and applies the whole desired state.",
    words: () => ["host", "manage"],
  },
  upgrade: { verb: "Upgrade agent", words: () => ["agent", "upgrade"] },
  provision: {
    verb: "Provision",
    on: "",
    text: "Creates a machine for each host that has none.",
    words: () => ["machine", "provision"],
  },
  power: {
    verb: "Change power state",
    on: "of",
    fields: () => [{ name: "verb", label: "Action", options: powerVerbs }],
    words: ({ verb }) => (verb === "off" ? ["machine", "stop", { force: true }] : ["machine", verb]),
  },
  lock: {
    verb: "Lock",
    on: "",
    text: "A locked machine cannot be shut down or deleted.",
    words: () => ["machine", "lock"],
  },
  unlock: { verb: "Unlock", on: "", words: () => ["machine", "unlock"] },
  forget: {
    verb: "Forget machine",
    on: "of",
    danger: true,
    text: "Disconnects the agent. The machine stays as it is.",
    words: () => ["machine", "forget"],
  },
  destroy: {
    verb: "Destroy machine",
    on: "of",
    danger: true,
    text: "Destroys the machine and its disks on the platform. The host and its configuration stay.",
    words: () => ["machine", "destroy"],
  },
  retire: {
    verb: "Retire",
    effect: "will be retired",
    on: "",
    danger: true,
    follow: true,
    text: "Takes the host out of service. Muster removes it from host lists, uninstalls its applications, revokes its agent's access and deletes it. Its timeline stays available.",
    fields: () => [
      { name: "destroy", label: "Also destroy the machine and its disks", type: "checkbox", optional: true },
      {
        name: "skipCleanup",
        label: "Skip the cleanup, and leave the applications on the machine",
        type: "checkbox",
        optional: true,
      },
    ],
    body: ({ destroy, skipCleanup }) => ({ destroy: Boolean(destroy), skipCleanup: Boolean(skipCleanup) }),
    words: ({ destroy, skipCleanup }) => ["host", "retire", { destroy, "skip-cleanup": skipCleanup }],
  },
  delete: {
    verb: "Delete",
    on: "",
    danger: true,
    text: "Deletes a host that has no machine, with its settings. Its history stays.",
    words: () => ["host", "delete"],
  },
};

/** secretKeysIn returns the keys of the parameters and settings with secrets, at any depth of a document. */
function secretKeysIn(doc) {
  if (!doc || typeof doc !== "object") return [];
  return doc.key && hasSecrets(doc.schema) ? [doc.key] : Object.values(doc).flatMap(secretKeysIn);
}

/**
 * useSecretKeys returns the keys that a driver, a parameter or a setting marks as secret. Without org it asks for
 * nothing.
 */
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

/**
 * HostAction asks for what an action needs, and shows its plan for the hosts of the query q. preset has values that are
 * known.
 */
export default function HostAction({ org, action, q, preset = {}, onDone, onClose }) {
  const {
    verb,
    title = verb,
    on = "on",
    text,
    danger,
    fields: fieldsOf,
    body = (given) => given,
    words,
    argv,
    follow,
    effect,
  } = actions[action];
  const [values, setValues] = useState(preset);
  const targets = useTargets(org, q);
  const reads = fieldsOf && may("view", org);
  const applications =
    useData(reads && orgPath(org, "applications", ""), { on: ["application"] }).data?.items ?? (reads ? [] : undefined);
  const environments = useData(action === "move" && orgPath(org), { on: ["environment"] }).data?.environments ?? [];
  const installed = targets.installed ?? applications?.map((app) => app.name);
  const secret = useSecretKeys(action === "set" && reads && org, applications).includes(values.key);
  const fields =
    fieldsOf?.({
      values,
      applications,
      installed,
      secret,
      environments: environments.filter((env) => may("edit", org, env)),
    }) ?? [];

  const [impatient, setImpatient] = useState(false);
  const refresh = useRefresh(org, action === "patch" && q);
  const waits = refresh.busy && !impatient; // the plan fixes the versions

  const complete = !waits && fields.every((field) => field.optional || values[field.name]);
  const request = complete
    ? { method: "POST", path: orgPath(org, "rollouts", "_start"), body: { q, yes: true, action, ...body(values) } }
    : null;
  const needsAgent = [
    "reapply-drift",
    "reapply",
    "install",
    "remove",
    "handler",
    "set",
    "upgrade",
    "patch",
    "reboot",
    "observe",
    "manage",
  ].includes(action);
  const needsName =
    action === "destroy" || action === "retire" || (action === "delete" && (targets.total ?? Infinity) > 10);
  const withEmpty = (options) => [
    { value: "", label: options.length > 0 ? "Choose" : "No options available" },
    ...options,
  ];
  const field = ({ optional, options, ...props }) => html`
    <${Field}
      key=${props.name}
      ...${props}
      options=${options && (optional ? options : withEmpty(options))}
      required=${!optional}
      value=${values[props.name] ?? ""}
      onInput=${(value) => setValues({ ...values, [props.name]: value })}
    />
  `;
  const keys = new Set(applications?.flatMap((app) => app.parameters ?? []).map(({ key }) => key));
  const offline = targets.total === 1 ? `${targets.name} is` : count(targets.offline, "host is", "hosts are");
  const tail = argv?.(values).map(shellWord).join(" ");
  const done = async (answer) => {
    await onDone?.(answer);
    if (follow && answer.data?.id) navigate(orgURL(org, "rollouts", answer.data.id));
  };
  return html`
    <${WriteDialog}
      title=${[title, on, targets.name].filter(Boolean).join(" ")}
      verb=${verb}
      danger=${danger}
      request=${request}
      command=${command(...words(values, secret), { q, org }) + (tail ? ` -- ${tail}` : "")}
      typeName=${needsName && targets.name}
      known=${{ effect }}
      checked=${action === "patch" || action === "reboot"}
      onDone=${done}
      onClose=${onClose}
    >
      ${text && html`<p class="muted">${text}</p>`}${fields.map(field)}
      ${
        action === "install" &&
        html`<${AddFromLibrary} org=${org} onDone=${(application) => setValues({ application })} />`
      }
      ${
        action === "set" &&
        html`<datalist id="declared-keys">${[...keys].map((key) => html`<option value=${key} />`)}</datalist>`
      }
      ${
        refresh.text &&
        html`
          <p class=${refresh.failed ? "notice drift" : "muted"} role="status">
            ${refresh.text} ${
              waits &&
              html`<button type="button" class="link" onClick=${() => setImpatient(true)}>Plan without waiting</button>`
            }
          </p>
        `
      }
      ${
        needsAgent &&
        targets.offline > 0 &&
        html`<p class="notice drift">${offline} offline. The change waits for the agent.</p>`
      }
    <//>
  `;
}
