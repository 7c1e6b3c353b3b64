// Writes of one item in a list of an application's document, such as a package or a handler.
import { STRICT } from "../api.js";
import { fromPartForm, partForm } from "../application.js";
import { same } from "../schema.js";
import { command } from "../text.js";
import { openEdit } from "./edit-form.js";
import { confirmWrite } from "./write.js";

/** Returns the functions `edit(item)`, which adds one without an item, and `menu(item)` for the list `field`. */
export function itemActions({ org, name, path, doc, source }, field, noun, schema, initial = {}) {
  const line = command("app", "edit", name, { org });
  // Items with different conditions or lists may share a name.
  const namesakes = (item) =>
    doc[field].filter((other) => other.name === item.name && other.collection === item.collection);
  const isUnique = (item) => item.name && namesakes(item).length === 1;
  const titleOf = (item) => `${noun} ${isUnique(item) ? item.name : doc[field].indexOf(item) + 1}`;
  const edit = (item) => {
    const isIt = (other) =>
      isUnique(item) ? other.name === item.name && other.collection === item.collection : same(other, item);
    const replaced = (list, value) => (item ? list.with(list.findIndex(isIt), value) : [...list, value]);
    openEdit({
      title: item ? `Edit ${titleOf(item)}` : `Add ${noun}`,
      verb: item ? "Save and apply" : "Add",
      path,
      schema: (value) => partForm(doc, field, typeof schema === "function" ? schema(value) : schema, item),
      command: line,
      pick: (current) => (item ? current[field]?.find(isIt) : initial),
      toRequest: (value, current) => ({
        headers: STRICT,
        body: { [field]: replaced(current[field] ?? [], fromPartForm(value)) },
      }),
    });
  };
  const remove = (item) =>
    confirmWrite({
      title: `Remove ${titleOf(item)}`,
      verb: "Remove",
      danger: true,
      command: line,
      request: {
        method: "PUT",
        path,
        etag: source.etag,
        body: { [field]: doc[field].filter((other) => other !== item) },
      },
    });
  const menu = (item) => [
    { label: "Edit", run: () => edit(item) },
    { label: "Remove", run: () => remove(item), danger: true },
  ];
  return { edit, menu };
}
