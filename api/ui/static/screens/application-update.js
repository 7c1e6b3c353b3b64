// The dialog that replaces a copy with the library's version.
import { html, useState } from "../vendor/preact.js";
import { apiPath, orgPath, withQuery } from "../api.js";
import { written } from "../application.js";
import { forYAML } from "../comodit.js";
import { MASK, toText } from "../schema.js";
import { command } from "../text.js";
import { toYAML } from "../yaml.js";
import { useDocument } from "../parts/edit-form.js";
import { Editor } from "../parts/editor.js";
import { ErrorMessage } from "../parts/error.js";
import { Field } from "../parts/field.js";
import { WriteDialog } from "../parts/write.js";

// an update does not change them, or they don't count as an edit
const KEPT = ["name", "copyOf", "drift", "driftAttempts", "driftWait"];

const compared = (doc) =>
  toYAML(Object.fromEntries(Object.entries(forYAML(written(doc))).filter(([key]) => !KEPT.includes(key))));

/** Returns a copy with the library's defaults in place of the masked defaults, which cannot be compared. */
function withDefaults(copy, { parameters = [] }) {
  const theirs = ({ key }) => parameters.find((other) => other.key === key);
  const shown = (own) => (toText(own.value).includes(MASK) && theirs(own) ? { ...own, value: theirs(own).value } : own);
  return { ...copy, parameters: copy.parameters.map(shown) };
}

export default function UpdateApplication({ org, name, onClose }) {
  const path = orgPath(org, "purchased", "applications", name);
  const copy = useDocument(path, { on: ["application"] });
  const ours = useDocument(withQuery(orgPath(org, "applications", name), { contents: true }), { on: ["application"] });
  const theirs = useDocument(copy.data && apiPath("store", "applications", copy.data.published), { on: [] });
  const [force, setForce] = useState(false);
  const loaded = ours.data && theirs.data;
  const request =
    loaded && (force || !copy.data?.edited) ? { method: "PUT", path, body: { forceUpdate: force } } : null;
  return html`
    <${WriteDialog}
      title="Update ${name} from the library"
      verb="Update"
      wide
      request=${request}
      danger=${force}
      onClose=${onClose}
      command=${command("library", "upgrade", name, { force, org })}
    >
      <${ErrorMessage} error=${copy.error ?? ours.error ?? theirs.error} />
      <p class="muted">Red lines are removed, green lines are added. Settings, the name and the drift mode stay.</p>
      <div class="entry tall">
        ${
          loaded &&
          html`
            <${Editor}
              label="Difference"
              path="application.yaml"
              original=${compared(withDefaults(ours.data, theirs.data.definition))}
              value=${compared(theirs.data.definition)}
            />
          `
        }
      </div>
      ${
        copy.data?.edited &&
        html`<${Field} type="checkbox" label="Overwrite the edits of this copy" value=${force} onInput=${setForce} />`
      }
    <//>
  `;
}
