// The dialogs of the screens for accounts, organizations and the cluster.
import { html, useState } from "../vendor/preact.js";
import { send } from "../api.js";
import { useDraft } from "../draft.js";
import { changedFields, formOf, same, validate } from "../schema.js";
import { CommandLine } from "./copy.js";
import { Dialog, openDialog } from "./dialog.js";
import { ErrorMessage } from "./error.js";
import { SchemaForm } from "./form.js";
import { notify } from "./notification.js";
import { confirmWrite, WriteDialog } from "./write.js";

/** showFailure reports the error of a request that has no form. */
export const showFailure = (error) => notify(error.message);

function PlannedDialog({ fields, initial = {}, request, command, note, onClose, ...form }) {
  const fieldsFor = typeof fields === "function" ? fields : () => fields;
  // The draft has only the edited fields, so that an old one does not undo what others have changed since.
  const [edited, setEdited, discard] = useDraft(`${location.pathname} ${form.title}`, {}, formOf(fieldsFor(initial)));
  const value = { ...initial, ...edited };
  const setValue = (next) => setEdited(changedFields(initial, next));
  const schema = formOf(
    Object.fromEntries(Object.entries(fieldsFor(value)).filter(([, field]) => field.when?.(value) ?? true)),
  );
  const [newerTag, setNewerTag] = useState("");
  const built = validate(schema, value).length ? null : request(value);
  const close = () => {
    discard();
    onClose();
  };
  const onError = (error) =>
    error.status === 412 && send({ path: built.path }).then(({ etag }) => setNewerTag(etag), showFailure);
  return html`
    <${WriteDialog}
      ...${form}
      request=${built && { ...built, etag: newerTag || built.etag }}
      command=${built && command?.(value)}
      onClose=${close}
      onDismiss=${onClose}
      onError=${onError}
    >
      ${
        newerTag &&
        html`
          <p class="notice drift" role="alert">
            Someone else has changed this. Saving replaces only the fields that you edited.
          </p>
        `
      }
      <${SchemaForm} schema=${schema} value=${value} onChange=${setValue} />${note?.(value)}
    <//>
  `;
}

/**
 * openForm asks for fields, which are JSON Schemas by name. request, command, note and a field's when are functions of
 * their values, and fields may be one.
 */
export const openForm = (props) => openDialog(PlannedDialog, props);

/**
 * editDocument edits the document at a path, and sends the fields that changed. toForm and toDocument convert between
 * both forms.
 */
export function editDocument({ path, query = {}, toForm = (doc) => doc, toDocument = (value) => value, ...form }) {
  return send({ path }).then(({ data, etag }) => {
    const initial = toForm(data);
    const before = toDocument(initial);
    const edits = (value) => Object.entries(toDocument(value)).filter(([key, part]) => !same(part, before[key]));
    const request = (value) => ({
      method: "PUT",
      path,
      etag,
      query: { ...query, obfuscate: true },
      body: Object.fromEntries(edits(value)),
    });
    openForm({ ...form, initial, request });
  }, showFailure);
}

/** deletion returns the item of a menu that deletes the object at a path, or sends another request. */
export function deletion({ verb = "Delete", what, path = "", ...form }) {
  const run = () =>
    confirmWrite({ title: `${verb} ${what}`, verb, danger: true, request: { method: "DELETE", path }, ...form });
  return { label: verb, danger: true, run };
}

/** DirectForm is for requests without a plan: files, and credentials, whose dry runs would count as wrong guesses. */
export function DirectForm({ fields = {}, verb, submit, command, children }) {
  const schema = formOf(fields);
  const [value, setValue] = useState({});
  const [{ busy, error }, setProgress] = useState({ busy: false, error: null });
  const ready = !busy && validate(schema, value).length === 0;
  async function onSubmit(event) {
    event.preventDefault();
    if (!ready) return;
    setProgress({ busy: true, error: null });
    try {
      await submit(value);
      setProgress({ busy: false, error: null });
    } catch (refusal) {
      setProgress({ busy: false, error: refusal });
    }
  }
  return html`
    <form class="write" onSubmit=${onSubmit}>
      <div class="form">${children}<${SchemaForm} schema=${schema} value=${value} onChange=${setValue} /></div>
      <${ErrorMessage} error=${error} />
      ${command && html`<details><summary>Command line</summary><${CommandLine} text=${command} /></details>`}
      <div class="form-footer">
        <button class="btn primary" aria-disabled=${!ready} data-saving=${busy ? "Sending" : undefined}>
          <span>${verb}</span>
        </button>
      </div>
    </form>
  `;
}

const DirectDialog = ({ title, submit, onClose, onDone, ...form }) => html`
  <${Dialog} title=${title} onClose=${onClose}>
    <${DirectForm} ...${form} submit=${(value) => submit(value).then((result) => (onClose(), onDone?.(result)))} />
  <//>
`;

/** openDirectForm shows a DirectForm until its submit succeeds. Then onDone gets the result. */
export const openDirectForm = (props) => openDialog(DirectDialog, props);

/** Copyable shows the values of an object under their names. It skips empty ones. */
export const Copyable = ({ values }) =>
  Object.entries(values).map(
    ([name, text]) => text && html`<div class="field"><span>${name}</span><${CommandLine} text=${text} /></div>`,
  );

const ResultDialog = ({ title, text, values, onClose }) => html`
  <${Dialog} title=${title} onClose=${onClose}>
    <div class="form"><p>${text}</p><${Copyable} values=${values} /></div>
    <div class="form-footer"><button class="btn primary" onClick=${onClose}>Done</button></div>
  <//>
`;

/** showOnce shows values that the page does not keep, such as a new secret. */
export const showOnce = (title, values, text = "Copy it now. This page does not show it again.") =>
  openDialog(ResultDialog, { title, text, values });

/** download saves the answer of a request as a file. */
export async function download(request, name) {
  const { data } = await send({ ...request, as: "blob" });
  saveFile(data, name);
}

/** saveFile offers a string or a blob as a download. */
export function saveFile(data, name) {
  const href = URL.createObjectURL(new Blob([data], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
