import { html } from "../vendor/preact.js";
import { useEdit } from "../draft.js";
import { useData } from "../live.js";
import { parseExact, validate, withoutSecrets } from "../schema.js";
import { Dialog, openDialog } from "./dialog.js";
import { ErrorMessage } from "./error.js";
import { SchemaForm } from "./form.js";
import { Icon } from "./icon.js";
import { Screen } from "./screen.js";
import { confirmWrite, WriteForm } from "./write.js";

/** Is like useData, for documents that are sent back: their numbers keep their digits. */
export const useDocument = (path, options = {}) => useData(path, { as: parseExact, ...options });

/** The button that drops a draft. */
export const Discard = ({ edit }) =>
  edit.dirty && html`<button type="button" class="btn quiet" onClick=${edit.discard}>Discard draft</button>`;

/**
 * A dialog with a form, its draft and its plan. Without `pick` it creates something: it posts to `path`. With `pick` it
 * edits the part that this function takes from the document at `path`, and saves it if nobody else has changed that
 * part. `toRequest(value, document)` overrides parts of the request. `schema` and `command` may be functions of the
 * value.
 */
export function EditDialog({ title, path, pick, initial = {}, schema, toRequest, command, verb, onDone, onClose }) {
  const source = useDocument(pick && path);
  const resolve = (given, value) => (typeof given === "function" ? given(value) : given);
  const schemaOf = (value) => resolve(schema, value);
  const edit = useEdit(`${path} ${title}`, pick ? source.data && pick(source.data) : initial, { schemaOf });
  const { value } = edit;
  const known = edit.theirs !== undefined;
  const complete = known && (edit.dirty || !pick) && !edit.conflict && validate(schemaOf(value), value).length === 0;
  const request = complete
    ? { method: pick ? "PUT" : "POST", path, etag: source.etag, body: value, ...toRequest?.(value, source.data) }
    : null;
  const done = () => {
    edit.discard();
    onClose();
    onDone?.(value);
  };
  const fields = (errors) => html`
    <${SchemaForm} schema=${schemaOf(value)} value=${value} onChange=${edit.set} errors=${errors} />
    ${
      edit.conflict &&
      html`<${Screen} file="conflict" props=${{ edit, hide: (other) => withoutSecrets(schemaOf(other), other) }} />`
    }
  `;
  if (source.loading) return null;
  if (!known)
    return html`
      <${Dialog} title=${title} onClose=${onClose}>
        <${ErrorMessage} error=${source.error ?? "This no longer exists."} />
      <//>
    `;
  return html`
    <${Dialog} title=${title} wide=${edit.conflict} onClose=${onClose}>
      <${WriteForm}
        request=${request}
        verb=${verb ?? (pick ? "Save" : "Add")}
        command=${resolve(command, value)}
        fields=${fields}
        buttons=${html`<${Discard} edit=${edit} />`}
        onDone=${done}
        onError=${source.reload}
        onCancel=${onClose}
      />
    <//>
  `;
}

/** Opens an EditDialog. */
export const openEdit = (props) => openDialog(EditDialog, props);

/** Shows the plan of deleting what is at a path. */
export const confirmDelete = ({ path, ...props }) =>
  confirmWrite({ verb: "Delete", danger: true, request: { method: "DELETE", path }, ...props });

/** Returns the request that replaces a file's content. */
export function upload(path, content) {
  const body = new FormData();
  body.append("file", new Blob([content]), "content");
  return { method: "POST", path, body };
}

/** Lets the user choose a file, and shows the plan of uploading it. */
export function chooseUpload({ path, ...props }) {
  const input = Object.assign(document.createElement("input"), { type: "file" });
  input.onchange = () =>
    confirmWrite({ verb: "Upload", text: input.files[0].name, request: upload(path, input.files[0]), ...props });
  input.click();
}

/** The button that closes a card beside a table. */
export const CloseButton = ({ onClick }) => html`
  <button class="btn quiet s" aria-label="Close" data-escape onClick=${onClick}><${Icon} name="close" /></button>
`;
