import { html } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { hostsURL } from "../fleet.js";
import { useData } from "../live.js";
import { navigate, orgURL } from "../router.js";
import { textField } from "../schema.js";
import { count, sentence } from "../text.js";
import { fromYAML, toYAML } from "../yaml.js";
import { ownerColumn } from "../parts/access.js";
import { TableCard, textColumn, timeColumn } from "../parts/admin.js";
import { Collection } from "../parts/collection.js";
import { Page } from "../parts/page.js";
import { countsText, Run, RunState, useRuns } from "../parts/runs.js";
import { took } from "../parts/steps.js";
import { Time } from "../parts/time.js";

/** hostsOf says on which hosts a workflow or a stage runs. */
const hostsOf = ({ hosts, hostGroups = [] }) => hosts || hostGroups.join(", then ");

const stepNames = ["run", "check", "patch", "reboot", "reapply", "power", "upgrade-agent", "handler", "service"];

const nameOfStep = (step) => stepNames.find((name) => name in step);

/** detailsOf returns the command or the options of a step. */
function detailsOf(step) {
  const { [nameOfStep(step)]: value, host: _, ...options } = step;
  const describe = ([key, option]) => (option === true ? key : `${key}: ${option}`);
  const own = typeof value === "string" ? [value] : Object.entries(value).map(describe);
  return [...own, ...Object.entries(options).map(describe)].join(", ");
}

/**
 * summaryOf says in a few words what a workflow does.
 * @param {import("../../types.js").Workflow} doc
 */
function summaryOf({ steps = [], stages, action }) {
  if (action) return Object.values(action).join(" ");
  return stages ? count(stages.length, "stage") : steps.map(nameOfStep).join(", ");
}

/** runTime returns the time of a scheduled run, by default in the browser's time zone. */
const runTime = (time, timeZone = undefined) =>
  new Date(time).toLocaleString("en-GB", { dateStyle: "full", timeStyle: "short", timeZone });

function NextRuns({ runs }) {
  const columns = [
    {
      title: "In your time zone",
      cell: (run) => html`<span title="${runTime(run, "UTC")} UTC">${runTime(run)}</span>`,
    },
  ];
  return html`<${TableCard} title="Next runs" rows=${runs} columns=${columns} />`;
}

/** SchedulePreview asks the server, so that the page needs no second implementation of schedules. */
function SchedulePreview({ org, schedule, at }) {
  const { data } = useData((schedule || at) && withQuery(orgPath(org, "_schedule"), { schedule, at }), { on: [] });
  if (!data) return null;
  const times = (data.runs ?? []).slice(0, 2).map((run) => runTime(run));
  const text =
    times.length > 0
      ? `Runs next on ${times.join(", then on ")} (your time zone).`
      : "This schedule has no future runs.";
  return html`<p class="notice" role="status">${text}</p>`;
}

function Steps({ doc }) {
  const columns = [
    { title: "#", class: "num muted", width: 40, value: (step) => doc.steps.indexOf(step) + 1 },
    { title: "Step", class: "nowrap", width: "16%", value: nameOfStep },
    { title: "Details", class: "mono anywhere", value: detailsOf },
    { title: "On", class: "muted nowrap", value: (step) => step.host || "each host" },
  ];
  const batch = doc.waves?.batch ?? "1";
  const pace = { 1: "one host at a time", all: "on all hosts together" }[batch] ?? `in batches of ${batch}`;
  const note = doc.on ? `${pace}, also when ${doc.on.join(" or ")} changes` : pace;
  return html`
    <${TableCard}
      title="Steps"
      note=${note}
      rows=${doc.steps ?? []}
      columns=${columns}
      empty="This workflow has no steps."
    />
  `;
}

function Stages({ org, doc }) {
  const href = (stage) =>
    stage.webhook ? orgURL(org, "webhooks", stage.webhook) : orgURL(org, "workflows", stage.workflow);
  const columns = [
    {
      title: "Runs",
      value: (stage) => (stage.webhook ? `webhook ${stage.webhook}` : `workflow ${stage.workflow}`),
      href,
    },
    { title: "Hosts", class: "mono", value: hostsOf },
  ];
  const rows = doc.stages.map((stage, position) => ({ ...stage, position }));
  return html`<${TableCard} title="Stages" rows=${rows} rowKey=${(stage) => stage.position} columns=${columns} />`;
}

function Details({ org, path, doc }) {
  const runs = useRuns(`${path}/runs/`);
  const columns = [
    textColumn("Run", "id", { class: "mono", href: (run) => run.id && orgURL(org, "workflows", doc.name, run.id) }),
    { title: "State", cell: RunState },
    textColumn("By", "actor", { class: "muted optional" }),
    timeColumn("Started", "created"),
    {
      title: "Duration",
      class: "num muted optional",
      value: (run) => took({ started: run.created, ended: run.ended }),
    },
    {
      title: "Result",
      class: "muted optional anywhere",
      value: (run) => sentence(run.reason) || countsText(run.counts),
    },
  ];
  return html`
    <div class=${doc.nextRuns ? "cols aside" : ""}>
      <div class="stack">
        ${doc.stages ? html`<${Stages} org=${org} doc=${doc} />` : !doc.action && html`<${Steps} doc=${doc} />`}
        <${TableCard}
          title="History"
          source=${runs}
          rowKey=${(run) => run.id ?? run.created}
          columns=${columns}
          empty="This workflow has not run yet."
        />
      </div>
      ${doc.nextRuns && html`<${NextRuns} runs=${doc.nextRuns} />`}
    </div>
  `;
}

/** listOf parses a YAML list from the form. It returns invalid YAML unchanged, which the server then refuses. */
function listOf(text = "") {
  const { value, error } = fromYAML(text);
  return error ? text : (value ?? []);
}

const hasSteps = (form) => form.type === "steps";
const hasStages = (form) => form.type === "stages";

const waveField = { advanced: true, half: true, when: hasSteps };

const fields = {
  name: textField("Name", { required: true, half: true }),
  type: textField("Type", {
    half: true,
    enum: ["steps", "stages"],
    enumNames: ["Steps on each host", "Other workflows and webhooks"],
    select: true,
    when: (form) => !form.uuid,
  }),
  hosts: textField("Hosts", {
    code: true,
    when: hasSteps,
    description: "A selector, such as role:web env:Prod. Each run evaluates it again.",
  }),
  steps: textField("Steps", {
    required: true,
    multiline: true,
    when: hasSteps,
    description: `A YAML list, as in muster.yaml. The steps are ${stepNames.join(", ")}.`,
  }),
  stages: textField("Stages", {
    required: true,
    multiline: true,
    when: hasStages,
    description: "A YAML list, such as - {workflow: upgrade, hosts: env:Test} or - {webhook: smoke-tests}.",
  }),
  schedule: textField("Schedule", {
    code: true,
    description: "Optional. For example “daily 03:00” (UTC), “second tue 22:00 Europe/Berlin” or “0 3 * * sat”.",
  }),
  paused: {
    type: "boolean",
    pretty: "Pause the schedule",
    when: (form) => Boolean(form.uuid && (form.schedule || form.at)),
  },
  batch: textField("Batch", { ...waveField, description: "Hosts at a time: 5, 10% or all. The default is 1." }),
  maxFailures: {
    ...waveField,
    type: "integer",
    pretty: "Stop after failures",
    minimum: 0,
    description: "The default is 1.",
  },
  at: textField("Run once at", {
    advanced: true,
    description: "A time such as 2030-01-31T22:00:00Z. With a schedule, this is when the schedule starts.",
  }),
  deadline: textField("Deadline", {
    advanced: true,
    description: "How late a scheduled run may start. The default is 1h.",
  }),
  on: textField("Run when these settings change", {
    advanced: true,
    when: hasSteps,
    description: "Setting keys, separated by spaces.",
  }),
  description: textField("Description", { advanced: true }),
};

/** @param {import("../../types.js").Workflow} doc */
function toForm(doc) {
  const type = doc.action ? "action" : doc.stages ? "stages" : "steps";
  const lists = { steps: toYAML(doc.steps ?? []), stages: toYAML(doc.stages ?? []), on: doc.on?.join(" ") };
  return { ...doc, ...lists, type, batch: doc.waves?.batch, maxFailures: doc.waves?.maxFailures };
}

function toDocument(form) {
  const {
    name,
    description = "",
    schedule = "",
    at = "",
    deadline = "",
    hosts = "",
    on = "",
    batch,
    maxFailures,
  } = form;
  const common = { name, description, schedule, at, deadline, paused: Boolean(form.paused && (schedule || at)) };
  if (hasStages(form)) return { ...common, stages: listOf(form.stages) };
  if (!hasSteps(form)) return common;

  // A selector replaces the host groups that ComodIT's client may have set.
  const hostGroups = hosts ? [] : form.hostGroups;
  const waves = { ...form.waves, batch, maxFailures };
  return { ...common, hosts, hostGroups, steps: listOf(form.steps), on: on.split(" ").filter(Boolean), waves };
}

function Note({ org, form }) {
  const { error } = fromYAML(form[form.type] ?? "");
  return html`
    ${error && html`<p class="notice drift" role="alert">The YAML is invalid: ${error}</p>`}
    <${SchedulePreview} org=${org} schedule=${form.schedule} at=${form.at} />
  `;
}

function LastRun({ organization, name, lastRun }) {
  const state = lastRun && html`<${RunState} state=${lastRun.state} />`;
  return lastRun?.id
    ? html`<a href=${orgURL(organization, "workflows", name, lastRun.id)}>${state}</a>`
    : (state ?? "Never");
}

/** runFields asks for the hosts of one run. Stages and actions name their own hosts. */
function runFields(doc) {
  if (!doc.steps) return {};
  const hosts = hostsOf(doc);
  const description = hosts ? `Leave it empty to run on ${hosts}.` : "A selector, such as role:web env:Prod.";
  return { q: textField("Hosts", { code: true, required: !hosts, description }) };
}

const nextRunOf = (doc) => (doc.paused ? "Paused" : (doc.nextRuns?.[0] ?? ""));

const kindIn = (org) => ({
  on: ["workflow", "rollout", "change"],
  noun: "workflow",
  purpose:
    "A workflow runs steps on one host after another, such as patch, reboot and check. It can run on a schedule.",
  example: { q: "env:Prod", patch: true, schedule: "second tue 22:00" },
  run: {
    label: "Run",
    word: "run",
    fields: runFields,
    onDone: ({ data }) => data.id && navigate(orgURL(org, "workflows", data.workflow, data.id)),
  },
  form: {
    fields,
    initial: { type: "steps", steps: "- patch: {reboot: if-needed}\n" },
    note: (form) => html`<${Note} org=${org} form=${form} />`,
    toForm,
    toDocument,
  },
  columns: [
    { title: "Steps", class: "optional", value: summaryOf },
    { title: "Hosts", class: "mono optional", value: hostsOf, href: (doc) => doc.hosts && hostsURL(org, doc.hosts) },
    { title: "Schedule", class: "optional", value: (doc) => doc.schedule ?? (doc.at ? "Once" : "") },
    {
      title: "Next run",
      value: nextRunOf,
      cell: (doc) => (doc.nextRuns ? html`<${Time} value=${doc.nextRuns[0]} />` : nextRunOf(doc)),
    },
    { title: "Last run", value: (doc) => sentence(doc.lastRun?.state), cell: LastRun },
    { ...ownerColumn, class: "optional" },
  ],
  Header: (props) => html`<${Page} title="Workflows" ...${props} />`,
  Details,
});

/** Workflows lists, edits and starts workflows, and follows their runs. */
export default function Workflows(props) {
  return props.run ? html`<${Run} ...${props} />` : html`<${Collection} kind=${kindIn(props.org)} ...${props} />`;
}
