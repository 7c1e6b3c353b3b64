// The entries of an application's list "resources", with forms that are made from the schemas of their collections.
import { html } from "../vendor/preact.js";
import { conditionColumn } from "../application.js";
import { formOf, propertyOf, textField, toText } from "../schema.js";
import { command, sentence } from "../text.js";
import { itemActions } from "./application-items.js";
import { menuColumn } from "./definition.js";
import { handlingFields } from "./handling.js";
import { Card } from "./page.js";
import { Table } from "./table.js";
import { confirmWrite } from "./write.js";

const TEXTS = ["content", "run", "check", "undo"]; // attributes of several lines

const isTemplate = (value) => typeof value === "string" && /^[$<]|\$\{/.test(value);

/** Adapts the schema of an attribute to a form. A template may stand for a value of any type. */
function fieldOf(schema, values) {
  const description = schema.description && sentence(schema.description.replaceAll("`", ""));
  const field = { ...schema, description, code: true };
  if (values.some(isTemplate) && !values.some((value) => typeof value === "object"))
    return { type: "string", description, code: true };
  if (!schema.type || Array.isArray(schema.type)) field.type = "string";
  if (schema.items) field.items = fieldOf(schema.items, values.flat());
  if (schema.properties) {
    const part = ([key, inner]) => [
      key,
      fieldOf(
        inner,
        values.map((value) => propertyOf(value, key)),
      ),
    ];
    field.properties = Object.fromEntries(Object.entries(schema.properties).map(part));
    for (const key of TEXTS) if (field.properties[key]?.type === "string") field.properties[key].multiline = true;
  }
  return field;
}

const choice = (pretty, options) => ({
  pretty,
  advanced: true,
  select: true,
  enum: Object.values(options),
  enumNames: Object.keys(options),
});

/** Returns the form of an entry. `collection` is undefined for a plugin, whose schema only the machine knows. */
function entryForm(collection, entry) {
  const plugin = {
    collection: textField("Collection", { required: true, code: true, description: "Like plugin.motd." }),
  };
  return formOf({
    ...(collection ? {} : plugin),
    name: textField("Name", { required: true }),
    attributes: {
      ...(collection && fieldOf(collection.schema, [entry?.attributes])),
      pretty: "Attributes",
      description: `${collection?.description ?? "As a JSON object."} Strings may use settings, like \${port}.`,
    },
    verbatim: {
      type: "boolean",
      pretty: "Verbatim",
      advanced: true,
      description: "Use the strings as they are, not as templates.",
    },
    place: choice("Place", {
      Default: undefined,
      "Before packages": "before-packages",
      "Before files": "before-files",
      "Before services": "before-services",
      "After services": "after-services",
    }),
    restart: choice("Restart services", { Default: undefined, Yes: true, No: false }),
    ...handlingFields,
  });
}

/** Returns the itemActions for the entries of a collection, or of plugins. */
function entryActions(definition, collection) {
  const schema = (entry) => entryForm(collection, entry);
  return itemActions(definition, "resources", collection?.noun ?? "plugin resource", schema, {
    collection: collection?.name ?? "plugin.",
  });
}

/** Returns the items of a menu that add an entry. */
export function entryMenu(definition, collections) {
  const item = (collection) => ({
    label: sentence(collection?.noun ?? "plugin resource"),
    run: () => entryActions(definition, collection).edit(),
  });
  return [...collections.filter(({ list }) => list === "resources").map(item), item(undefined)];
}

const summary = (entry) =>
  Object.entries(entry.attributes ?? {})
    .map(([key, value]) => `${key}: ${toText(value).slice(0, 100)}`)
    .join(", ");

/** Entries lists the entries in their order. */
export function Entries({ definition, collections }) {
  const { org, name, doc, path, source, writable } = definition;
  const moveUp = (entry, at) =>
    confirmWrite({
      title: `Move ${entry.name} up`,
      verb: "Move",
      command: command("app", "edit", name, { org }),
      request: {
        method: "PUT",
        path,
        etag: source.etag,
        body: { resources: doc.resources.toSpliced(at, 1).toSpliced(at - 1, 0, entry) },
      },
    });
  const menu = (entry) => {
    const at = doc.resources.indexOf(entry);
    const collection = collections.find((other) => other.name === entry.collection);
    const [edit, remove] = entryActions(definition, collection).menu(entry);
    return [edit, at > 0 && { label: "Move up", run: () => moveUp(entry, at) }, remove];
  };
  const columns = [
    { title: "Name", value: (entry) => entry.name, class: "truncate", width: "22%" },
    { title: "Collection", value: (entry) => entry.collection, class: "truncate", width: "14%" },
    { title: "Attributes", value: summary, class: "mono truncate" },
    conditionColumn(doc.resources),
    {
      title: "Handling",
      value: (entry) => [entry.drift, entry.risky && "risky"].filter(Boolean).join(", "),
      width: "14%",
    },
    writable && menuColumn(menu),
  ];
  return html`
    <${Card} title="Other resources" note=${doc.resources.length}>
      <${Table}
        label="resources"
        rows=${doc.resources}
        rowKey=${(entry) => `${entry.collection}/${entry.name}`}
        columns=${columns}
      />
    <//>
  `;
}
