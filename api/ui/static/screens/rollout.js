import { html, useState } from "../vendor/preact.js";
import { hostPath, orgPath, withQuery } from "../api.js";
import { changeKind, failureText, finished, hostsURL, inWords, onChanges, shownState, useOutcome } from "../fleet.js";
import { useData } from "../live.js";
import { hostURL, navigate, orgURL, param, setParams, urlWith } from "../router.js";
import { may } from "../session.js";
import { clock, command, count, number, sentence } from "../text.js";
import { ErrorMessage } from "../parts/error.js";
import { HostGrid, worstFirst } from "../parts/host-grid.js";
import { useProgressAnnouncement } from "../parts/notification.js";
import { HostOutput, Output, useOutput } from "../parts/output.js";
import { Card, Page } from "../parts/page.js";
import { RevisionLinks } from "../parts/revisions.js";
import { StatusTag } from "../parts/status.js";
import { Steps, took } from "../parts/steps.js";
import { Table } from "../parts/table.js";
import { Time } from "../parts/time.js";
import { confirmWrite } from "../parts/write.js";

const hostKey = (row) => `${row.environment}/${row.host}`;

/** describeActions returns the button and the explanation of each action on a rollout. */
function describeActions({ counts, revisions }) {
  const kept = revisions ? " Hosts that already have the change keep it until you revert it." : "";
  return {
    retry: {
      verb: `Retry ${count(counts.failed, "failed host")}`,
      text: "Runs the steps that failed or were skipped. No other host is affected.",
    },
    pause: { verb: "Pause", text: "No more hosts start until you resume. Running hosts finish." },
    resume: { verb: "Resume", text: `Continues with ${count(counts.pending, "pending host")}.` },
    revert: {
      verb: "Revert",
      text: "Restores the configuration from before this rollout, and applies it to the hosts that it reached.",
    },
    cancel: {
      verb: "Cancel remaining hosts",
      text: `${count(counts.pending, "pending host")} will not be changed. Running steps finish first.${kept}`,
      danger: true,
    },
    kill: {
      verb: "Kill commands",
      text: "Kills the running commands with their child processes. No more hosts start.",
      danger: true,
    },
  };
}

/**
 * laterSteps returns the plan of a retry or a resume. Only the dry run that resumes a bound action has hosts of its
 * own.
 */
function laterSteps(rollout, action, rows) {
  const state = { retry: "failed", resume: "pending" }[action];
  const step = (row) => ({ description: row.step ? `From step ${row.step}` : rollout.description });
  const hosts = rows
    .filter((row) => row.state === state)
    .map((row) => ({ host: row.host, changes: [{ tasks: [step(row)] }] }));
  return state && { count: hosts.length, hosts };
}

function confirmAction(org, rollout, action, rows, host = "") {
  const description = describeActions(rollout)[action];
  const verb = host ? `Retry ${host.split("/")[1]}` : description.verb;
  const kill = action === "kill" || undefined;
  if (kill) action = "cancel";
  confirmWrite({
    ...description,
    verb,
    title: `${verb}: ${inWords(rollout.description)}`,
    request: { method: "PUT", path: orgPath(org, "rollouts", rollout.id, `_${action}`), query: { host, kill } },
    command:
      action === "revert"
        ? command("revert", rollout.id, { org })
        : command("rollout", action, rollout.id, { host, kill, org }),
    known: laterSteps(rollout, action, rows),
    noWaves: action !== "revert",
    onDone: ({ data }) => data.id && data.id !== rollout.id && navigate(orgURL(org, "rollouts", data.id)),
  });
}

function Origin({ org, rollout }) {
  const { environment, query, revisions, waves } = rollout;
  const release = rollout.released ? ", released" : !rollout.ended && ", not released";
  const other = (id, text) => id && html`<a class="link" href=${orgURL(org, "rollouts", id)}>${text}</a>`;
  const audit = withQuery(orgURL(org, "audit"), { q: rollout.request });
  return html`
    <div class="meta">
      <span>rollout <b class="mono">${rollout.id}</b></span>
      ${
        revisions &&
        html`
          <span>
            ${revisions.length > 1 ? "revisions" : "revision"} <${RevisionLinks} org=${org} numbers=${revisions} />
            ${release}
          </span>
        `
      }
      ${environment && html`<span>in <b>${environment}</b></span>`}
      ${query?.length < 80 && html`<span>on <a href=${hostsURL(org, query)}><b>${query}</b></a></span>`}
      ${rollout.actor && html`<span>by <b>${rollout.actor}</b></span>`}
      <span>started <b>${clock(rollout.created)}</b>, <${Time} value=${rollout.created} /></span>
      ${rollout.ended && html`<span>took <b>${took({ started: rollout.created, ended: rollout.ended })}</b></span>`}
      ${waves?.canary && html`<span>canary <b>${waves.canary}</b></span>`}
      ${waves?.batch && waves.batch !== "all" && html`<span>batches of <b>${waves.batch}</b></span>`}
      ${waves?.maxFailures > 0 && html`<span>stops after <b>${count(waves.maxFailures, "failure")}</b></span>`}
      ${waves?.check && html`<span>checked by <b class="mono">${waves.check}</b></span>`}
      ${waves?.soak && html`<span>soaks for <b>${waves.soak}</b></span>`}
      ${
        rollout.workflow &&
        html`<a class="link" href=${orgURL(org, "workflows", rollout.workflow, rollout.id)}>View each step</a>`
      }
      ${other(rollout.reverts, "View reverted rollout")}${other(rollout.replacedBy, "View later rollout")}
      ${rollout.request && may("view", org) && html`<a class="link" href=${audit}>View audit entry</a>`}
    </div>
  `;
}

function Progress({ rollout, hosts }) {
  const states = ["succeeded", "failed", "running", "pending", "canceled", "skipped"].filter(
    (state) => rollout.counts[state],
  );
  const text = (state) => `${number(rollout.counts[state])} ${state}`;
  return html`
    <section class="card progress" aria-label="Progress">
      <div class="keys">
        <strong class="big">${number(finished(rollout))} of ${number(rollout.hosts)}</strong>
        ${states.map(
          (state) =>
            html`<a key=${state} class="status ${changeKind(state)}" href=${urlWith({ state })}>${text(state)}</a>`,
        )}
        ${rollout.planning && html`<span class="muted">More hosts are being added</span>`}
      </div>
      <${HostGrid}
        hosts=${hosts}
        label="${count(rollout.hosts, "host")}: ${states.map(text).join(", ")}"
        onChoose=${(row) => setParams({ host: hostKey(row) })}
      />
    </section>
  `;
}

const rebootWords = {
  done: "rebooted",
  "not needed": "no reboot needed",
  pending: "needs a reboot",
  failed: "the reboot failed",
};

/** outcome says what a patch, a reboot and a check did on a host. */
const outcome = ({ packages, reboot, check, openUpdates, servicesUnchecked }) =>
  [
    packages?.length > 0 && count(packages.length, "package"),
    rebootWords[reboot],
    check && (check === "soaking" ? check : `check ${check}`),
    openUpdates && `not installed: ${openUpdates.join(", ")}`,
    servicesUnchecked && "services not checked (no systemd)",
  ]
    .filter(Boolean)
    .join(", ");

const afterText = ({ successor, after, note }) => [successor, after, note && `(${note})`].filter(Boolean).join(" ");

const packageColumns = [
  { title: "Package", class: "anywhere", value: (row) => row.name },
  { title: "Before", class: "mono muted anywhere", value: (row) => row.before },
  { title: "After", class: "mono anywhere", value: afterText },
];

/** HostTable lists the first hosts of a group. With retry, each has a button that calls it. */
function HostTable({ title, rows, current, retry }) {
  const [limit, setLimit] = useState(param("state") ? 100 : 6);
  const button = (row) =>
    retry && html`<button class="link" aria-label="Retry ${row.host}" onClick=${() => retry(row)}>Retry</button>`;
  const step = (row) =>
    row.state === "running"
      ? html`<span class="status running">${row.step ?? sentence(row.reason ?? outcome(row))}</span>`
      : row.retryAt
        ? html`Next automatic retry: <${Time} value=${row.retryAt} />`
        : sentence(row.reason ?? (outcome(row) || row.step));
  const columns = [
    { title, class: "truncate", width: 200, value: (row) => row.host, href: (row) => urlWith({ host: hostKey(row) }) },
    { title: "Step", class: "muted truncate optional", cell: step },
    { title: "Duration", class: "num muted optional", width: 76, value: took },
    { title: "", class: "num", width: 64, cell: button },
  ];
  return html`
    <${Table} label=${title} rows=${rows.slice(0, limit)} columns=${columns} isCurrent=${(row) => row === current} />
    ${
      rows.length > limit &&
      html`
        <button class="more" onClick=${() => setLimit(limit + 200)}>
          Show ${count(Math.min(rows.length - limit, 200), "more host")}
        </button>
      `
    }
  `;
}

/** Failures groups failed hosts by their resource and error, the most frequent first. */
function Failures({ rows, ...table }) {
  const [limit, setLimit] = useState(10);
  const groups = [...Map.groupBy(rows, (row) => `${row.failure?.summary}\n${row.error}`)].sort(
    ([, a], [, b]) => b.length - a.length,
  );
  const group = ([key, same]) => html`
    <div key=${key}>
      <p class="err">
        ${same[0].failure && `${failureText(same[0].failure)}:\n`}
        ${same[0].failure?.error ?? same[0].error}
      </p>
      <${HostTable} title="${count(same.length, "host")} with this error" rows=${same} ...${table} />
    </div>
  `;
  return html`
    ${groups.slice(0, limit).map(group)}
    ${
      groups.length > limit &&
      html`<button class="more" onClick=${() => setLimit(limit + 50)}>Show more errors</button>`
    }
  `;
}

function Hosts({ org, rollout, hosts, groups }) {
  const byState = Object.groupBy(hosts, (row) => row.state);
  const filter = param("state");
  const states = worstFirst.filter((state) => byState[state] || state === filter);
  const shown = states.filter((state) => byState[state] && (!filter || state === filter));
  const current = hosts.find((row) => hostKey(row) === param("host")) ?? byState[shown[0]]?.[0];
  const retry =
    rollout.actions?.includes("retry") && ((row) => confirmAction(org, rollout, "retry", [row], hostKey(row)));
  const tag = (state) => html`
    <a
      key=${state}
      class="tag ${state === filter ? "on" : state === "failed" ? "error" : ""}"
      aria-current=${state === filter || undefined}
      href=${urlWith({ state: state === filter ? "" : state })}
    >
      ${sentence(state)} ${number(byState[state]?.length)}
    </a>
  `;
  const group = (state) => {
    const rows = byState[state];
    if (state === "failed")
      return html`<${Failures} key=${state + filter} rows=${rows} current=${current} retry=${retry} />`;
    return html`
      <div key=${state + filter}>
        <${HostTable} title="${count(rows.length, "host")} ${state}" rows=${rows} current=${current} />
      </div>
    `;
  };
  return html`
    <div class="cols aside with-steps">
      <${Card} class="host-groups" title="Hosts" actions=${states.map(tag)}>
        ${shown.map(group)}
        ${
          filter &&
          shown.length === 0 &&
          html`<p class="padded muted">No matches. <a class="link" href=${urlWith({ state: "" })}>Clear</a></p>`
        }
      <//>
      ${
        current &&
        html`
          <${HostSteps}
            org=${org}
            row=${current}
            groups=${groups.filter((group) => group.hosts.includes(hostKey(current)))}
          />
        `
      }
    </div>
  `;
}

function HostSteps({ org, row, groups }) {
  const { environment, host } = row;
  const paths = (row.changes ?? []).map((n) => hostPath(org, environment, host, "changes", n));
  return html`
    <${Card}
      class="sticky"
      title=${host}
      note=${outcome(row)}
      actions=${html`<a class="link" href=${hostURL(org, environment, host)}>Open host</a>`}
    >
      ${paths.map((path) => html`<${Steps} key=${path} path=${path} />`)}
      ${
        row.packages?.length > 0 &&
        html`
          <div class="result"><${Table} label="Updated packages" rows=${row.packages} columns=${packageColumns} /></div>
        `
      }
      <${HostOutput} groups=${groups} host=${hostKey(row)} />
      ${
        paths.length + groups.length === 0 &&
        html`<p class="padded muted">${sentence(row.error ?? row.reason ?? "no step runs on the machine")}</p>`
      }
    <//>
  `;
}

/** Reasons lists the first causes that keep hosts from having the change. */
function Reasons({ reasons }) {
  const shown = reasons.filter(({ state }) => state !== "running").slice(0, 3);
  return shown.map(
    ({ state, message }) => html`
      <p key=${message} class="notice anywhere ${state === "failed" ? "error" : "drift"}">
        <b>${sentence(state)}:</b> ${message}
      </p>
    `,
  );
}

/** Rollout follows one rollout on all of its hosts. */
export default function Rollout({ org, rollout: id }) {
  const { data: rollout, error } = useData(orgPath(org, "rollouts", id), onChanges);
  const hosts = useData(orgPath(org, "rollouts", id, "hosts", ""), onChanges).data?.items ?? [];
  const result = useOutcome(org, rollout?.id);
  const state = shownState(rollout, result);
  useProgressAnnouncement(rollout);
  const output = useOutput(org, rollout, hosts);
  const kills =
    output.command &&
    rollout.counts.running > 0 &&
    hosts.every((row) => may("operate", org, row.environment, row.host));
  const offers = (action) => (action === "kill" ? kills : rollout.actions?.includes(action));
  const offered = rollout ? Object.entries(describeActions(rollout)).filter(([action]) => offers(action)) : [];
  const button = ([action, { verb, danger = false }]) => html`
    <button
      key=${action}
      class="btn ${danger ? "danger" : ""}"
      onClick=${() => confirmAction(org, rollout, action, hosts)}
    >
      ${verb}
    </button>
  `;
  const note = rollout && html`<${StatusTag} kind=${changeKind(state)}>${sentence(state)}<//>`;
  return html`
    <${Page}
      title=${inWords(rollout?.description) || "Rollout"}
      note=${note}
      command=${command("rollout", "show", id, { org })}
    >
      ${offered.map(button)}
    <//>
    ${rollout && html`<${Origin} org=${org} rollout=${rollout} />`}
    <${ErrorMessage} error=${error} />
    ${
      rollout?.reason &&
      rollout.state !== "running" &&
      html`<p class="notice drift" role="status">${sentence(rollout.reason)}</p>`
    }
    <${Reasons} reasons=${result?.reasons ?? []} />
    ${
      rollout &&
      html`
        <div class="stack">
          <${Progress} rollout=${rollout} hosts=${hosts} />
          <${Output} org=${org} rollout=${rollout} output=${output} />
          <${Hosts} org=${org} rollout=${rollout} hosts=${hosts} groups=${output.groups} />
        </div>
      `
    }
  `;
}
