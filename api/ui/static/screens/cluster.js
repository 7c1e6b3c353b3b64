import { html } from "../vendor/preact.js";
import { apiPath } from "../api.js";
import { useData } from "../live.js";
import { bytes, clock, command, count, duration, number, sentence } from "../text.js";
import { menuColumn, Option, TableCard, textColumn, Usage } from "../parts/admin.js";
import { deletion, download, openDirectForm, openForm, showOnce } from "../parts/admin-form.js";
import { ErrorMessage } from "../parts/error.js";
import { Card, Facts, Page } from "../parts/page.js";
import { Screen } from "../parts/screen.js";
import { Status } from "../parts/status.js";
import { Time } from "../parts/time.js";
import { Tokens } from "../parts/tokens.js";
import { confirmWrite } from "../parts/write.js";

const refreshMs = 3000; // the cluster has no events

function actionsOf(cluster, { name, voter, healthy }) {
  const transfer = () =>
    confirmWrite({
      title: `Make ${name} the leader`,
      text: `${cluster.leader} hands over to ${name}. Requests wait for a moment, and running rollouts continue.`,
      verb: "Transfer leadership",
      request: { method: "POST", path: "/cluster/leader", body: { to: name } },
      command: command("cluster", "transfer-leadership", name),
    });
  const voters = cluster.voters - Number(voter);
  const remove = deletion({
    verb: "Remove",
    what: `node ${name}`,
    text: `The cluster will have ${count(voters, "voter")}, of which ${Math.floor((voters - 1) / 2)} may fail.`,
    path: apiPath("cluster", "members", name),
    command: command("cluster", "remove", name),
  });
  return [
    voter && healthy && name !== cluster.leader && { label: "Transfer leadership", run: transfer },
    voters > 0 && remove,
  ];
}

/** firstExpiry shows the certificate of a node that ends first. */
function firstExpiry({ certificateExpires: node, apiCertificateExpires: api }) {
  const isAPI = api && (!node || api <= node);
  return (
    (api || node) &&
    html`<${Time} value=${isAPI ? api : node} /> <span class="muted">${isAPI ? "API" : "between nodes"}</span>`
  );
}

function Nodes({ cluster }) {
  const state = (node) => html`
    <${Status} kind=${node.healthy ? "ok" : "error"}>${sentence(node.state)}<//> ${
      !node.voter && html`<span class="tag">No vote</span>`
    }
    ${node.problem && html`<p class="muted small">${sentence(node.problem)}</p>`}
  `;
  const disk = ({ diskTotal, diskFree = 0 }) =>
    diskTotal && html`<${Usage} used=${diskTotal - diskFree} limit=${diskTotal} format=${bytes} />`;
  const columns = [
    textColumn("Node", "name", { class: "name" }),
    { title: "State", cell: state },
    textColumn("Address", "address", { class: "mono nowrap" }),
    textColumn("Version", "version"),
    { title: "Entries behind", value: (node) => number(node.lag), class: "num" },
    { title: "Disk", cell: disk },
    { title: "Certificate expires", cell: firstExpiry, class: "nowrap" },
    textColumn("Bus", "bus", { class: "muted" }),
    menuColumn((node) => actionsOf(cluster, node)),
  ];
  return html`
    <${TableCard}
      title="Nodes"
      rows=${cluster.members ?? []}
      columns=${columns}
      empty="This node has not joined a cluster yet."
    />
  `;
}

function JoinTokens({ cluster }) {
  const join = cluster.members?.find((node) => node.name === cluster.node)?.address;
  const line = command("server", { join, "token-file": "token" });
  const show = ({ data }) =>
    showOnce("Join token", { "On the new node, save this in the file token": data.token, "Then run": line });
  return html`
    <${Tokens}
      title="Join tokens"
      verb="Add node"
      path="/cluster/tokens"
      expires="1h"
      empty="A new node needs a token to join."
      onCreated=${show}
      create=${(flags) => command("cluster", "token", "create", flags)}
      revoke=${(id) => command("cluster", "token", "revoke", id)}
    />
  `;
}

function saveSnapshot() {
  openDirectForm({
    title: "Save a backup",
    verb: "Save backup",
    children: html`
      <p>The file has the whole state, but not the keys that open it.</p>
      <p class="notice drift">
        After the loss of all nodes, this backup can only be restored with the cluster's keys. Export them on a node, and keep them
        apart from the backups: <code>muster cluster key export muster.keys</code>
      </p>
    `,
    command: command("backup", "save", "muster.backup"),
    submit: () => download({ path: "/cluster/snapshot" }, "muster.backup"),
  });
}

function rotateKey() {
  confirmWrite({
    title: "Rotate the cluster key",
    text: "The keys of all organizations are encrypted with a new key. Export the cluster's keys again afterward, because new backups require it.",
    verb: "Rotate key",
    request: { method: "POST", path: "/cluster/key" },
    command: command("cluster", "key", "rotate"),
  });
}

function rotateCA() {
  confirmWrite({
    title: "Rotate the certificate authorities",
    text: "Nodes and agents get a new CA, and the cluster a new key: export it again. Join tokens are revoked, and open sessions may end.",
    verb: "Rotate CA",
    request: { method: "POST", path: "/cluster/key", query: { ca: true } },
    command: command("cluster", "key", "rotate", { ca: true }),
  });
}

function resetTime() {
  confirmWrite({
    title: "Set the cluster's time back",
    text: "The cluster's time is reset to the nodes' clocks. No data is lost, but open rollouts are paused, as after a restore.",
    verb: "Reset time",
    request: { method: "POST", path: "/cluster/time" },
    command: command("cluster", "reset-time"),
  });
}

function finalizeUpgrade() {
  confirmWrite({
    title: "Finalize the upgrade",
    text: "Each node saves a backup, and the new version's features become available. Afterward, you can't downgrade the nodes.",
    verb: "Finalize upgrade",
    request: { method: "POST", path: "/cluster/schema" },
    command: command("cluster", "finalize"),
  });
}

function Target({ backup: { location, everySeconds, time, bytes: size = 0, error } }) {
  return html`
    ${time ? html`Last backup: <${Time} value=${time} />, ${bytes(size)}.` : "No backup yet."}
    ${` Every ${duration(everySeconds * 1000)} to `}<code>${location}</code>
    <${ErrorMessage} error=${error} />
  `;
}

function AuditExport({ status: { location, time, error } }) {
  return html`
    ${time ? html`Last batch: <${Time} value=${time} />,` : "No batch yet,"} to <code>${location}</code>
    <${ErrorMessage} error=${error} />
  `;
}

function Backup({ cluster: { backups = [], auditExport, key, ca, node } }) {
  const [local, s3] = ["local", "s3"].map((target) => backups.find((backup) => backup.target === target));
  return html`
    <${Card} title="Backup">
      <${Option} title="Local backups on ${node}" action=${{ label: "Save backup", run: saveSnapshot }}>
        ${local ? html`<${Target} backup=${local} />` : "This node saves no scheduled backups."}
      <//>
      <${Option} title="Backups in S3">
        ${
          s3
            ? html`<${Target} backup=${s3} />`
            : html`None. To survive the loss of all disks, set <code>backup-url</code> on all nodes.`
        }
      <//>
      <${Option} title="Audit export">
        ${
          auditExport
            ? html`<${AuditExport} status=${auditExport} />`
            : html`Off. To keep audit records outside the cluster, set <code>audit-url</code> on all nodes.`
        }
      <//>
      <${Option} title="Cluster key" action=${!key.rotating && { label: "Rotate key", run: rotateKey }}>
        <code>${key.id}</code> ${
          key.rotating && html`<span class="tag on">Rotating, ${count(key.behind, "key")} left</span>`
        }
        <p>To restore on new nodes, you also need the exported cluster keys.</p>
      <//>
      <${Option} title="Certificate authority" action=${!ca.phase && { label: "Rotate CA", run: rotateCA }}>
        <code>${ca.nodes.slice(0, 12)}</code>, created <${Time} value=${ca.created} />
        ${ca.phase && html` <span class="tag on">${sentence(ca.phase)}</span>`}
        ${ca.agentsWithOldCA > 0 && html` <span class="tag on">Agents with the old CA: ${ca.agentsWithOldCA}</span>`}
      <//>
    <//>
  `;
}

function saveBundle() {
  openDirectForm({
    title: "Save a debug bundle",
    verb: "Save bundle",
    children: html`
      <p>This takes about 5 seconds. The file has no secrets, but its logs name users, organizations and hosts.</p>
    `,
    command: command("cluster", "debug", "bundle", "muster-bundle.tar.gz"),
    submit: () => download({ path: "/cluster/bundle" }, "muster-bundle.tar.gz"),
  });
}

function changeLogLevel() {
  openForm({
    title: "Change the log level of all nodes",
    verb: "Change level",
    fields: {
      level: { type: "string", title: "Level", enum: ["debug", "info", "warn", "error", "reset"] },
      for: {
        type: "string",
        title: "For",
        description: "Then the configured level returns.",
        when: ({ level }) => level !== "reset",
      },
    },
    initial: { level: "debug", for: "10m" },
    request: (value) => ({
      method: "PUT",
      path: "/cluster/loglevel",
      body: value.level === "reset" ? { level: "reset" } : value,
    }),
    command: ({ level, for: time }) => command("cluster", "log-level", level, { for: level !== "reset" && time }),
  });
}

function Diagnostics() {
  const { data, error } = useData("/cluster/loglevel", { on: [], every: refreshMs });
  const level = ({ node, level, until }) =>
    html`<p>${node}: ${level ?? "no response"}${until && `, until ${clock(until)}`}</p>`;
  return html`
    <${Card} title="Diagnostics">
      <${Option} title="Log level" action=${{ label: "Change level", run: changeLogLevel }}>
        ${data?.items.map(level)}<${ErrorMessage} error=${error} />
      <//>
      <${Option} title="Debug bundle" action=${{ label: "Save bundle", run: saveBundle }}>
        The status, settings, recent logs, metrics and profiles of all nodes that respond.
      <//>
    <//>
  `;
}

function Details({ cluster }) {
  const facts = {
    Leader: cluster.leader || "None",
    "May fail": `${cluster.failureTolerance} of ${count(cluster.voters, "voter")}`,
    Term: cluster.term,
    "Elections in 15 min": cluster.elections,
    Bus: cluster.bus,
    "Answered by": cluster.node,
  };
  return html`
    <${Facts} items=${Object.entries(facts)} />
    ${cluster.warnings?.map((warning) => html`<p class="notice drift">${sentence(warning)}</p>`)}
    ${cluster.timeAheadMs > 0 && html`<p><button class="btn" onClick=${resetTime}>Reset time</button></p>`}
    ${cluster.canFinalize && html`<p><button class="btn" onClick=${finalizeUpgrade}>Finalize upgrade</button></p>`}
    <div class="stack">
      <${Nodes} cluster=${cluster} />
      <${JoinTokens} cluster=${cluster} />
      <${Backup} cluster=${cluster} />
      <${Screen} file="login-policy" props=${{ manages: true }} />
      <${Diagnostics} />
    </div>
  `;
}

/** Cluster shows the nodes of the site. */
export default function Cluster() {
  const { data: cluster, error } = useData("/cluster", { on: [], every: refreshMs });
  const health =
    cluster &&
    html`<${Status} kind=${cluster.healthy ? "ok" : "error"}>${cluster.healthy ? "Healthy" : "Needs attention"}<//>`;
  return html`
    <${Page} title="Cluster" note=${health} command=${command("cluster", "status")} />
    <${ErrorMessage} error=${error} />${cluster && html`<${Details} cluster=${cluster} />`}
  `;
}
