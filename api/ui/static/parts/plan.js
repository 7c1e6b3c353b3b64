import { html, useEffect, useState } from "../vendor/preact.js";
import { send } from "../api.js";
import { count, number, sentence } from "../text.js";
import { Diff } from "./diff.js";
import { Screen } from "./screen.js";

const typingMs = 250;
const namedHosts = 3;
const listedRepairs = 20;
const uploads = new WeakMap();

/**
 * requestKey returns a string that changes when the request does. An upload is compared by identity: keep it with
 * useMemo.
 */
function requestKey(request) {
  const { body } = request;
  if ((body instanceof FormData || body instanceof Blob) && !uploads.has(body)) uploads.set(body, Math.random());
  return JSON.stringify([request, uploads.get(body)]);
}

/**
 * usePlan returns {plan, error, current} of the dry run of a request. While the request changes, the last plan stays,
 * and current is false. Send the request with {plan: plan.id} in its query. After a 409, renew asks for the plan again;
 * renewing is true until that is there.
 * @param {import("../api.js").Request | null} request
 */
export function usePlan(request) {
  const [result, setResult] = useState({});
  const [round, setRound] = useState(0);
  const key = request ? requestKey(request) : "";
  useEffect(() => {
    if (!request) return;
    const abort = new AbortController();
    let timer = setTimeout(ask, result.key ? typingMs : 0);
    async function ask() {
      try {
        const { data } = await send({
          ...request,
          as: undefined,
          query: { ...request.query, dry_run: true },
          signal: abort.signal,
        });
        setResult({ key, round, plan: data });
      } catch (error) {
        if (abort.signal.aborted) return;
        setResult({ key, round, error });
        if (error.temporary) timer = setTimeout(ask, 2000);
      }
    }
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [key, round]);
  const { plan, error } = request ? result : {};
  return {
    plan,
    error,
    current: result.key === key,
    renewing: result.round !== round,
    renew: () => setRound(round + 1),
  };
}

/** hostNames names the first of a list of ENVIRONMENT/HOST. */
function hostNames(hosts, most = namedHosts) {
  const names = hosts.slice(0, most).map((host) => host.split("/").at(-1));
  return names.join(", ") + (hosts.length > most ? ` and ${number(hosts.length - most)} more` : "");
}

/** ApplicationOf names the application that a step belongs to. */
export const ApplicationOf = ({ task }) =>
  task.application && html` <span class="muted application-of">in ${task.application}</span>`;

function Step(task, i) {
  // The step of a playbook has a diff for each changed file of its tree.
  const texts = task.diff?.split(/^(?=--- .*\n\+\+\+ .*\n@@ )/m);
  const fileName = (text) =>
    texts.length > 1 && html`<p class="remark mono">${text.match(/^[-+]{3} [ab]\/(.*)/m)?.[1]}</p>`;
  const diff =
    task.diff &&
    texts.map((text) => html`${fileName(text)}<${Diff} text=${text} label="Difference of ${task.resource}" />`);
  const folded = diff && task.action === "render"; // whole files for a platform would push the button off the screen
  const effect = [task.foreign ? `${task.effect} (not created by Muster)` : task.effect, task.detail]
    .filter(Boolean)
    .join(": ");
  const remarks = [task.drift && `Now: ${task.drift}`, effect, task.note];
  return html`
    <li>
      <p><span class="position">${i + 1}</span>${sentence(task.description)}<${ApplicationOf} task=${task} /></p>
      ${remarks
        .filter(Boolean)
        .map(
          (remark) =>
            html`<p class="remark ${task.foreign && remark === effect ? "differs" : ""}">${sentence(remark)}</p>`,
        )}
      ${task.error && html`<p class="remark removed">Would fail: ${task.error}</p>`}
      ${folded ? html`<details><summary class="remark">Show the file</summary>${diff}</details>` : diff}
    </li>
  `;
}

/** Group shows the steps that several hosts have in common. */
function Group({ title, tasks, first }) {
  const [open, setOpen] = useState(first);
  return html`
    <details open=${open} ontoggle=${(event) => setOpen(event.target.open)}>
      <summary>
        ${title} <span class="muted">${count(tasks.length, "step")} </span>
        ${fails({ tasks }) && html`<span class="tag error">Would fail</span>`}
      </summary>
      ${open && html`<ol>${tasks.map(Step)}</ol>`}
    </details>
  `;
}

const fails = (group) => group.tasks.some((task) => task.error);

/** groupsOf returns the hosts of a plan that have equal steps, those that would fail first. */
function groupsOf(plan) {
  const tasksOf = (host) => [...(host.machine ?? []), ...(host.changes ?? []).flatMap((change) => change.tasks)];
  const equal = Map.groupBy(plan.hosts ?? [], (host) => JSON.stringify(tasksOf(host)));
  const groups = [...equal.values()].map((hosts) => ({
    hosts: hosts.map((host) => host.host),
    tasks: tasksOf(hosts[0]),
  }));
  const prefix = plan.operations ? "Resulting changes on " : "";
  return groups
    .filter((group) => group.tasks.length > 0)
    .sort((a, b) => fails(b) - fails(a) || b.hosts.length - a.hosts.length)
    .map(({ hosts, tasks }) => ({ title: prefix + hostNames(hosts), tasks }));
}

/** workflowGroupsOf returns the steps of a workflow by stage. Hosts with equal steps share a group. */
function workflowGroupsOf(plan) {
  const task = ({ title, command, script, reason, error }) => ({
    description: command ? `${title}: ${command}` : title,
    note: script ? `Script: ${script}` : reason,
    error,
  });
  const tasksOf = ({ webhook, operations }) =>
    webhook ? [{ description: `Call webhook ${webhook}` }] : (operations ?? []).map(task);
  const equal = Map.groupBy(plan.operations ?? [], (entry) => JSON.stringify([entry.step, tasksOf(entry)]));
  return [...equal.values()].map((entries) => {
    const stage = entries[0].step && `Stage ${entries[0].step.replace("/", ", ")}`;
    const hosts = hostNames(entries.flatMap((entry) => entry.host ?? []));
    return { title: [stage, hosts].filter(Boolean).join(": "), tasks: tasksOf(entries[0]) };
  });
}

/**
 * affectedHosts returns the number of hosts on which a plan acts. An action may change hosts without steps, as a move
 * does.
 */
export function affectedHosts(plan) {
  const spared = [plan.skipped, plan.missed, plan.refused]
    .flatMap((groups) => groups ?? [])
    .flatMap((group) => group.hosts);
  return plan.selected ? plan.selected.length - spared.length : (plan.count ?? 0);
}

/** objectsText says what is stored: "1 setting updated". */
function objectsText(objects) {
  const nouns = {
    applicationkey: "API key",
    drift: "drifted resource",
    context: "installation",
    enrolltoken: "enrollment token",
    git: "Git source",
    hostgroup: "host group",
    machinework: "machine operation",
    rpmmodule: "RPM module",
  };
  const texts = objects
    .filter(({ kind }) => !/^((platform|distribution)context|machinework)/.test(kind))
    .map(({ kind, count: n }) => {
      const [type, verb] = kind.split(".");
      return `${count(n, nouns[type] ?? type)} will be ${verb}.`;
    });
  return texts.join(" ");
}

/** warningsOf returns the warnings about a host of a plan and about its changes. */
function warningsOf({ host, warning, changes }) {
  const texts = [warning, ...(changes ?? []).flatMap((change) => change.warnings)];
  return texts.filter(Boolean).map((text) => ({ host, warning: text }));
}

/** Plan shows what a request would do: hosts, steps and diffs. */
export function Plan({ plan }) {
  const [shown, setShown] = useState(5);
  if (!plan?.dryRun) return null;
  if (plan.untried)
    return html`
      <div class="plan"><p class="muted">This request takes effect immediately. The server cannot preview it.</p></div>
    `;
  const hosts = affectedHosts(plan) - (plan.observed ?? 0);
  const effect = plan.effect ?? "will change";
  const groups = [...workflowGroupsOf(plan), ...groupsOf(plan)];
  const risks = new Set(plan.hosts?.flatMap((host) => host.changes ?? []).flatMap((change) => change.risk ?? []));
  const warnings = Map.groupBy(plan.hosts?.flatMap(warningsOf) ?? [], (host) => host.warning);
  const foreign = new Set(
    groups.flatMap((group) => group.tasks).flatMap((task) => (task.foreign ? task.resource : [])),
  );
  const exception = (kind, word) => (group) =>
    html`<p class=${kind}>${word} ${hostNames(group.hosts)}: ${group.reason}</p>`;
  return html`
    <div class="plan">
      <p role="status"><strong>Plan: ${hosts ? `${count(hosts, "host")} ${effect}` : `no host ${effect}`}</strong></p>
      ${Object.entries(plan.uninstalls ?? {}).map(
        ([name, hosts]) => html`<p class="differs">This uninstalls ${name} from ${hostNames(hosts)}.</p>`,
      )}
      ${plan.deletedSecrets?.map((path) => html`<p class="differs anywhere">This deletes the secret ${path}.</p>`)}
      ${
        plan.observed > 0 &&
        html`
          <p class="muted">${count(plan.observed, "observed host")} will only be compared with the desired state.</p>
        `
      }
      ${
        foreign.size > 0 &&
        html`<p class="differs anywhere">This overwrites what Muster did not create: ${[...foreign].join(", ")}</p>`
      }
      ${plan.siteWarnings?.map((warning) => html`<p class="differs">${sentence(warning)}.</p>`)}
      ${plan.hiddenAdditions?.map((warning) => html`<p class="differs">${sentence(warning)}.</p>`)}
      ${plan.returning?.map((warning) => html`<p class="differs">${sentence(warning)}.</p>`)}
      ${plan.repairs
        ?.slice(0, listedRepairs)
        .map(({ host, kind, reason }) => html`<p class="differs">${sentence(kind)} on ${host}: ${reason}</p>`)}
      ${plan.repairs?.length > listedRepairs && html`<p>And ${number(plan.repairs.length - listedRepairs)} more.</p>`}
      ${plan.overwrites?.map(
        ({ host, resource, waiver }) => html`
          <p class="differs anywhere">
            Overwrites the waived edit of ${resource} on ${host}, and ends the waiver by ${waiver.by}: ${waiver.reason}
          </p>
        `,
      )}
      ${plan.leftAlone?.map(exception("muted", "Leaves alone"))}
      ${plan.gates?.map((reason) => html`<p class="differs">This will wait: ${reason}</p>`)}
      ${plan.machines?.map(({ host, effect }) => html`<p class="differs">${host}: ${effect}.</p>`)}
      ${plan.newSecrets?.map(
        ({ name, hosts }) =>
          html`
            <p class="differs">
              New secrets: ${hostNames(hosts)} ${hosts.length === 1 ? "receives" : "receive"} ${name}
            </p>
          `,
      )}
      ${groups.length === 0 && html`<p class="muted">${objectsText(plan.objects ?? [])}</p>`}
      ${plan.offboarding?.map((report) => html`<${Screen} file="offboarding" props=${{ report }} />`)}
      ${plan.refused?.map(exception("removed", "Would fail on"))} ${plan.missed?.map(exception("removed", "Skips"))}
      ${plan.skipped?.map(exception("muted", "Skips"))}
      ${plan.warnings?.map((warning) => html`<p class="differs">Selector: ${warning}</p>`)}
      ${[...risks].map((risk) => html`<p class="remark differs">${risk}</p>`)}
      ${[...warnings].map(([reason, same]) =>
        exception("differs", "On")({ reason, hosts: same.map((host) => host.host) }),
      )}
      ${groups.slice(0, shown).map((group, i) => html`<${Group} key=${group.title} ...${group} first=${i === 0} />`)}
      ${
        groups.length > shown &&
        html`<p><button type="button" class="link" onClick=${() => setShown(Infinity)}>Show more hosts</button></p>`
      }
      ${
        plan.leftOut > 0 &&
        html`
          <p class="muted">
            The steps of ${count(
              plan.leftOut,
              "more host",
            )} are not shown. Asked ${plan.asked ?? 0} of ${count(plan.count, "host")} what is on their machines.
          </p>
        `
      }
      ${
        !plan.id &&
        html`<p class="differs">This plan is too large to lock in, so hosts may also receive later edits.</p>`
      }
      ${
        plan.noAccessToAllResources &&
        html`<p class="differs">Hosts that you don't have permission to see will change, too.</p>`
      }
      ${
        plan.selected?.length > 1 &&
        html`
          <details>
            <summary>All ${count(plan.selected.length, "selected host")}</summary>
            <p>${hostNames(plan.selected, 10_000)}</p>
          </details>
        `
      }
    </div>
  `;
}
