// The inventory of all hosts: pending updates, packages and facts.
import { html, useEffect, useState } from "../vendor/preact.js";
import { hostPath, orgPath, withQuery } from "../api.js";
import { useFleet } from "../fleet.js";
import { useData } from "../live.js";
import { hostURL, orgURL, param, setParams } from "../router.js";
import { toText } from "../schema.js";
import { maySomewhere } from "../session.js";
import { command, sentence } from "../text.js";
import { Field } from "../parts/field.js";
import { List } from "../parts/list.js";
import { EmptyState, Page, Tabs } from "../parts/page.js";
import { openScreenDialog } from "../parts/screen.js";
import { Time } from "../parts/time.js";
import { UpdateCounts, updateColumns } from "../parts/updates.js";
import { flatten } from "./host-facts.js";

const typingMs = 300;
const maxHostsWithoutName = 25; // a server has about a thousand packages
const polled = { on: ["host", "machine", "run"], every: 30_000 }; // documents have no events

/** ParamField edits a parameter of the URL, which follows when the user pauses. */
function ParamField({ name, ...field }) {
  const [typed, setTyped] = useState(undefined);
  useEffect(() => {
    if (typed === undefined) return;
    const timer = setTimeout(() => setParams({ [name]: typed.trim(), q: "" }), typingMs);
    return () => clearTimeout(timer);
  }, [typed]);
  const value = param(name);
  useEffect(() => void (value !== typed?.trim() && setTyped(undefined)), [value]);
  return html`<${Field} ...${field} spellcheck=${false} value=${typed ?? value} onInput=${setTyped} />`;
}

const Question = ({ children }) => html`
  <div class="fields grow">
    ${children}
    <${ParamField} name="hosts" label="Hosts" placeholder="All, or a selector like env:Production" />
  </div>
`;

const hostColumns = (org, tab, query) => [
  {
    title: "Host",
    value: (row) => row.host,
    href: (row) => withQuery(hostURL(org, row.environment, row.host, tab), query),
  },
  { title: "Environment", class: "muted optional", value: (row) => row.environment },
];

const rowKey = (row) => JSON.stringify([row.environment, row.host, row.package, row.version]);

function Updates({ org }) {
  const query = { updates: true, security: param("security"), name: param("name"), q: param("hosts") };
  const source = useData(withQuery(orgPath(org, "inventory", "packages", ""), query), polled);
  const columns = [
    { title: "Package", class: "name", value: (row) => row.package },
    ...updateColumns("version").map((column) => ({ ...column, facet: false })),
    ...hostColumns(org, "updates"),
  ];
  const kinds = [
    { value: "", label: "All updates" },
    { value: "true", label: "Security updates" },
  ];
  const empty = html`<${EmptyState} title="No pending updates" text="No host has reported such an update." />`;
  const filters = html`
    <${Question}>
      <${ParamField} name="name" label="Package" placeholder="All, or a pattern like libssl*" />
      <${Field}
        label="Show"
        options=${kinds}
        value=${query.security}
        onInput=${(security) => setParams({ security })}
      />
    <//>
  `;
  return html`
    <div class="question"><${UpdateCounts} org=${org} q=${query.q} /></div>
    <${List} source=${source} columns=${columns} rowKey=${rowKey} filters=${filters} empty=${empty} />
  `;
}

function Packages({ org }) {
  const query = { name: param("name"), older_than: param("older"), q: param("hosts") };
  const { total } = useFleet(org);
  const asks = query.name || query.q || total <= maxHostsWithoutName;
  const source = useData(asks && withQuery(orgPath(org, "inventory", "packages", ""), query), polled);
  const onePackage = new Set(source.data?.items.map((row) => row.package)).size === 1;
  const since = (row) => html`${row.since === row.firstReport && "first seen "}<${Time} value=${row.since} />`;
  const columns = [
    { title: "Package", class: "name", value: (row) => row.package },
    { title: "Version", class: "mono", value: (row) => row.version, facet: onePackage },
    ...hostColumns(org, "facts", { document: "packages" }),
    { title: "Since", class: "muted nowrap optional", value: (row) => row.since, cell: since },
  ];
  const empty = asks
    ? html`
      <${EmptyState}
        title="No packages"
        text="No host has reported such a package. A pattern like *ssl* finds similar names."
      />
    `
    : html`<${EmptyState} text="Name a package to see which hosts have it, and in which version." />`;
  const filters = html`
    <${Question}>
      <${ParamField} name="name" label="Package" placeholder="openssl, or a pattern like libssl*" />
      <${ParamField} name="older" label="Older than" placeholder="3.0.15" />
    <//>
  `;
  const rows = asks ? source.data?.items : total && [];
  return html`
    <${List} source=${source} rows=${rows} columns=${columns} rowKey=${rowKey} filters=${filters} empty=${empty} />
  `;
}

const chosenFact = () => param("fact") || "osName";

/** useFactNames returns the facts that the first host has reported. */
function useFactNames(org) {
  const query = { command: "facts", path: "os", limit: 1 };
  const first = useData(withQuery(orgPath(org, "inventory", "documents", ""), query), polled).data?.items[0];
  const { data } = useData(first && hostPath(org, first.environment, first.host, "inventory", "documents", "facts"), {
    on: [],
  });
  return data ? flatten(data.value).map(({ name }) => name) : [];
}

function Facts({ org }) {
  const path = withQuery(orgPath(org, "inventory", "documents", ""), {
    command: "facts",
    path: chosenFact(),
    q: param("hosts"),
  });
  const source = useData(path, polled);
  const names = new Set([chosenFact(), ...useFactNames(org)]);
  const columns = [
    ...hostColumns(org, "facts"),
    { title: "Value", class: "mono anywhere", value: (row) => toText(row.value), facet: true },
  ];
  const empty = html`<${EmptyState} title="No facts" text="No host has reported this fact." />`;
  const filters = html`
    <${Question}>
      <${Field}
        label="Fact"
        options=${[...names].sort()}
        value=${chosenFact()}
        onInput=${(fact) => setParams({ fact, q: "" })}
      />
    <//>
  `;
  return html`<${List} source=${source} columns=${columns} rowKey=${rowKey} filters=${filters} empty=${empty} />`;
}

/** InstallUpdates patches the hosts that match the filter and have updates. The dialog's plan lists every package. */
function InstallUpdates({ org }) {
  const security = Boolean(param("security"));
  const hosts = param("hosts");
  const q = `${hosts && `(${hosts}) `}updates:${security ? "security" : "any"}`;
  const open = () => openScreenDialog("host-action", { org, action: "patch", q, preset: { security } });
  return maySomewhere("operate", org) && html`<button class="btn primary" onClick=${open}>Install updates</button>`;
}

/** Each tab has its component, and the words of its command. */
const tabs = {
  updates: [Updates, () => ["packages", param("name"), { updates: true, security: Boolean(param("security")) }]],
  packages: [Packages, () => ["packages", param("name"), { "older-than": param("older") }]],
  facts: [Facts, () => ["facts", chosenFact()]],
};

/** Inventory answers which hosts have an update, a package or a fact. */
export default function Inventory({ org, tab }) {
  const current = Object.hasOwn(tabs, tab) ? tab : Object.keys(tabs)[0];
  const [Tab, words] = tabs[current];
  const hosts = param("hosts");
  const links = Object.keys(tabs).map((id) => ({
    id,
    label: sentence(id),
    href: withQuery(orgURL(org, "inventory", id), { hosts }),
  }));
  return html`
    <${Page} title="Inventory" command=${command("inventory", ...words(), { q: hosts, org })}>
      ${current === "updates" && html`<${InstallUpdates} org=${org} />`}
    <//>
    <${Tabs} tabs=${links} current=${current} />
    <${Tab} org=${org} />
  `;
}
