// The page /ui/parts.html, which a server with --ui-dir has: the components in their states, without the API.
import { html, render, useState } from "./vendor/preact.js";
import { hostStates } from "./fleet.js";
import { formOf, MASK, textField } from "./schema.js";
import { Conflict } from "./parts/conflict.js";
import { CommandLine } from "./parts/copy.js";
import { Dialog, Dialogs, openDialog } from "./parts/dialog.js";
import { DiffBox } from "./parts/diff.js";
import { Editor } from "./parts/editor.js";
import { ErrorMessage } from "./parts/error.js";
import { SchemaForm } from "./parts/form.js";
import { HostGrid, worstFirst } from "./parts/host-grid.js";
import { List } from "./parts/list.js";
import { NoMatches, SelectionBar } from "./parts/list-controls.js";
import { Menu } from "./parts/menu.js";
import { Notifications, notify } from "./parts/notification.js";
import { Card, EmptyState, Page, Tabs } from "./parts/page.js";
import { Plan } from "./parts/plan.js";
import { ProgressBar, Status, StatusTag } from "./parts/status.js";
import { Time } from "./parts/time.js";
import { TrendChart } from "./parts/trend-chart.js";

const hoursAgo = (hours) => new Date(Date.now() - hours * 3600_000).toISOString();
const diff = "@@ -8,3 +8,3 @@\n server {\n-  listen 80;\n+  listen 8443;\n }\n";
const states = Object.values(hostStates);
const hosts = Array.from({ length: 120 }, (_, i) => ({ host: `web-${i}`, state: worstFirst[i % 19] ?? "succeeded" }));
const planned = (host, task) => ({ host, changes: [{ tasks: [{ description: "update file site", ...task }] }] });
const plannedHosts = [planned("web-1", { diff }), planned("web-2", { error: "the variable port is missing" })];
const plan = { id: "example", dryRun: true, count: 2, hosts: plannedHosts };
const points = Array.from({ length: 24 }, (_, i) => ({ time: hoursAgo(23 - i), value: (i * i) % 7 }));
const columns = [
  { title: "Host", value: (row) => row.host },
  { title: "State", value: (row) => row.state, facet: true },
];
const menu = [{ label: "Clone" }, { label: "Edit", refused: "Unlock it first." }, { label: "Delete", danger: true }];

const schema = formOf({
  name: textField("Text", { default: "a default", description: "A description." }),
  port: { pretty: "Number", type: "integer", minimum: 1, maximum: 65535 },
  tls: { pretty: "Switch", type: "boolean" },
  level: textField("Few values", { enum: ["debug", "info", "warn"] }),
  day: textField("Many values", { enum: ["Mon", "Tue", "Wed", "Thu", "Fri"] }),
  key: textField("Secret", { secret: true }),
  motd: textField("Several lines", { multiline: true }),
  ports: { pretty: "List", type: "array", items: { type: "integer" } },
  users: {
    pretty: "Objects",
    type: "array",
    items: formOf({ login: textField("Login", { index: true }), shell: textField("Shell") }),
  },
  other: { pretty: "Unknown type", oneOf: [] },
  rare: textField("Rarely needed", { advanced: true }),
});

function Form() {
  const [value, setValue] = useState({
    port: 99999,
    tls: true,
    level: "info",
    key: MASK,
    users: [{ login: "deploy", unknown: 1 }],
  });
  return html`
    <${SchemaForm} schema=${schema} value=${value} onChange=${setValue} />
    <pre class="code boxed">${JSON.stringify(value)}</pre>
  `;
}

const sections = {
  "States and controls": html`
    <div class="row wrap">${states.map(({ kind, word }) => html`<${Status} kind=${kind}>${word}<//>`)}</div>
    <div class="row wrap">${states.map(({ kind, word }) => html`<${StatusTag} kind=${kind}>${word}<//>`)}</div>
    <div class="row wrap">${[0, 3, 72].map((hours) => html`<${Time} value=${hoursAgo(hours)} />`)}</div>
    <div class="row wrap">
      <button
        class="btn primary"
        onClick=${() => openDialog(Dialog, { title: "Dialog", children: html`<${Plan} plan=${plan} />` })}
      >
        Open dialog
      </button>
      <button class="btn" onClick=${() => notify("Saved port")}>Notify</button>
      <button class="btn" disabled>Disabled</button>
      <${Menu} items=${menu} />
    </div>
    <${Tabs} current="Files" tabs=${["Files", "Hosts"].map((id) => ({ id, label: id, href: `#${id}` }))} />
    <${CommandLine} text="muster host list" />
    <${ErrorMessage} error=${{ message: "the cluster has no leader", requestId: "4KQ7" }} />
  `,
  Lists: html`
    <${List} rows=${hosts.slice(0, 4)} columns=${columns} rowKey=${(row) => row.host} />
    <${SelectionBar} size=${214} />
    <${NoMatches} />
    <${EmptyState} title="No workflows yet" text="A workflow runs steps on hosts." />
  `,
  Rollouts: html`
    <${ProgressBar} rollout=${{ hosts: 10, counts: { succeeded: 6, failed: 1 } }} />
    <${HostGrid} hosts=${hosts} label="120 hosts" onChoose=${({ host }) => notify(host)} />
    <${TrendChart} points=${points} current=${4} />
    <${DiffBox} text=${diff} />
    <${Plan} plan=${plan} />
  `,
  Form: html`<${Form} />`,
  Editor: html`
    <${Editor}
      label="Template"
      path="nginx.conf"
      value=${"# A comment\nlisten ${port};\nroot ${missing};"}
      error="line 3: it is missing"
      line=${3}
    />
    <${Conflict} edit=${{ base: "a\nb\nc", value: "yours\nb\nc", theirs: "a\nb\ntheirs", resolve: notify }} />
  `,
};

const cards = Object.entries(sections).map(
  ([title, content]) => html`<${Card} title=${title}><div class="form">${content}</div><//>`,
);
render(
  html`
    <main><${Page} title="Components" /><div class="gallery">${cards}</div></main>
    <${Dialogs} /><${Notifications} />
  `,
  document.body,
);
