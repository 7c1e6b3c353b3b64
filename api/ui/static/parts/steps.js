import { html, useState } from "../vendor/preact.js";
import { onChanges } from "../fleet.js";
import { useData } from "../live.js";
import { count, duration, sentence } from "../text.js";
import { Diff } from "./diff.js";
import { ErrorMessage } from "./error.js";
import { Icon } from "./icon.js";
import { ApplicationOf } from "./plan.js";

const shortList = 50;

/** took returns how long a step, a host or a change took, or "". */
export const took = ({ started, ended }) =>
  started && ended ? duration(Math.max(Date.parse(ended) - Date.parse(started), 0)) : "";

/** stepState returns pending, succeeded, failed, skipped or canceled. */
export function stepState({ status, outcome }) {
  if (status === "ERROR") return ["skipped", "canceled"].includes(outcome) ? outcome : "failed";
  return status === "OK" ? "succeeded" : "pending";
}

function Step(task, index, tasks) {
  const state = stepState(task);
  const isBehind = index > 0 && stepState(tasks[index - 1]) === "pending";
  return html`
    <li class=${state}>
      <span role="img" aria-label=${sentence(state)}>
        <${Icon} name=${{ succeeded: "check", failed: "close" }[state] ?? "pending"} />
      </span>
      <b>${sentence(task.description)}<${ApplicationOf} task=${task} /></b>
      <span class="muted num">${task.changed === false && state === "succeeded" ? "unchanged" : took(task)}</span>
      ${task.waiting && !isBehind && html`<small>${sentence(task.waiting)}</small>`}
      ${[task.error, task.output].filter(Boolean).map((text) => html`<small class="mono" tabindex="0">${text}</small>`)}
      ${task.diff && html`<${Diff} text=${task.diff} label="Applied difference" />`}
    </li>
  `;
}

/**
 * Steps shows the steps of the change of one host at a path, with errors, output and diffs. Failed steps are always
 * shown.
 */
export function Steps({ path }) {
  const { data, error } = useData(`${path}?diff=true`, onChanges);
  const [all, setAll] = useState(false);
  const tasks = data?.tasks ?? [];
  const shown = tasks.filter((task, i) => all || i < shortList || stepState(task) === "failed");
  return html`
    <${ErrorMessage} error=${error} />
    <ol class="steps">${shown.map(Step)}</ol>
    ${
      shown.length < tasks.length &&
      html`<button class="more" onClick=${() => setAll(true)}>Show all ${count(tasks.length, "step")}</button>`
    }
  `;
}
