// The tab Resources: what an application puts on a machine besides its files.
import { html } from "../vendor/preact.js";
import { apiPath } from "../api.js";
import { conditionColumn } from "../format2.js";
import { useData } from "../live.js";
import { formOf, textField, toText } from "../schema.js";
import { definitionCommand, sentence } from "../text.js";
import { itemActions } from "../parts/application-items.js";
import { menuColumn } from "../parts/definition.js";
import { chooseUpload } from "../parts/edit-form.js";
import { Entries, entryMenu } from "../parts/entries.js";
import { handlingFields } from "../parts/handling.js";
import { Menu } from "../parts/menu.js";
import { Card, EmptyState } from "../parts/page.js";
import { Table } from "../parts/table.js";

const lines = (pretty, description) => ({ type: "array", items: { type: "string" }, pretty, description });
const name = textField("Name", { required: true });
const placed = {
  name,
  path: textField("Path", { required: true, code: true }),
  owner: textField("Owner", { default: "root", half: true }),
  group: textField("Group", { default: "root", half: true }),
  mode: textField("Mode", { code: true }),
};

/** The lists of an application. Each field that is not advanced has a column. */
const KINDS = [
  { list: "packages", noun: "package", fields: { name } },
  {
    list: "services",
    noun: "service",
    fields: {
      name,
      enabled: { pretty: "State", enum: [true, false, null], enumNames: ["Running", "Stopped", "Left as it is"] },
      health: textField("Health check", { code: true, description: "A shell command that succeeds if it works." }),
      startTimeout: { type: "integer", pretty: "Start timeout in seconds", advanced: true },
    },
  },
  { list: "directories", noun: "directory", fields: placed },
  {
    list: "trees",
    noun: "tree",
    fields: { ...placed, templates: lines("Templates", "Patterns of the files to render, like *.conf.") },
  },
  {
    list: "users",
    noun: "user",
    fields: {
      name,
      fullName: textField("Full name"),
      groups: lines("Groups"),
      home: textField("Home", { code: true }),
      shell: textField("Shell", { code: true }),
      uid: { type: "integer", pretty: "UID", advanced: true },
      loginGroup: textField("Primary group", { advanced: true }),
      password: textField("Password hash", { secret: true, advanced: true }),
      system: { type: "boolean", pretty: "System user", advanced: true },
    },
  },
  { list: "groups", noun: "group", fields: { name, gid: { type: "integer", pretty: "GID" } } },
  {
    list: "repositories",
    noun: "repository",
    fields: {
      name,
      location: textField("Location", {
        required: true,
        code: true,
        description: "A URL, or URL SUITE COMPONENT as in sources.list.",
      }),
      components: lines("Components"),
    },
  },
];

function cellText(field, value = null) {
  if (field.enum) return field.enumNames[field.enum.indexOf(value)] ?? toText(value);
  return value === -1 ? "" : [value].flat().map(toText); // -1 is an id that the machine chooses
}

/** The state of a service that states running apart from enabled. */
const switchesText = ({ running, enabled }) => `Running: ${running}, at boot: ${enabled ?? "as it is"}`;

function Resources({ definition, kind }) {
  const { doc, path, flags, writable } = definition;
  const { edit, menu } = itemActions(definition, kind.list, kind.noun, formOf({ ...kind.fields, ...handlingFields }));
  const rows = doc[kind.list];
  const shown = Object.entries(kind.fields).filter(([, field]) => !field.advanced);
  const columns = shown.map(([key, field]) => ({
    title: field.pretty,
    value: (row) => (key === "enabled" && "running" in row ? switchesText(row) : cellText(field, row[key])),
    class: field.code ? "mono truncate" : "truncate",
    width: key === "name" && shown.length > 1 ? "22%" : undefined,
  }));
  const uploadTree = (tree) =>
    chooseUpload({
      title: `Replace tree ${tree.name}`,
      path: path + apiPath("trees", tree.name, "content"),
      command: definitionCommand("edit", flags, { "upload-tree": `${tree.name}=PATH` }),
    });
  const actions = menuColumn((row) => [
    kind.list === "trees" && { label: "Upload archive", run: () => uploadTree(row) },
    ...menu(row),
  ]);
  const add = writable && html`<button class="btn s" onClick=${() => edit()}>Add ${kind.noun}</button>`;
  return html`
    <${Card} title=${sentence(kind.list)} note=${rows.length} actions=${add}>
      <${Table}
        label=${kind.list}
        rows=${rows}
        rowKey=${(row) => rows.indexOf(row)}
        columns=${[...columns, conditionColumn(rows), writable && actions]}
      />
    <//>
  `;
}

export default function ApplicationResources(definition) {
  const { data, loading } = useData("/collections/", { on: [] });
  if (loading) return null;
  const collections = data?.items ?? [];
  const hasEntries = definition.doc.resources?.length > 0;
  const used = KINDS.filter(({ list }) => definition.doc[list]?.length > 0);
  const items = KINDS.map(({ list, noun, fields }) => ({
    label: sentence(noun),
    run: itemActions(definition, list, noun, formOf({ ...fields, ...handlingFields })).edit,
  }));
  items.push(...entryMenu(definition, collections));
  const add = (style) => definition.writable && html`<${Menu} label="Add resource" class=${style} items=${items} />`;
  if (used.length === 0 && !hasEntries) {
    const text =
      "Resources are the packages, services, users, cron entries, firewall rules and more that a host gets with this application.";
    return html`<${Card}><${EmptyState} title="No resources yet" text=${text}>${add("btn primary")}<//><//>`;
  }
  return html`
    <div class="tab-actions">${add("btn")}</div>
    <div class="stack">
      ${used.map((kind) => html`<${Resources} key=${kind.list} definition=${definition} kind=${kind} />`)}
      ${hasEntries && html`<${Entries} definition=${definition} collections=${collections} />`}
    </div>
  `;
}
