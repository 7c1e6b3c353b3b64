// The tab Definition: the whole document as YAML.
import { html, useMemo } from "../vendor/preact.js";
import { STRICT } from "../api.js";
import { forYAML } from "../comodit.js";
import { useEdit } from "../draft.js";
import { authored } from "../application.js";
import { same, typeOf } from "../schema.js";
import { command, commandOf, sentence } from "../text.js";
import { fromYAML, toYAML } from "../yaml.js";
import { CopyButton } from "../parts/copy.js";
import { Editor } from "../parts/editor.js";
import { ErrorMessage } from "../parts/error.js";
import { Card } from "../parts/page.js";
import { SaveText } from "../parts/text-edit.js";

const COLLECTIONS = ["files", "parameters", "settings"]; // an update of the document ignores them

function shownOf(kind, doc) {
  const fields = authored({ name: doc.name, description: doc.description, ...doc });
  const shown = kind === "application" ? forYAML(fields) : fields;
  for (const key of COLLECTIONS) shown[key] &&= shown[key].map(authored);
  return shown;
}

function faultOf(edited, shown) {
  if (!edited || typeOf(edited) !== "object") return "Write the document as key: value.";
  if (edited.name !== shown.name) return "Change the name in the menu of this page.";
  const changed = COLLECTIONS.find((key) => !same(edited[key], shown[key]));
  return changed && `Change the ${changed} on the ${sentence(changed)} tab, because they are saved separately.`;
}

/** Returns the update. The API keeps a field that is absent, so one that the user has removed is sent empty. */
function bodyOf(edited, shown) {
  const emptied = Object.entries(shown).map(([key, value]) => [key, { array: [], string: "" }[typeOf(value)] ?? null]);
  const body = { ...Object.fromEntries(emptied), ...edited };
  for (const key of COLLECTIONS) delete body[key];
  return body;
}

/** Reports whether a text may hold a secret: a password, or a change of the settings or parameters. */
function maySpill(text, shown) {
  const kept = (key) => !shown[key] || text.includes(toYAML({ [key]: shown[key] }));
  return /password: (?!true|""|"\*{8}")/.test(text) || !kept("settings") || !kept("parameters");
}

export default function DefinitionYAML({ org, kind, name, path, doc, source, writable }) {
  const shown = shownOf(kind, doc);
  const current = useMemo(() => toYAML(shown), [doc]);
  const edit = useEdit(`${path} yaml`, current, { schemaOf: (text) => ({ secret: maySpill(text, shown) }) });
  const parsed = fromYAML(edit.value);
  const error = parsed.error ?? faultOf(parsed.value, shown);
  const request = error ? null : { method: "PUT", path, headers: STRICT, body: bodyOf(parsed.value, shown) };
  return html`
    <${Card}
      class="workbench"
      title="${name}.yaml"
      note=${edit.dirty && "Draft"}
      actions=${html`<${CopyButton} text=${edit.value} />`}
    >
      <div class="panes">
        <${Editor}
          label="Definition"
          path="definition.yaml"
          value=${edit.value}
          onChange=${writable && edit.set}
          error=${error}
          line=${parsed.line}
        />
      </div>
      <${ErrorMessage} error=${edit.dirty && !edit.conflict && error} />
      ${
        writable &&
        html`
          <${SaveText}
            edit=${edit}
            source=${source}
            request=${request}
            path="definition.yaml"
            command=${command(commandOf(kind), "edit", name, { org })}
          />
        `
      }
    <//>
  `;
}
