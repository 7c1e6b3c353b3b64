import { html } from "../vendor/preact.js";
import { apiPath, orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { term } from "../query.js";
import { param, urlWith } from "../router.js";
import { bytes, command, duration, sentence } from "../text.js";
import { ErrorMessage } from "../parts/error.js";
import { List } from "../parts/list.js";
import { Menu } from "../parts/menu.js";
import { Card, EmptyState } from "../parts/page.js";
import { Table } from "../parts/table.js";
import { Time } from "../parts/time.js";
import { confirmWrite } from "../parts/write.js";

const nativeDocuments = ["facts", "packages", "commands", "updates", "sources"];
const polled = { on: ["machine", "run"], every: 10_000 }; // sensors and documents have no events

const text = (value) => (typeof value === "string" ? value : JSON.stringify(value));

/** flatten returns the scalars of a JSON value as {name, value}, named by their dotted paths. */
export function flatten(value, name = "") {
  if (value === null || typeof value !== "object" || JSON.isRawJSON?.(value))
    return [{ name: name || "value", value: text(value) }];
  return Object.entries(value).flatMap(([key, part]) => flatten(part, name ? `${name}.${key}` : key));
}

const columns = [
  { title: "Name", width: "36%", class: "anywhere", value: (row) => row.name },
  { title: "Value", class: "mono anywhere", value: (row) => row.value },
];

function Sensors({ path }) {
  const useSensor = (name, options) => {
    const value = useData(`${path}/instance/status/hosts/${name}`, options).data?.status[name];
    return value === undefined ? undefined : JSON.parse(JSON.stringify(value));
  };
  const [load, free, uptime] = ["load", "memavailable", "uptime"].map((name) => useSensor(name, polled));
  const total = useSensor("memtotal", { on: [] });
  const tile = (name, value) => html`<div><dt class="muted small">${name}</dt><dd>${value || "–"}</dd></div>`;
  return html`
    <dl class="card tiles">
      ${tile(
        "Load",
        load &&
          flatten(load)
            .map(({ value }) => Number(value).toFixed(2))
            .join("  "),
      )}
      ${tile("Memory in use", free && total && `${bytes(total - free)} of ${bytes(total)}`)}
      ${tile("Uptime", uptime && duration(uptime * 1000))}
    </dl>
  `;
}

function Differences({ path, from, to }) {
  const { data } = useData(withQuery(`${path}/diff`, { from, to }), { on: [] });
  const changes = [
    { title: "Name", width: "36%", class: "anywhere", value: (row) => row.path },
    { title: "Before", class: "mono anywhere", value: (row) => text(row.from) },
    { title: "After", class: "mono anywhere", value: (row) => text(row.to) },
  ];
  if (!data?.differences?.length) return null;
  return html`
    <${Card} title="Changed since version ${from}">
      <${Table} rows=${data.differences.slice(0, 200)} columns=${changes} />
    <//>
  `;
}

function Document({ path, latest }) {
  const version = Number(param("version")) || latest.version;
  const source = useData(`${path}?version=${version}`, { on: [], keep: true });
  const versions = useData(`${path}/versions/`, polled).data?.items ?? [];
  const before = versions.find((other) => other.version < version);
  const items = versions.map((other) => ({
    label: html`Version ${other.version}, <${Time} value=${other.changed} form="age" />`,
    href: urlWith({ version: other.version }),
    current: other.version === version,
  }));
  return html`
    <div class="row wrap muted">
      <span>Changed <${Time} value=${source.data?.changed} />, checked <${Time} value=${latest.checked} /></span>
      <${Menu} class="btn s" label="Version ${version}" items=${items} />
    </div>
    <${ErrorMessage} error=${source.data?.error} />
    ${before && html`<${Differences} path=${path} from=${before.version} to=${version} />`}
    <div>
      <${List} source=${source} rows=${source.data && flatten(source.data.value)} columns=${columns} noun="value" />
    </div>
  `;
}

function Properties({ path }) {
  const source = useData(`${path}/instance/`, { on: ["machine"] });
  const rows = source.data?.properties.map(({ key, value }) => ({ name: key, value }));
  return html`<div><${List} source=${source} rows=${rows} columns=${columns} noun="value" /></div>`;
}

function RunMenu({ org, path, doc }) {
  const commands = useData(`${path}/inventory/documents/commands`, polled).data?.value?.commands ?? [];
  const q = term("id", doc.uuid);
  const item = ({ name, description }) => {
    const request = { method: "POST", path: orgPath(org, "inventory", "runs", ""), body: { command: name, q } };
    const dialog = {
      title: `Run ${name} on ${doc.name}`,
      text: description,
      verb: "Run",
      request,
      command: command("inventory", "run", name, { q, org }),
    };
    return { label: name, run: () => confirmWrite(dialog) };
  };
  return html`<${Menu} label="Run inventory command" items=${commands.filter((entry) => entry.allowed).map(item)} />`;
}

/** HostFacts shows the sensors, properties and inventory documents of a machine. */
export default function HostFacts({ org, path, doc, summary, act, refusal }) {
  const hasMachine = doc.state !== "DEFINED";
  const { data, error } = useData(hasMachine && `${path}/inventory/documents/`, polled);
  if (!hasMachine) return html`<${Card}><${EmptyState} title="No facts" text="This host has no machine yet." /><//>`;
  if (!data) return html`<${ErrorMessage} error=${error} />`;
  const readable = data.items.filter((item) => !item.hidden);
  const names = [...new Set([...nativeDocuments, ...readable.map((item) => item.command)])];
  const documents = names.flatMap((name) => readable.find((item) => item.command === name) ?? []);
  const current = documents.find((item) => item.command === (param("document") || "facts"));
  const link = (name, label, isCurrent) => html`
    <a href=${urlWith({ document: name, version: "", q: "" })} aria-current=${isCurrent || undefined}>
      <span class="truncate">${label}</span>
    </a>
  `;
  const documentLink = (item) =>
    link(
      item.command,
      nativeDocuments.includes(item.command) ? sentence(item.command) : item.command,
      item === current,
    );
  return html`
    ${summary.agent === "online" && !refusal("files") && html`<${Sensors} path=${path} />`}
    <div class="with-facets">
      <div class="stack">
        <nav class="facets" aria-label="Documents">
          <div><h2>Inventory</h2>${documents.map(documentLink)}${link("-", "Properties", !current)}</div>
        </nav>
        ${
          act &&
          documents.some((item) => item.command === "commands") &&
          html`<${RunMenu} org=${org} path=${path} doc=${doc} />`
        }
      </div>
      <div class="stack">
        ${
          current
            ? html`
              <${Document}
                key=${current.command}
                path=${path + apiPath("inventory", "documents", current.command)}
                latest=${current}
              />
            `
            : html`<${Properties} path=${path} />`
        }
      </div>
    </div>
  `;
}
