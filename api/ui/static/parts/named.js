// The actions that all named objects of an organization have: applications, platforms, distributions, environments and
// host groups.
import { orgPath, withQuery } from "../api.js";
import { navigate } from "../router.js";
import { formOf, textField } from "../schema.js";
import { apiCommand, command, commandOf } from "../text.js";
import { editDriftMode } from "./drift-mode.js";
import { confirmDelete, openEdit } from "./edit-form.js";

/** The fields of every named object. */
export const namedFields = { name: textField("Name", { required: true }), description: textField("Description") };

const nounOf = (kind) => (kind === "hostgroup" ? "host group" : kind);

/**
 * Returns the command line that acts on an object. Host groups exist only for ComodIT and have no commands, so theirs
 * sends the request.
 */
const lineOf = (kind, words, { method, path, fields = {} }) =>
  kind === "hostgroup" ? apiCommand(method, path, fields) : command(commandOf(kind), ...words);

/** Opens the form that adds an object. `urlOf(name)` is its screen; `more` overrides properties of the EditDialog. */
export function addNamed(org, kind, urlOf, more = {}) {
  const path = orgPath(org, `${kind}s`, "");
  openEdit({
    title: `Add ${nounOf(kind)}`,
    path,
    schema: formOf(namedFields),
    command: ({ name, description }) =>
      lineOf(kind, ["create", name, { org, description }], { method: "POST", path, fields: { name, description } }),
    onDone: ({ name }) => navigate(urlOf(name)),
    ...more,
  });
}

/** Returns the menu items that rename, clone and delete an object. `urlOf("")` is the screen after a deletion. */
export function namedActions({ org, kind, name, urlOf, refused = "", typeName = "", clones = true }) {
  const path = orgPath(org, `${kind}s`, name);
  const onDone = (value) => navigate(urlOf(value.name));
  const rename = () =>
    openEdit({
      title: `Edit ${name}`,
      path,
      onDone,
      schema: formOf(namedFields),
      pick: (doc) => ({ name: doc.name, description: doc.description }),
      command: (fields) => lineOf(kind, ["edit", name, { org }], { method: "PUT", path, fields }),
    });
  const clone = () =>
    openEdit({
      title: `Clone ${name}`,
      verb: "Clone",
      path: `${path}/_clone`,
      onDone,
      schema: formOf({ name: namedFields.name }),
      toRequest: (query) => ({ method: "PUT", query, body: undefined }),
      command: (value) =>
        lineOf(kind, ["create", value.name, { from: name, org }], {
          method: "PUT",
          path: withQuery(`${path}/_clone`, value),
        }),
    });
  const remove = () =>
    confirmDelete({
      title: `Delete ${nounOf(kind)} ${name}`,
      path,
      typeName,
      command: lineOf(kind, ["delete", name, { org }], { method: "DELETE", path }),
      onDone: () => navigate(urlOf("")),
    });
  const driftFlag = { application: "application", environment: "env" }[kind];
  return [
    { label: "Edit name and description", run: rename, refused },
    driftFlag && { label: "Drift mode", run: () => editDriftMode(name, path, { [driftFlag]: name, org }), refused },
    clones && { label: "Clone", run: clone },
    { label: `Delete ${nounOf(kind)}`, run: remove, danger: true, refused },
  ];
}
