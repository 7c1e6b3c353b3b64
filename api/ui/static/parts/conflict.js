import { html, useMemo } from "../vendor/preact.js";
import { merge as mergeLines } from "../vendor/diff3.js";
import { changedFields, same } from "../schema.js";
import { Editor } from "./editor.js";

/**
 * Merges two edits of a text by lines, or of an object by fields. It returns undefined if both changed the same part.
 */
export function merge(yours, base, theirs) {
  if (typeof yours === "string") {
    const { conflict, result } = mergeLines(yours.split("\n"), base.split("\n"), theirs.split("\n"));
    return conflict ? undefined : result.join("\n");
  }
  const changed = changedFields(base, yours);
  if (Object.keys(changed).some((key) => !same(theirs[key], base[key]) && !same(theirs[key], yours[key])))
    return undefined;
  return { ...theirs, ...changed };
}

/**
 * Shows the three versions of an edit (see useEdit) that conflicts with someone else's. `hide` removes secrets from a
 * version.
 */
export function Conflict({ edit, path, hide = (value) => value }) {
  const { value, base, theirs } = edit;
  const merged = useMemo(() => merge(value, base, theirs), [value, base, theirs]);
  const text = (version) => (typeof version === "string" ? version : JSON.stringify(hide(version), null, 2));
  const pane = (title, version, original) => html`
    <div>
      <b>${title}</b>
      <${Editor} label=${title} value=${text(version)} original=${original} path=${path} />
    </div>
  `;
  const advice =
    merged === undefined
      ? "You changed the same part: copy what you need into yours, then keep it."
      : "The changes can be merged.";
  return html`
    <div class="conflict stack">
      <div class="row wrap">
        <p class="notice drift" role="alert">Someone else changed this while you were editing. ${advice}</p>
        ${
          merged !== undefined &&
          html`<button type="button" class="btn" onClick=${() => edit.resolve(merged)}>Merge both</button>`
        }
        <button type="button" class="btn" onClick=${() => edit.resolve(value)}>Keep yours</button>
        <button type="button" class="btn" onClick=${edit.discard}>Take theirs</button>
      </div>
      <div class="versions">
        ${pane("Yours", value, text(base))}
        ${pane("Theirs", theirs, text(base))}
        ${pane("Base", base)}
      </div>
    </div>
  `;
}
