// The dialog that adds an application: an empty one, or a copy from the library.
import { html, useState } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { asExpanded } from "../comodit.js";
import { formOf } from "../schema.js";
import { command, sentence } from "../text.js";
import { Dialog } from "../parts/dialog.js";
import { useDocument } from "../parts/edit-form.js";
import { ErrorMessage } from "../parts/error.js";
import { SchemaForm } from "../parts/form.js";
import { defaultText } from "../parts/library.js";
import { namedFields } from "../parts/named.js";
import { WriteForm } from "../parts/write.js";

/** Describes an application of the library, with its parameters. */
function LibraryEntry({ entry: { name, description, definition, tested, expected } }) {
  const row = (parameter) => html`
    <div>
      <dt><code>${parameter.key}</code><code class="muted truncate">${defaultText(parameter)}</code></dt>
      <dd class="muted">${sentence(parameter.description).replaceAll("`", "")}</dd>
    </div>
  `;
  return html`
    <div class="library-entry">
      <p>${sentence(description)}</p>
      <p class="muted">Tested on ${tested.join(", ")}. Expected to work on ${expected.join(", ")}.</p>
      ${
        definition.parameters?.length > 0 &&
        html`<dl tabindex="0" aria-label="Parameters of ${name}">${definition.parameters.map(row)}</dl>`
      }
    </div>
  `;
}

function writeOf(org, entry, { name, description }) {
  if (!entry) {
    const request = {
      method: "POST",
      path: orgPath(org, "applications", ""),
      body: asExpanded({ name, description }),
    };
    return { request, line: command("app", "create", { f: `${name}.yaml`, org }) };
  }
  const request = {
    method: "POST",
    path: orgPath(org, "purchased", "applications", ""),
    body: { published: entry.uuid, name },
  };
  return { request, line: command("library", "add", entry.name, { name: name !== entry.name && name, org }) };
}

/**
 * AddApplication calls onDone with the name of the new application. initial names the library's application to start
 * with.
 */
export default function AddApplication({ org, initial = "", onDone, onClose }) {
  const library = useDocument("/store/applications/", { on: [] });
  const [chosen, setChosen] = useState(initial);
  const entry = library.data?.items.find(({ name }) => name === chosen);
  const [value, setValue] = useState({ name: initial, description: undefined });
  const { request, line } = writeOf(org, entry, value);
  const choose = (other) => {
    setChosen(other?.name ?? "");
    if (value.name === (entry?.name ?? "")) setValue({ ...value, name: other?.name ?? "" });
  };
  const choice = (other, title, text) => html`
    <button type="button" aria-pressed=${other?.name === entry?.name} title=${text} onClick=${() => choose(other)}>
      <b>${title}</b> <small class="muted truncate">${text}</small>
    </button>
  `;
  const fields = (errors) => html`
    <${SchemaForm}
      schema=${formOf(entry ? { name: namedFields.name } : namedFields)}
      value=${value}
      onChange=${setValue}
      errors=${errors}
    />
    ${entry && html`<${LibraryEntry} entry=${entry} />`}
  `;
  const done = () => {
    onClose();
    onDone(value.name);
  };
  return html`
    <${Dialog} title="Add application" wide onClose=${onClose}>
      <div class="library">
        <div class="library-choices" role="group" aria-label="Begin with">
          ${choice(undefined, "Empty application", "Write your own")}
          <h3>Library</h3>
          <${ErrorMessage} error=${library.error} />
          ${library.data?.items.map((other) => choice(other, other.name, other.description))}
        </div>
        <${WriteForm}
          request=${value.name && (entry || !chosen) ? request : null}
          verb="Add"
          command=${line}
          fields=${fields}
          onDone=${done}
          onCancel=${onClose}
        />
      </div>
    <//>
  `;
}
