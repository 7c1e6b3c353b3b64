import { html, useState } from "../vendor/preact.js";
import { changeKind, inWords, onChanges } from "../fleet.js";
import { useData } from "../live.js";
import { orgURL, param, urlWith } from "../router.js";
import { apiCommand, sentence } from "../text.js";
import { ErrorMessage } from "../parts/error.js";
import { Card, EmptyState } from "../parts/page.js";
import { Status } from "../parts/status.js";
import { Steps, stepState } from "../parts/steps.js";
import { Table } from "../parts/table.js";
import { Time } from "../parts/time.js";
import { confirmWrite } from "../parts/write.js";

const pageSize = 25;

function stateOf(change) {
  const states = change.tasks.map(stepState);
  if (states.includes("pending")) return change.started ? "running" : "pending";
  return ["failed", "canceled"].find((state) => states.includes(state)) ?? "succeeded";
}

const columns = [
  {
    title: "State",
    width: 116,
    cell: (change) => html`<${Status} kind=${changeKind(stateOf(change))}>${sentence(stateOf(change))}<//>`,
  },
  {
    title: "Change",
    class: "truncate",
    value: (change) => inWords(change.description),
    href: (change) => urlWith({ change: change.orderNum }),
  },
  { title: "By", class: "muted truncate", width: 120, value: (change) => change.actor },
  {
    title: "Age",
    class: "num muted",
    width: 76,
    cell: (change) => html`<${Time} value=${change.created} form="age" />`,
  },
];

function Detail({ org, host, path, act, change }) {
  const state = stateOf(change);
  const changePath = `${path}/changes/${change.orderNum}`;
  const button = (action, verb, text) => {
    const request = { method: "PUT", path: `${changePath}/_${action}` };
    const line = apiCommand(request.method, request.path);
    const confirm = () => confirmWrite({ title: `${verb} on ${host}`, verb, text, request, command: line });
    return act && html`<div class="form-footer"><button class="btn" onClick=${confirm}>${verb}</button></div>`;
  };
  const whole = change.rollout && html`<a class="link" href=${orgURL(org, "rollouts", change.rollout)}>All hosts</a>`;
  return html`
    <${Card} class="sticky" title=${inWords(change.description)} actions=${whole}>
      ${change.retryAt && html`<p class="notice">Next automatic retry: <${Time} value=${change.retryAt} /></p>`}
      <${Steps} key=${changePath} path=${changePath} />
      ${
        change.retryAt &&
        button("cancel", "Cancel automatic retry", "The change stays failed until someone retries it.")
      }
      ${
        ["pending", "running"].includes(state) &&
        !change.canceled &&
        button("cancel", "Cancel change", "A running step finishes first. The other steps never run.")
      }
      ${
        ["failed", "canceled"].includes(state) &&
        button("retry", "Retry change", "Runs the steps that failed or did not run.")
      }
    <//>
  `;
}

/** HostChanges lists the changes of a host, newest first, beside the steps of one. */
export default function HostChanges(props) {
  const [last, setLast] = useState(pageSize);
  const { data, error } = useData(`${props.path}/changes/?show_processed=true&last=${last}`, {
    ...onChanges,
    keep: true,
  });
  const chosen = useData(param("change") && `${props.path}/changes/${Number(param("change"))}`, {
    ...onChanges,
    keep: true,
  });
  const changes = data?.items.toReversed() ?? [];
  const current = chosen.data ?? changes[0];
  return html`
    <${ErrorMessage} error=${error ?? chosen.error} />
    ${data?.toCome?.map((next) => html`<p class="notice">Still to come: ${next.description}, by ${next.actor}</p>`)}
    ${
      data &&
      !current &&
      html`<${Card}><${EmptyState} title="No changes yet" text="Each change to this host appears here." /><//>`
    }
    ${
      current &&
      html`
        <div class="cols aside with-steps">
          <${Card}>
            <${Table}
              label="Changes"
              rows=${changes}
              columns=${columns}
              isCurrent=${(change) => change.orderNum === current.orderNum}
            />
            ${
              changes.length >= last &&
              html`<button class="more" onClick=${() => setLast(last * 2)}>Show older changes</button>`
            }
          <//>
          <${Detail} ...${props} change=${current} />
        </div>
      `
    }
  `;
}
