// The tab Resources: what an application puts on a machine besides its files.
import { html } from "../vendor/preact.js";
import { apiPath } from "../api.js";
import { conditionColumn } from "../application.js";
import { supports } from "../comodit.js";
import { useData } from "../live.js";
import { formOf, textField, toText } from "../schema.js";
import { definitionCommand, sentence } from "../text.js";
import { itemActions } from "../parts/application-items.js";
import { menuColumn } from "../parts/definition.js";
import { chooseUpload } from "../parts/edit-form.js";
import { Entries, entryMenu } from "../parts/entries.js";
import { ErrorMessage } from "../parts/error.js";
import { handlingFields } from "../parts/handling.js";
import { Menu } from "../parts/menu.js";
import { Card, EmptyState } from "../parts/page.js";
import { Table } from "../parts/table.js";

/** The lists of an application, with the attributes that have a column. */
const COLUMNS = {
  packages: ["name"],
  services: ["name", "enabled", "health"],
  directories: ["name", "path", "owner", "group", "mode"],
  trees: ["name", "path", "owner", "group", "mode", "templates"],
  users: ["name", "fullName", "groups", "home", "shell"],
  groups: ["name", "gid"],
  repositories: ["name", "location", "components"],
};

/** A tree is a set of files, so it has no resource type with a schema. */
const TREE_FIELDS = {
  name: textField("Name", { required: true }),
  path: textField("Path", { required: true, code: true }),
  owner: textField("Owner", { default: "root", half: true }),
  group: textField("Group", { default: "root", half: true }),
  mode: textField("Mode", { code: true }),
  templates: {
    type: "array",
    items: { type: "string" },
    pretty: "Templates",
    description: "Patterns of the files to render, like *.conf.",
  },
};

/** The attributes that all types have. handlingFields and partForm provide their fields. */
const COMMON = ["drift", "driftAttempts", "driftWait", "risky", "when", "each"];

/** The fields for which the name of the attribute is a poor label. */
const WORDING = {
  uid: { pretty: "UID" },
  gid: { pretty: "GID" },
  health: { pretty: "Health check" },
  enabled: {
    pretty: "State",
    description: undefined,
    select: false,
    enum: [true, false, null],
    enumNames: ["Running", "Stopped", "Left as it is"],
  },
};

/** Returns the field of a form for one attribute of a resource type. */
function fieldOf({ list, schema }, key) {
  const attribute = schema.properties[key];
  const description = attribute.description.replace("`[]`", "emptying it").replaceAll(/`| YAML .*/g, "");
  return {
    ...attribute,
    pretty: sentence(key.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`)),
    description: attribute.type === "array" ? `${description} One per line.` : description,
    required: schema.required.includes(key),
    secret: attribute["x-secret"],
    advanced: !COLUMNS[list].includes(key),
    code: attribute.type === "string" && !/name$/i.test(key),
    // A switch could not leave the attribute unmanaged.
    ...(attribute.type === "boolean" && {
      select: true,
      enum: [undefined, true, false],
      enumNames: ["Default", "Yes", "No"],
    }),
    ...WORDING[key],
  };
}

/** Returns the noun and the fields for one of an application's lists. */
function kindOf(doc, list, collections) {
  if (list === "trees") return { list, noun: "tree", fields: TREE_FIELDS };
  const type = collections.find((collection) => collection.list === list);
  const keys = [...new Set([...COLUMNS[list], ...Object.keys(type.schema.properties)])];
  const offered = keys.filter((key) => !COMMON.includes(key) && supports(doc, type.schema, key));
  return { list, noun: type.noun, fields: Object.fromEntries(offered.map((key) => [key, fieldOf(type, key)])) };
}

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
  const { data, error } = useData("/collections/", { on: [] });
  if (!data) return html`<${ErrorMessage} error=${error} />`;
  const collections = data.items;
  const kinds = Object.keys(COLUMNS).map((list) => kindOf(definition.doc, list, collections));
  const hasEntries = definition.doc.resources?.length > 0;
  const used = kinds.filter(({ list }) => definition.doc[list]?.length > 0);
  const items = kinds.map(({ list, noun, fields }) => ({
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
