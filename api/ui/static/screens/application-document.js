// The tab Definition of an application. If it is expanded, this edits the whole application with its contents,
// beside the result on a host.
import { html, useEffect, useMemo, useRef, useState } from "../vendor/preact.js";
import { orgPath, send, STRICT, withQuery } from "../api.js";
import { CANNOT_CONVERT, isExpanded } from "../comodit.js";
import { useEdit } from "../draft.js";
import { written } from "../application.js";
import { command } from "../text.js";
import { fromYAML, toYAML } from "../yaml.js";
import { CopyButton } from "../parts/copy.js";
import { useDocument } from "../parts/edit-form.js";
import { Editor } from "../parts/editor.js";
import { ErrorMessage } from "../parts/error.js";
import { Card } from "../parts/page.js";
import { ResultPane, useHostChoice, usePreview } from "../parts/preview.js";
import { SaveText } from "../parts/text-edit.js";
import DefinitionYAML from "./definition-yaml.js";

const typingMs = 300;

/**
 * Asks the server to convert between an application's YAML and its document, because only the server knows the short
 * forms. It returns {data, error, current}. While a request is under way, `current` is false and the rest is the
 * previous result.
 */
function useConversion(org, body, delayMs = 0) {
  const [result, setResult] = useState({ data: undefined, error: undefined, key: "" });
  const key = body ? JSON.stringify(body) : "";
  useEffect(() => {
    if (!key) return;
    const abort = new AbortController();
    const convert = () =>
      send({ method: "POST", path: orgPath(org, "_yaml"), body, signal: abort.signal }).then(
        ({ data }) => setResult({ data, error: undefined, key }),
        (error) => abort.signal.aborted || setResult({ data: undefined, error, key }),
      );
    const timer = setTimeout(convert, delayMs);
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [key]);
  return key ? { ...result, current: result.key === key } : { data: undefined, error: undefined, current: false };
}

function faultOf(edited, name) {
  if (!isExpanded(edited)) return CANNOT_CONVERT;
  return edited.name !== name && `Keep the name ${name}. Change the name in the menu of this page.`;
}

/**
 * Returns the line of the text that an error's first message is about, or 0. A line of a content counts from its
 * beginning.
 */
function errorLine({ line: lineInContent, paths: [path] }, text, lines) {
  const place = path?.match(/\w+/g) ?? [];
  const line = [3, 2, 1].map((length) => lines[place.slice(0, length).join(".")]).find(Boolean) ?? 0;
  const isInBlock = place.at(-1) === "content" && /:\s*\|/.test(text.split("\n")[line - 1] ?? "");
  return line + (isInBlock ? lineInContent : 0);
}

/** Reports whether a text may hold a secret: a password, or a change of the parameters. */
function maySpill(text, stored) {
  const { value, error } = fromYAML(text);
  const parameters = (doc) => JSON.stringify([doc?.defaults, doc?.parameters]);
  return (
    Boolean(error) ||
    /password: (?!true|["']?\*{8}|""|["']?\$\{)/.test(text) ||
    parameters(value) !== parameters(fromYAML(stored).value)
  );
}

/** Returns an expanded application, with only the values of its parameters. */
function resultText(doc) {
  const parameters = doc.parameters?.length
    ? Object.fromEntries(doc.parameters.map(({ key, value }) => [key, value ?? null]))
    : undefined;
  return toYAML({
    ...written(doc),
    format: undefined,
    name: undefined,
    description: undefined,
    compatibility: undefined,
    parameters,
  });
}

function Document({ definition, source, stored }) {
  const { org, name, path, writable } = definition;
  const edit = useEdit(`${path} document`, stored, { schemaOf: (text) => ({ secret: maySpill(text, stored) }) });
  const expansion = useConversion(org, edit.dirty && { name, yaml: edit.value }, typingMs);
  const edited = expansion.data?.document;
  const fault = expansion.error?.message ?? (edited && faultOf(edited, name));
  const choice = useHostChoice(definition, true);
  const body = edit.dirty ? edited && { application: name, document: edited } : { application: name, expand: true };
  const preview = usePreview(choice.host?.path, !fault && body, source.etag);
  const result = useMemo(() => (preview.data ? resultText(preview.data) : ""), [preview.data]);

  const [refusal, setRefusal] = useState({ text: "", error: undefined }); // of the plan
  const onError = (error) => {
    setRefusal({ text: edit.value, error });
    source.reload();
  };
  const error = (refusal.text === edit.value && refusal.error) || (preview.current && preview.error);
  const refused = error?.messages?.[0];
  const line = refused && edited && !fault ? errorLine(error, edit.value, expansion.data.lines) : expansion.error?.line;
  const repeated = refusal.text === edit.value && refusal.error?.status === 400; // the plan says it
  const request =
    fault || !expansion.current ? null : { method: "PUT", path, query: { parts: true }, headers: STRICT, body: edited };
  return html`
    <${Card} class="workbench" title="${name}.yaml" actions=${html`<${CopyButton} text=${edit.value} />`}>
      <div class="panes">
        <div class="pane">
          <div class="pane-head">
            Application ${edit.dirty && html`<span class="tag on">Draft</span>`}
            ${line > 0 && html`<span class="tag error">Error in line ${line}</span>`}
            ${choice.none && html`<span class="end truncate">The result appears once there is a host.</span>`}
          </div>
          <${Editor}
            label="Definition"
            path="definition.yaml"
            value=${edit.value}
            onChange=${writable && edit.set}
            error=${fault || refused}
            line=${line}
          />
        </div>
        ${
          !choice.none &&
          html`
            <${ResultPane} choice=${choice}>
              <${ErrorMessage} error=${!repeated && preview.error?.message} />
              <${Editor} label="Result" path="result.yaml" value=${result} />
            <//>
          `
        }
      </div>
      <${ErrorMessage} error=${edit.dirty && !edit.conflict && fault} />
      ${
        writable &&
        html`
          <${SaveText}
            edit=${edit}
            source=${source}
            request=${request}
            path="definition.yaml"
            onError=${onError}
            command=${command("app", "edit", name, { org })}
          />
        `
      }
    <//>
  `;
}

export default function ApplicationDocument(definition) {
  const whole = isExpanded(definition.doc);
  const source = useDocument(whole && withQuery(definition.path, { contents: true }), { on: ["application"] });
  const printed = useConversion(definition.org, whole && source.data && { document: source.data });

  // A save must carry the ETag of the version that the editor shows, so keep the previous pair until the new text has
  // arrived.
  const shown = useRef(undefined);
  if (printed.current && printed.data) shown.current = { source, stored: printed.data.yaml };
  if (!whole) return html`<${DefinitionYAML} ...${definition} />`;
  if (!shown.current || printed.error) return html`<${ErrorMessage} error=${source.error ?? printed.error} />`;
  return html`<${Document} definition=${definition} ...${shown.current} />`;
}
