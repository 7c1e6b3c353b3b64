// The tab Definition of an application. In format 2 it edits the whole application with its contents, beside the result on a host.
import { html, useMemo, useState } from "../vendor/preact.js";
import { STRICT, withQuery } from "../api.js";
import { useEdit } from "../draft.js";
import { isFormat2, placeOf, written } from "../format2.js";
import { typeOf } from "../schema.js";
import { command } from "../text.js";
import { fromYAML, lineOf, toYAML } from "../yaml.js";
import { CopyButton } from "../parts/copy.js";
import { useDocument } from "../parts/edit-form.js";
import { Editor } from "../parts/editor.js";
import { ErrorMessage } from "../parts/error.js";
import { Card } from "../parts/page.js";
import { ResultPane, useHostChoice, usePreview } from "../parts/preview.js";
import { SaveText } from "../parts/text-edit.js";
import DefinitionYAML, { maySpill } from "./definition-yaml.js";

function faultOf(edited, name) {
  if (!edited || typeOf(edited) !== "object") return "Write the document as key: value.";
  if (!isFormat2(edited)) return "Keep the line format: 2.";
  return edited.name !== name && `Keep the line name: ${name}. Change the name in the menu of this page.`;
}

/** Returns the line of the text that a message of the server is about, or 0. A line of a content counts from its beginning. */
function errorLine(message, text, doc) {
  const place = placeOf(message, doc);
  return lineOf(text, place, place.at(-1) === "content" ? Number(message.match(/line (\d+)/)?.[1] ?? 0) : 0);
}

/** Returns an expanded application, with only the values of its parameters. */
function resultText(doc) {
  const parameters = doc.parameters?.length ? Object.fromEntries(doc.parameters.map(({ key, value }) => [key, value ?? null])) : undefined;
  return toYAML({ ...written(doc), format: undefined, name: undefined, description: undefined, compatibility: undefined, parameters });
}

function Document({ definition, source }) {
  const { org, name, path, writable } = definition;
  const shown = useMemo(() => written(source.data), [source.data]);
  const current = useMemo(() => toYAML(shown), [shown]);
  const edit = useEdit(`${path} document`, current, { schemaOf: (text) => ({ secret: maySpill(text, shown) }) });
  const parsed = useMemo(() => fromYAML(edit.value), [edit.value]);
  const fault = parsed.error ?? faultOf(parsed.value, name);
  const choice = useHostChoice(definition, true);
  const body = edit.dirty ? { application: name, document: parsed.value } : { application: name, expand: true };
  const preview = usePreview(choice.host?.path, !fault && body, source.etag);
  const result = useMemo(() => (preview.data ? resultText(preview.data) : ""), [preview.data]);

  const [refusal, setRefusal] = useState({ text: "", error: undefined }); // of the plan
  const onError = (error) => {
    setRefusal({ text: edit.value, error });
    source.reload();
  };
  const refused = ((refusal.text === edit.value && refusal.error) || (preview.current && preview.error))?.messages?.[0];
  const line = fault || !refused ? undefined : errorLine(refused, edit.value, parsed.value);
  const repeated = refusal.text === edit.value && refusal.error?.status === 400; // the plan says it
  const request = fault ? null : { method: "PUT", path, query: { parts: true }, headers: STRICT, body: parsed.value };
  return html`
    <${Card} class="workbench" title="${name}.yaml" actions=${html`<${CopyButton} text=${edit.value} />`}>
      <div class="panes">
        <div class="pane">
          <div class="pane-head">
            Application ${edit.dirty && html`<span class="tag on">Draft</span>`}
            ${line > 0 && html`<span class="tag error">Error in line ${line}</span>`}
            ${choice.none && html`<span class="end truncate">The result appears once there is a host.</span>`}
          </div>
          <${Editor} label="Definition" path="definition.yaml" value=${edit.value} onChange=${writable && edit.set} error=${fault || refused} line=${line} />
        </div>
        ${
          !choice.none &&
          html`<${ResultPane} choice=${choice}>
            <${ErrorMessage} error=${!repeated && preview.error?.message} />
            <${Editor} label="Result" path="result.yaml" value=${result} />
          <//>`
        }
      </div>
      <${ErrorMessage} error=${edit.dirty && !edit.conflict && fault} />
      ${
        writable &&
        html`<${SaveText} edit=${edit} source=${source} request=${request} path="definition.yaml" onError=${onError}
          command=${command("application", "edit", name, { org })} />`
      }
    <//>
  `;
}

export default function ApplicationDocument(definition) {
  const whole = isFormat2(definition.doc);
  const source = useDocument(whole && withQuery(definition.path, { contents: true }), { on: ["application"] });
  if (!whole) return html`<${DefinitionYAML} ...${definition} />`;
  return source.data ? html`<${Document} definition=${definition} source=${source} />` : html`<${ErrorMessage} error=${source.error} />`;
}
