// The run of a workflow: its stages, the steps of each host, and its controls.
import { html, useEffect, useState } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { changeKind } from "../fleet.js";
import { useData } from "../live.js";
import { hostURL, orgURL } from "../router.js";
import { command, count, number, sentence } from "../text.js";
import { button } from "./admin.js";
import { openDirectForm } from "./admin-form.js";
import { ErrorMessage } from "./error.js";
import { Icon } from "./icon.js";
import { write } from "./notification.js";
import { Output, useOutput } from "./output.js";
import { Card, Facts, Page } from "./page.js";
import { Status, StatusTag } from "./status.js";
import { took } from "./steps.js";
import { Time } from "./time.js";

const shortList = 20;

const duration = ({ started, finished }) => took({ started, ended: finished });

/**
 * useRuns is useData for a run or a list of runs. Steps cause no events, so it also reads again each second while a run
 * goes on.
 */
export function useRuns(path) {
  const source = useData(path);
  const running = (source.data?.items ?? [source.data]).some((run) => run && isBusy(run));
  useEffect(() => {
    const timer = running && setInterval(source.reload, 1000);
    return () => clearInterval(timer);
  }, [path, running]);
  return source;
}

/**
 * isBusy reports whether a run or one of its hosts is working, as a host may be after a pause, a failure or a
 * cancellation.
 */
const isBusy = (run) => run.state === "running" || run.counts.running > 0;

/** countsText describes the hosts of a run, such as "3 succeeded, 1 failed". */
export const countsText = (counts) =>
  ["succeeded", "failed", "running", "pending", "canceled", "skipped"]
    .filter((state) => counts[state])
    .map((state) => `${number(counts[state])} ${state}`)
    .join(", ");

/** RunState shows the state of a run, or of a part of one. */
export const RunState = ({ state }) => html`<${Status} kind=${changeKind(state)}>${sentence(state)}<//>`;

/** RunStep is an item of a list of steps. */
function RunStep({ step, title = step.title, children }) {
  const { state, error, reason } = step;
  const icon = { succeeded: "check", failed: "close", running: "right" }[state] ?? "pending";
  return html`
    <li class=${state}>
      <span aria-hidden="true"><${Icon} name=${icon} /></span>
      <b class="anywhere">${title}</b>
      <span class="muted num">${[sentence(state), duration(step)].filter(Boolean).join(", ")}</span>
      ${reason && html`<small>${sentence(reason)}</small>`} ${
        error && html`<small class="mono" tabindex="0">${error}</small>`
      } ${children}
    </li>
  `;
}

function HostQueue({ org, queue }) {
  const { environment, host, state, reason, error, operations = [] } = queue;
  const own = [reason, error].filter(
    (text) => text && !operations.some((step) => text.includes(step.error || step.reason)),
  );
  return html`
    <${Card}
      title=${queue.canonicalName}
      note=${html`<${RunState} state=${state} />`}
      actions=${html`
        <a class="link" href=${hostURL(org, environment, host)} aria-label="Open host ${host}">Open host</a>
      `}
    >
      ${own.map((text) => html`<p class="padded muted">${sentence(text)}</p>`)}
      <ol class="steps">${operations.map((step) => html`<${RunStep} key=${step.position} step=${step} />`)}</ol>
    <//>
  `;
}

/** HostQueues shows the steps of each host in a run, and their output. Running and failed hosts are always shown. */
function HostQueues({ org, id, workflow, queues }) {
  const [limit, setLimit] = useState(shortList);
  const rollout = { id, hosts: queues.length, workflow };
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
    ${
      hidden > 0 &&
      html`
        <button class="more" onClick=${() => setLimit(limit + 100)}>
          Show ${count(Math.min(hidden, 100), "more host")}
        </button>
      `
    }
    <${Output} org=${org} rollout=${rollout} output=${output} />
  `;
}

/** Stages shows the stages of a run, and the hosts of those that have started. */
function Stages({ org, stages }) {
  const titleOf = ({ name, workflow, webhook }) =>
    `${name}: ${webhook ? `webhook ${webhook}` : `workflow ${workflow}`}`;
  const current = stages.findLast((stage) => stage.hosts);
  const link = (stage) => html`
    <small>
      <a class="link" href=${orgURL(org, "workflows", stage.workflow, stage.rollout)}>
        View the hosts of ${stage.name}
      </a>
    </small>
  `;
  const item = (stage) =>
    html`<${RunStep} key=${stage.name} step=${stage} title=${titleOf(stage)}>${stage.rollout && link(stage)}<//>`;
  return html`
    <${Card} title="Stages"><ol class="steps">${stages.map(item)}</ol><//>
    ${
      current &&
      html`
        <${HostQueues}
          key=${current.rollout}
          org=${org}
          id=${current.rollout}
          workflow=${current.workflow}
          queues=${current.hosts}
        />
      `
    }
  `;
}

const controls = {
  pause: { label: "Pause", text: "No more steps start until you resume. Running steps finish." },
  resume: { label: "Resume", text: "The run continues where it was paused." },
  retry: {
    label: "Retry",
    text: "Repeats the step that failed, and continues from there. Earlier steps are not repeated.",
  },
  skip: {
    label: "Skip and continue",
    text: "Skips the host that failed or that the run is waiting for, and continues with the other hosts.",
  },
  cancel: { label: "Cancel run", danger: true, text: "No more steps start, and nothing is undone." },
};

function control(org, name, id, action) {
  const { label, text, danger } = controls[action];
  const skip = action === "skip";
  const verb = skip ? "retry" : action;
  const request = { method: "PUT", path: orgPath(org, "rollouts", id, `_${verb}`), query: skip ? { skip } : {} };
  const line = command("rollout", verb, id, { skip, org });
  const form = { title: `${label}: ${name}`, verb: label, children: html`<p>${text}</p>`, command: line };
  const run = () => openDirectForm({ ...form, submit: () => write(request) });
  return { label, danger, run };
}

/** Run follows one run of a workflow. */
export function Run({ org, name, run: id }) {
  const { data: run, error } = useRuns(orgPath(org, "workflows", name, "runs", id));
  const crumbs = [
    { label: "Workflows", href: orgURL(org, "workflows") },
    { label: name, href: orgURL(org, "workflows", name) },
  ];
  const actions = Object.keys(controls).filter((action) => run?.actions?.includes(action));
  const note = html`
    <span role="status">${run && html`<${StatusTag} kind=${changeKind(run.state)}>${sentence(run.state)}<//>`}</span>
  `;
  const facts = run && [
    ["By", run.actor],
    ["Started", html`<${Time} value=${run.created} />`],
    ["Duration", took({ started: run.created, ended: run.ended })],
    ["Hosts", countsText(run.counts)],
    !run.stages && ["Rollout", html`<a class="link mono" href=${orgURL(org, "rollouts", id)}>${id}</a>`],
  ];
  return html`
    <${Page}
      title="Run of ${name}"
      note=${note}
      crumbs=${crumbs}
      command=${command("workflow", "history", name, id, { org })}
    >
      ${actions.map((action) => button(control(org, name, id, action)))}
    <//>
    <${ErrorMessage} error=${error} />
    ${run && html`<${Facts} items=${facts} />`}
    ${run?.reason && html`<p class="notice drift" role="status">${sentence(run.reason)}</p>`}
    <div class="stack">
      ${run?.stages && html`<${Stages} org=${org} stages=${run.stages} />`}
      ${run?.hosts && html`<${HostQueues} org=${org} id=${id} workflow=${name} queues=${run.hosts} />`}
    </div>
  `;
}
