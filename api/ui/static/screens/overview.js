import { html } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import {
  failureText,
  finished,
  fleetPath,
  hostStates,
  hostsURL,
  inWords,
  onHosts,
  useFleet,
  useOpenRollouts,
  useWaitingApprovals,
} from "../fleet.js";
import { useData } from "../live.js";
import { preferences } from "../preferences.js";
import { hostURL, orgURL } from "../router.js";
import { may } from "../session.js";
import { command, count, number, sentence } from "../text.js";
import { Activity } from "../parts/activity.js";
import { ErrorMessage } from "../parts/error.js";
import { Card, usePage } from "../parts/page.js";
import { parseResource } from "../parts/resource.js";
import { useTracks, waitingCount } from "../parts/revisions.js";
import { Screen } from "../parts/screen.js";
import { HostStatus, ProgressBar, Status } from "../parts/status.js";
import { Table } from "../parts/table.js";
import { Time } from "../parts/time.js";
import { TrendChart } from "../parts/trend-chart.js";
import { UpdateCounts } from "../parts/updates.js";

const maxCauses = 8;
const maxApprovals = 3;
const sitePolling = { on: [], every: 30000 }; // the result of an apply causes no event
const exceptions = ["drifted", "failed", "updating", "offline", "not-applied", "no-agent", "not-provisioned"];

const link = (href, text) => html`<a class="link" href=${href}>${text}</a>`;

function headline(total, inSync = 0) {
  if (total === undefined) return "Overview";
  if (total === 0) return "No hosts yet";
  if (total === 1) return inSync ? "Your host is in sync" : "Your host is not in sync";
  return inSync === total
    ? `All ${number(total)} hosts are in sync`
    : `${number(inSync)} of ${number(total)} hosts are in sync`;
}

function Summary({ org, fleet: { total, states } }) {
  const heading = usePage({ title: "Overview", command: command("status", { by: "environment", org }) });
  const history = useData(orgPath(org, "hosts", "_history") + "?since=24h", { on: ["drift"] }).data?.items ?? [];
  const points = history.map((sample) => ({ time: sample.time, value: sample.states.drifted ?? 0 }));
  // Like the chart and the environments, the summary counts each host once, by its status. A host that has failed or is
  // being updated may have drift as well, which the sidebar includes.
  const withDrift = useData(orgPath(org, "drift", "") + "?limit=1", onHosts).data?.hosts ?? 0;
  const others = withDrift - (states.drifted ?? 0);
  const key = (state) => html`
    <a key=${state} class="status ${hostStates[state].kind}" href=${hostsURL(org, `state:${state}`)}>
      <strong>${number(states[state])}</strong> ${hostStates[state].word.toLowerCase()}
    </a>
  `;
  const alsoDrifted = html`
    <a class="small muted" href=${hostsURL(org, "drift:* -state:drifted")}>
      Drift also on ${count(others, "host")} with another status
    </a>
  `;
  const present = exceptions.filter((state) => states[state]);
  return html`
    <section class="card summary" aria-label="Fleet">
      <div>
        <h1 class="big" tabindex="-1" ref=${heading}>${headline(total, states["in-sync"])}</h1>
        <div class="keys">${(present.length || !total ? present : ["in-sync"]).map(key)}</div>
        ${total > 0 && others > 0 && alsoDrifted}
      </div>
      <${TrendChart} points=${points} current=${states.drifted ?? 0} />
    </section>
  `;
}

/**
 * useCauses returns why hosts need attention: each drifted resource once, and each other reason once. Failures come
 * first.
 */
function useCauses(org) {
  const others = "state:failed,offline,not-applied";
  const drift = useData(withQuery(orgPath(org, "drift", ""), { limit: maxCauses }), onHosts).data;
  const rest = useData(fleetPath(org, { q: others, group: "reason", limit: 1 }), onHosts).data;
  // state:updating also matches hosts that have an open change, but are counted under another status.
  const waiting = useData(
    fleetPath(org, { q: `state:updating agent:offline -${others} -state:drifted`, group: "agent", limit: 1 }),
    onHosts,
  ).data;
  if (!drift || !rest) return {};
  const stuck = waiting?.groups?.map((group) => ({ ...group, value: "a change waits for an offline agent" })) ?? [];
  const drifted = drift.items.map((item) => ({
    ...item,
    status: "drifted",
    cause:
      item.type === "files"
        ? `${item.path ?? item.name} differs from its template`
        : sentence(item.differences[0].message),
    origin: `${parseResource(item.id).noun} in ${item.application}`,
    firstHost: item.differences[0].hosts[0].name,
    review: withQuery(orgURL(org, "drift"), { open: item.id }),
  }));
  const reasons = [...(rest.groups ?? []), ...stuck].map((group) => {
    const status = Object.keys(hostStates).find((state) => group.states[state]);
    const q = `state:${Object.keys(group.states)} ${group.q}`;
    const review =
      group.count === 1
        ? hostURL(org, group.environments[0], group.hosts[0], status === "failed" && "changes")
        : hostsURL(org, q);
    const cause = group.failure ? failureText(group.failure) : sentence(group.value);
    return {
      ...group,
      id: group.value,
      status,
      q,
      review,
      cause,
      error: group.failure?.error,
      hosts: group.count,
      firstHost: group.hosts[0],
    };
  });
  const rank = (cause) => Object.keys(hostStates).indexOf(cause.status);
  return {
    causes: [...reasons, ...drifted].sort((a, b) => rank(a) - rank(b) || b.hosts - a.hosts),
    total: reasons.length + drift.total,
    waiting: waiting?.total,
  };
}

/** approvalRow describes a request that waits for approval like a cause. */
const approvalRow = (org, request) => ({
  id: `approval ${request.id}`,
  cause: inWords(request.description),
  origin: `by ${request.actor}`,
  hosts: request.hosts,
  environments: request.environments ?? [],
  since: request.created,
  review: orgURL(org, "approvals", request.id),
});

/** SiteProblems lists the sites whose latest apply was refused, has failed or is blocked. */
function SiteProblems({ problems }) {
  if (problems.length === 0) return null;
  const entry = ({ site, state, reason, commit, part, actor, since }) => html`
    <div key=${site} class="padded">
      <div class="row">
        <${Status} kind=${state === "blocked" ? "drift" : hostStates.failed.kind}>${sentence(state)}<//>
        <b>${site}</b>
        <span class="muted truncate grow">
          ${[`by ${actor}`, commit && `commit ${commit.slice(0, 7)}`, part && `with ${part}`].filter(Boolean).join(", ")}
        </span>
        <span class="muted"><${Time} value=${since} form="age" /></span>
      </div>
      ${reason && html`<p class="muted">${reason}</p>`}
    </div>
  `;
  return html`<${Card} title="Sites that are not applied">${problems.map(entry)}<//>`;
}

function Attention({ org, states, hasSiteProblems }) {
  const { causes = [], total, waiting = 0 } = useCauses(org);
  const approvals = useWaitingApprovals(org);
  const rows = [
    ...approvals.slice(0, maxApprovals).map((request) => approvalRow(org, request)),
    ...causes.slice(0, maxCauses),
  ];
  const idle = hasSiteProblems ? "Nothing else needs attention." : "Nothing needs attention.";
  const needy = ["failed", "drifted", "offline", "not-applied"];
  const hosts = needy.reduce((sum, state) => sum + (states[state] ?? 0), waiting);
  const note = [
    approvals.length > 0 && count(approvals.length, "approval"),
    total > 0 && `${count(total, "cause")} on ${count(hosts, "host")}`,
  ];
  const status = (row) => (row.status ? HostStatus(row) : html`<${Status} kind="drift">Approval<//>`);
  const hostsLink = (row) => {
    if (!row.q) return count(row.hosts, "host");
    return html`<a href=${hostsURL(org, row.q)}>${row.hosts === 1 ? row.firstHost : count(row.hosts, "host")}</a>`;
  };
  const cause = (row) => html`
    <a class="name" href=${row.review} title=${row.cause}>${row.cause}</a> <span class="muted">${row.origin}</span>
    ${row.error && html`<p class="mono muted" title=${row.error}>${row.error}</p>`}
  `;
  const columns = [
    { title: "Status", width: 100, cell: status },
    { title: "Cause", class: "cause truncate", cell: cause },
    { title: "Hosts", class: "truncate optional", width: 104, cell: hostsLink },
    {
      title: "Environment",
      class: "muted truncate optional",
      width: 104,
      value: (row) => (row.environments[1] ? "Multiple" : row.environments),
    },
    {
      title: "Age",
      class: "num muted optional",
      width: 60,
      cell: (row) => html`<${Time} value=${row.since} form="age" />`,
    },
    { title: "", class: "num optional", width: 76, cell: (row) => link(row.review, "Review") },
  ];
  return html`
    <${Card}
      title="Needs attention"
      note=${note.filter(Boolean).join(", ")}
      actions=${link(orgURL(org, "drift"), "All drift")}
    >
      ${rows.length > 0 && html`<${Table} label="Causes" rows=${rows} columns=${columns} />`}
      ${
        approvals.length > maxApprovals &&
        html`<a class="more" href=${orgURL(org, "approvals")}>View all ${count(approvals.length, "approval")}</a>`
      }
      ${
        total > maxCauses &&
        html`
          <a class="more" href=${hostsURL(org, `state:${needy} or agent:offline`)}>View all ${count(hosts, "host")}</a>
        `
      }
      ${total === 0 && rows.length === 0 && html`<p class="padded muted">${idle}</p>`}
    <//>
  `;
}

function Share({ count: total, states }) {
  const part = (state) =>
    states[state] > 0 && html`<i class=${hostStates[state].kind} style=${{ flexGrow: states[state] }}></i>`;
  const percent = Math.floor((1000 * (states["in-sync"] ?? 0)) / total) / 10;
  return html`
    <div class="row">
      <div class="share grow" aria-hidden="true">${["in-sync", ...exceptions].map(part)}</div>
      <span class="num muted percent">${percent.toFixed(1)}%</span>
    </div>
  `;
}

function Environments({ org, environments }) {
  const hosts = (q, n) => (n ? html`<a href=${hostsURL(org, q)}>${number(n)}</a>` : html`<span class="muted">0</span>`);
  const stateColumn = (state) => ({
    title: hostStates[state].word,
    class: "num optional",
    width: 72,
    cell: (row) => hosts(`${row.q} state:${state}`, row.states[state]),
  });
  const columns = [
    { title: "Name", class: "truncate", width: 132, value: (row) => row.value, href: (row) => hostsURL(org, row.q) },
    { title: "Hosts", class: "num", width: 64, cell: (row) => hosts(row.q, row.count) },
    { title: "In sync", cell: Share },
    ...exceptions.slice(0, 4).map(stateColumn),
  ];
  return html`
    <${Card} title="Environments">
      <${Table} label="Environments" rows=${environments} columns=${columns} rowKey=${(row) => row.value} />
    <//>
  `;
}

function OpenRollouts({ org }) {
  // An offline host is counted once as offline, however many rollouts it lacks.
  const open = useOpenRollouts(org).data?.items;
  const rollouts = open?.filter((rollout) => !rollout.catchingUp || rollout.counts.failed > 0);
  const idle = open?.length ? `Only offline hosts remain in ${count(open.length, "rollout")}.` : "No rollout is open.";
  const halt = ({ state, reason }) => sentence(state) + (reason ? `: ${reason}` : "");
  const entry = (rollout) => html`
    <a key=${rollout.id} class="rollout" href=${orgURL(org, "rollouts", rollout.id)}>
      <div class="row">
        <b class="truncate grow">${inWords(rollout.description)}</b>
        <span class="num muted">${number(finished(rollout))} of ${number(rollout.hosts)}</span>
      </div>
      <${ProgressBar} rollout=${rollout} />
      ${rollout.state !== "running" && html`<div class="small differs">${halt(rollout)}</div>`}
      <div class="row small muted">
        <span class="truncate grow">
          ${[rollout.environment, rollout.actor && `started by ${rollout.actor}`].filter(Boolean).join(", ")}
        </span>
        ${rollout.counts.failed > 0 && html`<span class="removed">${number(rollout.counts.failed)} failed</span>`}
      </div>
    </a>
  `;
  return html`
    <${Card} title="Open rollouts" actions=${link(orgURL(org, "rollouts"), "All rollouts")}>
      ${rollouts?.slice(0, 5).map(entry)}
      ${rollouts?.length === 0 && html`<p class="padded muted">${idle}</p>`}
    <//>
  `;
}

function WaitingRevisions({ org }) {
  const tracks = useTracks(org).data?.items.filter(waitingCount) ?? [];
  if (tracks.length === 0) return null;
  const line = (track) =>
    html`<p key=${track.environment}>${count(waitingCount(track), "revision")} for <b>${track.environment}</b></p>`;
  return html`
    <${Card} title="Waiting for promotion" actions=${link(orgURL(org, "promotion"), "Review promotion")}>
      <div class="padded">${tracks.map(line)}</div>
    <//>
  `;
}

/**
 * Overview answers: is anything wrong, what is running, and what happened? Without hosts it is the guide, until the
 * user leaves that.
 */
export default function Overview({ org }) {
  const fleet = useFleet(org);
  const problems = useData(may("view", org) && orgPath(org, "site-problems", ""), sitePolling).data?.items ?? [];
  const guided = fleet.total === 0 || (fleet.total === 1 && preferences.value.guide === org);
  if (guided && may("edit", org)) return html`<${Screen} file="guide" props=${{ org }} />`;
  return html`
    <${ErrorMessage} error=${fleet.error} />
    <div class="stack overview">
      <${Summary} org=${org} fleet=${fleet} />
      <div class="cols aside">
        <div class="stack">
          <${SiteProblems} problems=${problems} />
          <${Attention} org=${org} states=${fleet.states} hasSiteProblems=${problems.length > 0} />
          <${Environments} org=${org} environments=${fleet.environments} />
        </div>
        <div class="stack">
          <${OpenRollouts} org=${org} />
          <${WaitingRevisions} org=${org} />
          <${Card} title="Updates" actions=${link(orgURL(org, "inventory", "updates"), "All updates")}>
            <div class="padded"><${UpdateCounts} org=${org} /></div>
          <//>
          ${may("view", org) && html`<${Activity} org=${org} />`}
        </div>
      </div>
    </div>
  `;
}
