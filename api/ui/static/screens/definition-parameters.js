// The tab Parameters: the settings that a definition declares, with a builder for their schemas.
import { html } from "../vendor/preact.js";
import { apiPath } from "../api.js";
import { allowTemplates } from "../application.js";
import { isExpanded } from "../comodit.js";
import { describe, formOf, textField, typeOf } from "../schema.js";
import { definitionCommand } from "../text.js";
import { menuColumn } from "../parts/definition.js";
import { confirmDelete, openEdit } from "../parts/edit-form.js";
import { defaultText } from "../parts/library.js";
import { List } from "../parts/list.js";
import { EmptyState } from "../parts/page.js";

const TYPES = {
  string: "Text",
  integer: "Whole number",
  number: "Number",
  boolean: "Yes or no",
  array: "List",
  object: "Object",
};
const typeField = (pretty) => ({ pretty, enum: Object.keys(TYPES), enumNames: Object.values(TYPES) });

/** Returns the form for the common words of a schema. Other words stay as they are. */
function builder({ type }) {
  const bounds = { minimum: { type, pretty: "Minimum", half: true }, maximum: { type, pretty: "Maximum", half: true } };
  const words = {
    string: {
      enum: {
        type: "array",
        items: { type },
        pretty: "Allowed values",
        description: "One per line. Leave it empty to allow any string.",
      },
      pattern: textField("Pattern", { code: true }),
      multiline: { type: "boolean", pretty: "Several lines" },
    },
    integer: bounds,
    number: bounds,
    array: { items: { ...formOf({ type: typeField("Type of the items") }), pretty: "" } },
  };
  return {
    ...formOf({ type: typeField("Type"), ...words[type], secret: { type: "boolean", pretty: "Secret" } }),
    pretty: "",
  };
}

/** Returns a schema without the words whose fields were emptied. */
function tidy(schema) {
  if (!schema || typeOf(schema) !== "object") return {};
  return { ...schema, enum: schema.enum?.length ? schema.enum : undefined, pattern: schema.pattern || undefined };
}

const generateField = {
  type: "integer",
  pretty: "Generate",
  minimum: 8,
  maximum: 256,
  description: "Instead of a default, each host without a setting receives a random secret with this many characters.",
};

const sshKeyField = {
  type: "boolean",
  pretty: "SSH key",
  description: "Instead of a default, each host without a setting receives its own Ed25519 private key.",
};

function parameterForm({ schema, raw, key, sshKey }, generates) {
  const unknown = schema?.$unparsed !== undefined && { secret: true }; // it may be a secret's schema
  return formOf({
    key: textField("Key", {
      required: true,
      half: true,
      code: true,
      description: `Templates read it as \${${key || "key"}}.`,
    }),
    name: textField("Name", { default: key, half: true }),
    description: textField("Description"),
    schema: raw ? { pretty: "Schema", description: "JSON Schema, draft 2020-12." } : builder(tidy(schema)),
    raw: { type: "boolean", pretty: "Edit the schema as JSON" },
    value: { ...tidy(schema), ...unknown, pretty: "Default", code: true, advanced: false, required: false },
    ...(generates && { sshKey: sshKeyField }),
    ...(generates && !sshKey && { generate: generateField }),
  });
}

export default function Parameters({ path, doc, flags, writable }) {
  const pathOf = (parameter) => path + apiPath("parameters", parameter?.name ?? "");
  const edit = (parameter) =>
    openEdit({
      title: parameter ? `Edit ${parameter.name}` : "Add parameter",
      path: pathOf(parameter),
      pick:
        parameter &&
        (({ key, name, description, schema, value, generate }) => ({
          key,
          name,
          description,
          schema,
          value,
          generate: generate === "ssh" ? undefined : generate,
          sshKey: generate === "ssh",
        })),
      initial: { schema: { type: "string" } },
      schema: (value) =>
        isExpanded(doc)
          ? allowTemplates(parameterForm(value, true), { value: parameter?.value })
          : parameterForm(value),
      toRequest: ({ key, name, description, schema, value, generate, sshKey }) => ({
        // A secret default is absent for those who may not see it, and stays.
        body: {
          key,
          name: name || key,
          description,
          schema: tidy(schema),
          value: value ?? (parameter?.value === undefined ? undefined : null),
          generate: sshKey ? "ssh" : (generate ?? (parameter?.generate && 0)),
        },
      }),
      command: definitionCommand("edit", flags),
    });
  const remove = (parameter) =>
    confirmDelete({
      title: `Delete parameter ${parameter.name}`,
      path: pathOf(parameter),
      command: definitionCommand("edit", flags),
    });
  const keyCell = (row) =>
    writable ? html`<button class="name" onClick=${() => edit(row)}>${row.key}</button>` : row.key;
  const columns = [
    { title: "Key", value: (row) => row.key, cell: keyCell, class: "truncate", width: "20%" },
    { title: "Type", value: (row) => describe(row.schema), class: "muted truncate", width: "18%" },
    { title: "Default", value: defaultText, class: "mono truncate", width: "20%" },
    {
      title: "Description",
      value: (row) => row.description || (row.name === row.key ? "" : row.name),
      class: "muted truncate",
    },
    writable &&
      menuColumn((row) => [
        { label: "Edit", run: () => edit(row) },
        { label: "Delete", run: () => remove(row), danger: true },
      ]),
  ];
  const add = (style) => writable && html`<button class=${style} onClick=${() => edit()}>Add parameter</button>`;
  const empty = html`
    <${EmptyState}
      title="No parameters yet"
      text="A parameter declares a setting that templates use, with its type and its default."
      command=${definitionCommand("edit", flags)}
    >
      ${add("btn primary")}
    <//>
  `;
  return html`
    ${doc.parameters.length > 0 && html`<div class="tab-actions">${add("btn")}</div>`}
    <${List} rows=${doc.parameters} noun="parameter" columns=${columns} empty=${empty} />
  `;
}
