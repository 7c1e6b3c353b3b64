import { html } from "../vendor/preact.js";
import { Conflict } from "./conflict.js";
import { Discard } from "./edit-form.js";
import { WriteForm } from "./write.js";

/** What follows an editor once its text has changed: the plan and the buttons, or the three versions of a conflict. */
export function SaveText({ edit, source, request, command, path, onDone = edit.saved, onError = source.reload }) {
  if (!edit.dirty) return null;
  if (edit.conflict) return html`<div class="padded save-text"><${Conflict} edit=${edit} path=${path} /></div>`;
  return html`
    <div class="save-text">
      <${WriteForm}
        request=${request && { ...request, etag: source.etag }}
        verb="Save and apply"
        command=${command}
        buttons=${html`<${Discard} edit=${edit} />`}
        onDone=${onDone}
        onError=${onError}
      />
    </div>
  `;
}
