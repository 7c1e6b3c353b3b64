// What orchestrations and pipelines have in common: their lists, their runs, and the steps of a run.
import { html, useEffect, useState } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { changeKind } from "../fleet.js";
import { useData } from "../live.js";
import { hostURL, navigate, orgURL } from "../router.js";
import { may } from "../session.js";
import { command, count, sentence } from "../text.js";
import { button, buttonColumn, TableCard, textColumn, timeColumn } from "./admin.js";
import { openDirectForm } from "./admin-form.js";
import { ErrorMessage } from "./error.js";
import { Icon } from "./icon.js";
import { List } from "./list.js";
import { write } from "./notification.js";
import { Output, useOutput } from "./output.js";
import { Card, EmptyState, Facts, Page } from "./page.js";
import { RolloutsPage } from "./rollout-tabs.js";
import { siteColumn } from "./site.js";
import { Status, StatusTag } from "./status.js";
import { took } from "./steps.js";
import { Time } from "./time.js";
import { confirmWrite } from "./write.js";

/**
 * @typedef {object} Kind
 * @property {string} noun its plural is in the URL and in the API
 * @property {string} purpose one sentence
 * @property {import("./table.js").Column[]} columns
 * @property {Function} Definition gets org and doc
 * @property {Function} Progress gets org and run
 */

const shortList = 20;

const duration = ({ started, finished }) => took({ started, ended: finished });

/** useRuns is useData for a run or a list of runs. Steps cause no events, so it also reads again each second while a run goes on. */
export function useRuns(path) {
  const source = useData(path);
  const running = (source.data?.items ?? [source.data]).some((run) => run && !run.finished && (run.status === "RUNNING" || isBusy(run)));
  useEffect(() => {
    const timer = running && setInterval(source.reload, 1000);
    return () => clearInterval(timer);
  }, [path, running]);
  return source;
}

/** isBusy reports whether a part of a run is under way, as it may be after a pause, a failure or a cancellation. */
const isBusy = (run) => [...(run.hostQueues ?? []), ...(run.stages ?? [])].some((part) => part.state === "running");

/** RunState shows the state of a run, or of a part of one. */
export const RunState = ({ state }) => html`<${Status} kind=${changeKind(state)}>${sentence(state)}<//>`;

/** RunStep is an item of a list of steps. */
export function RunStep({ step, title = step.title, children }) {
  const { state, error, reason } = step;
  const icon = { succeeded: "check", failed: "close", running: "right" }[state] ?? "pending";
  return html`
    <li class=${state}>
      <span aria-hidden="true"><${Icon} name=${icon} /></span>
      <b class="anywhere">${title}</b>
      <span class="muted num">${sentence(state)} ${duration(step)}</span>
      ${reason && html`<small>${sentence(reason)}</small>`} ${error && html`<small class="mono" tabindex="0">${error}</small>`} ${children}
    </li>
  `;
}

function HostQueue({ org, queue }) {
  const { environment, host, state, reason, error, operations = [] } = queue;
  const own = [reason, error].filter((text) => text && !operations.some((step) => text.includes(step.error || step.reason)));
  return html`
    <${Card} title=${queue.canonicalName} note=${html`<${RunState} state=${state} />`}
      actions=${html`<a class="link" href=${hostURL(org, environment, host)} aria-label="Open host ${host}">Open host</a>`}>
      ${own.map((text) => html`<p class="padded muted">${sentence(text)}</p>`)}
      <ol class="steps">${operations.map((step) => html`<${RunStep} key=${step.position} step=${step} />`)}</ol>
    <//>
  `;
}

/** HostQueues shows the operations of each host in a run of an orchestration, and their output. Running and failed hosts are never left out. */
export function HostQueues({ org, run }) {
  const [limit, setLimit] = useState(shortList);
  const queues = run.hostQueues ?? [];
  const rollout = { id: run.uuid, hosts: queues.length, orchestration: run.orchestration };
  const output = useOutput(org, rollout, []);
  const progress = queues
    .flatMap((queue) => queue.operations ?? [])
    .map((step) => step.state[0])
    .join("");
  useEffect(() => void output.reload(), [progress]);
  const shown = queues.filter((queue, i) => i < limit || ["running", "failed"].includes(queue.state));
  const hidden = queues.length - shown.length;
  return html`
    ${shown.map((queue) => html`<${HostQueue} key=${queue.canonicalName} org=${org} queue=${queue} />`)}
    ${hidden > 0 && html`<button class="more" onClick=${() => setLimit(limit + 100)}>Show more of ${count(hidden, "other host")}</button>`}
    <${Output} org=${org} rollout=${rollout} output=${output} />
  `;
}

const controls = {
  pause: { label: "Pause", text: "Nothing further begins until you resume. What is running finishes." },
  resume: { label: "Resume", text: "The run continues where it was paused." },
  restart: { label: "Continue", text: "Repeats the step that failed, and continues from there. Earlier steps are not repeated." },
  skip: { label: "Skip and continue", text: "Leaves out what failed, or the host that the run waits for. That host stays as it is now." },
  cancel: { label: "Cancel run", danger: true, text: "Nothing further begins, and nothing is undone." },
};

function control(org, noun, name, id, action) {
  const { label, text, danger } = controls[action];
  const skip = action === "skip";
  const restarts = skip || action === "restart";
  const path = orgPath(org, `${noun}s`, name, "contexts", id, restarts ? "_restart" : `_${action}`);
  const ofRollout = noun === "orchestration" && !restarts;
  const words = ofRollout ? [action] : [noun, restarts ? "continue" : action, name];
  const request = { method: "PUT", path, body: restarts ? { skipError: skip } : undefined };
  const line = command("rollout", ...words, id, { skip, org });
  const form = { title: `${label}: ${name}`, verb: label, children: html`<p>${text}</p>`, command: line };
  const run = () => openDirectForm({ ...form, submit: () => write(request) });
  return { label, danger, run };
}

function Run({ org, kind, name, run: id }) {
  const { noun, Progress } = kind;
  const { data: run, error } = useRuns(orgPath(org, `${noun}s`, name, "contexts", id));
  const crumbs = [
    { label: sentence(`${noun}s`), href: orgURL(org, `${noun}s`) },
    { label: name, href: orgURL(org, `${noun}s`, name) },
  ];
  const actions = Object.keys(controls).filter((action) => run?.actions?.includes(action));
  const note = html`<span role="status">${run && html`<${StatusTag} kind=${changeKind(run.state)}>${sentence(run.state)}<//>`}</span>`;
  const facts = run && [
    ["By", run.createdBy],
    ["Created", html`<${Time} value=${run.created} />`],
    ["Took", duration(run)],
    noun === "orchestration" && ["Changes", html`<a class="link" href=${orgURL(org, "rollouts", id)}>View rollout</a>`],
  ];
  return html`
    <${Page} title="Run of ${name}" note=${note} crumbs=${crumbs} command=${command("rollout", noun, "runs", name, id, { org })}>
      ${actions.map((action) => button(control(org, noun, name, id, action)))}
    <//>
    <${ErrorMessage} error=${error} />
    ${run && html`<${Facts} items=${facts} />`}
    ${run?.reason && html`<p class="notice drift" role="status">${sentence(run.reason)}</p>`}
    ${run && html`<div class="stack"><${Progress} org=${org} run=${run} /></div>`}
  `;
}

function start(org, noun, name) {
  const run = () =>
    confirmWrite({
      title: `Run ${name}`,
      verb: "Run",
      request: { method: "PUT", path: orgPath(org, `${noun}s`, name, "_run") },
      noWaves: noun === "pipeline",
      command: command("rollout", noun, "run", name, { org }),
      onDone: ({ data }) => navigate(orgURL(org, `${noun}s`, name, data.uuid)),
    });
  return may("operate", org) && { label: "Run", run };
}

function One({ org, kind, name }) {
  const { noun, Definition } = kind;
  const { data: doc, error } = useData(orgPath(org, `${noun}s`, name), { on: [noun] });
  const runs = useRuns(doc && orgPath(org, `${noun}s`, name, "contexts", ""));
  const columns = [
    textColumn("Run", "uuid", { class: "mono", href: (run) => orgURL(org, `${noun}s`, name, run.uuid) }),
    { title: "State", cell: RunState },
    textColumn("By", "createdBy", { class: "muted optional" }),
    timeColumn("Created", "created"),
    { title: "Took", class: "num muted optional", value: duration },
  ];
  return html`
    <${Page} title=${name} note=${doc?.description} crumbs=${[{ label: sentence(`${noun}s`), href: orgURL(org, `${noun}s`) }]}
      command=${command("rollout", noun, "show", name, { org })}>${doc && button(start(org, noun, name), "primary")}<//>
    <${ErrorMessage} error=${error} />
    ${
      doc &&
      html`
      <div class="stack">
        <${Definition} org=${org} doc=${doc} />
        <${TableCard} title="Runs" source=${runs} columns=${columns} empty="It has not run yet." />
      </div>
    `
    }
  `;
}

function All({ org, kind }) {
  const { noun } = kind;
  const source = useData(orgPath(org, `${noun}s`, ""), { on: [noun] });
  const columns = [
    textColumn("Name", "name", { href: (row) => orgURL(org, `${noun}s`, row.name) }),
    textColumn("Description", "description", { class: "muted optional" }),
    ...kind.columns,
    siteColumn(source.data?.items),
    buttonColumn((row) => [start(org, noun, row.name)]),
  ];
  const example = command("rollout", noun, "create", "NAME", { f: `${noun}.yaml`, org });
  return html`
    <${RolloutsPage} org=${org} tab="${noun}s" command=${command("rollout", noun, "list", { org })} />
    <${List} source=${source} noun=${noun} columns=${columns}
      empty=${html`<${EmptyState} text=${kind.purpose} command=${example} />`} />
  `;
}

/** Runnable shows all objects of a kind, the one with a name, or one of its runs. @param {{org: string, kind: Kind, name?: string, run?: string}} props */
export const Runnable = (props) => html`<${props.run ? Run : props.name ? One : All} ...${props} />`;
