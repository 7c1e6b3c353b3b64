import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { orgURL } from "../router.js";
import { TableCard, textColumn } from "../parts/admin.js";
import { ErrorMessage } from "../parts/error.js";
import { Card } from "../parts/page.js";
import { HostQueues, Runnable, RunState, RunStep, useRuns } from "../parts/runs.js";

const targetOf = (step) => (step.webhook ? `webhook ${step.webhook}` : `orchestration ${step.orchestration}`);

function Definition({ org, doc }) {
  const rows = (doc.stages ?? []).flatMap((stage) => (stage.steps ?? []).map((step) => ({ ...step, stage: stage.name })));
  const href = (step) => (step.webhook ? orgURL(org, "webhooks", step.webhook) : orgURL(org, "orchestrations", step.orchestration));
  const columns = [
    textColumn("Stage", "stage"),
    textColumn("Step", "name"),
    { title: "Runs", value: targetOf, href },
    {
      title: "Host groups",
      class: "muted optional",
      value: (step) => (step.orderedHostGroups ?? []).map(({ hostGroup }) => hostGroup.name),
    },
  ];
  return html`<${TableCard} title="Steps" rows=${rows} rowKey=${(step) => `${step.stage}/${step.name}`} columns=${columns} empty="It has no steps." />`;
}

function CurrentHosts({ org, step }) {
  const { data, error } = useRuns(orgPath(org, "orchestrations", step.orchestration, "contexts", step.orchestrationContext));
  return html`<${ErrorMessage} error=${error} />${data && html`<${HostQueues} org=${org} run=${data} />`}`;
}

/** Stage shows the steps of a stage, and the hosts of the step that has its turn. */
function Stage({ org, stage }) {
  const steps = stage.steps ?? [];
  const current = steps.find((step) => step.orchestrationContext && ["running", "paused", "stopped", "failed"].includes(step.state));
  const link = (step) => html`
    <small><a class="link" href=${orgURL(org, "orchestrations", step.orchestration, step.orchestrationContext)}>View the hosts of ${step.name}</a></small>
  `;
  const item = (step) => html`
    <${RunStep} key=${step.name} step=${step} title="${step.name}: ${targetOf(step)}">${step.orchestrationContext && link(step)}<//>
  `;
  return html`
    <${Card} title="Stage ${stage.name}" note=${html`<${RunState} state=${stage.state} />`}><ol class="steps">${steps.map(item)}</ol><//>
    ${current && html`<${CurrentHosts} key=${current.name} org=${org} step=${current} />`}
  `;
}

const kind = {
  noun: "pipeline",
  purpose: "A pipeline runs orchestrations and calls webhooks, stage by stage.",
  columns: [{ title: "Stages", value: (doc) => (doc.stages ?? []).map(({ name }) => name) }],
  Definition,
  Progress: ({ org, run }) => (run.stages ?? []).map((stage) => html`<${Stage} key=${stage.name} org=${org} stage=${stage} />`),
};

/** Pipelines lists and starts pipelines, and follows their runs. */
export default function Pipelines(props) {
  return html`<${Runnable} kind=${kind} ...${props} />`;
}
