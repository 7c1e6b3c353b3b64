// The controls of parts/form.js. Each takes schema, value, onChange, and the attributes that tie it to its label.
import { html, useState } from "../vendor/preact.js";
import { brief, isSecret, parseExact, same, toNumber, toText } from "../schema.js";
import { Editor } from "./editor.js";

const placeholder = (schema) => toText(schema.default) || undefined;

function parseScalar(schema, text) {
  return ["integer", "number"].includes(schema.type) ? toNumber(text.trim()) : text;
}

function Line({ schema, value, onChange, attributes }) {
  const numeric = schema.type !== "string";
  const change = (text) => onChange(numeric && text === "" ? undefined : parseScalar(schema, text));
  const list = Array.isArray(schema.examples) ? `${attributes.id}-examples` : undefined;
  const keepLines = (event) => {
    const pasted = event.clipboardData.getData("text");
    if (numeric || !pasted.trim().includes("\n")) return;
    event.preventDefault(); // the input would join the lines of a key or a certificate
    onChange(pasted);
  };
  return html`
    <input
      class=${numeric || schema.code ? "in mono" : "in"}
      type=${isSecret(schema) ? "password" : "text"}
      spellcheck=${false}
      list=${list}
      inputmode=${numeric ? "decimal" : undefined}
      autocomplete=${isSecret(schema) ? "new-password" : "off"}
      ...${attributes}
      placeholder=${placeholder(schema)}
      value=${toText(value)}
      onInput=${(event) => change(event.target.value)}
      onPaste=${keepLines}
    />
    ${
      list &&
      html`
        <datalist id=${list}>${schema.examples.map((example) => html`<option value=${toText(example)} />`)}</datalist>
      `
    }
  `;
}

function Mask({ onChange, attributes, label }) {
  const replace = () => {
    onChange(undefined);
    requestAnimationFrame(() => document.getElementById(attributes.id)?.focus());
  };
  return html`
    <div class="row">
      <input class="in mono grow" readonly value="••••••" ...${attributes} />
      <button type="button" class="btn" aria-label=${`Replace ${label}`} onClick=${replace}>Replace</button>
    </div>
  `;
}

function Switch({ schema, value, onChange, attributes }) {
  return html`
    <input
      type="checkbox"
      role="switch"
      class="switch"
      checked=${toText(value ?? schema.default) === "true"}
      onChange=${(event) => onChange(event.target.checked)}
      ...${attributes}
    />
  `;
}

/**
 * Radio buttons for up to four short values, else a select. `enumNames` of the schema are shown in place of the values.
 */
function Choice({ schema, value, onChange, attributes, label }) {
  const names = schema.enum.map((option, i) => toText(schema.enumNames?.[i]) || brief(option));
  const chosen = schema.enum.map(toText).indexOf(toText(value ?? schema.default));
  if (names.length > 4 || names.length < 2 || names.join("").length > 44 || schema.select) {
    return html`
      <select
        class="in"
        value=${chosen}
        onChange=${(event) => onChange(schema.enum[event.target.value])}
        ...${attributes}
      >
        ${chosen < 0 && html`<option value="-1">${toText(value) || "Choose"}</option>`}
        ${names.map((name, i) => html`<option value=${i}>${name}</option>`)}
      </select>
    `;
  }
  return html`
    <div class="choices" role="radiogroup" aria-label=${label} ...${attributes}>
      ${names.map(
        (name, i) =>
          html`
            <label>
              <input
                type="radio"
                name=${attributes.id}
                checked=${i === chosen}
                onChange=${() => onChange(schema.enum[i])}
              />
              ${name}
            </label>
          `,
      )}
    </div>
  `;
}

function Checks({ schema, value, onChange, label }) {
  const chosen = value ?? [];
  const toggle = (item) =>
    onChange(chosen.includes(item) ? chosen.filter((other) => other !== item) : [...chosen, item]);
  const position = (item) =>
    schema.numbered &&
    chosen.length > 1 &&
    chosen.includes(item) &&
    html` <span class="tag on">${chosen.indexOf(item) + 1}</span>`;
  const box = (item, i) => html`
    <label class="check">
      <input type="checkbox" checked=${chosen.includes(item)} onChange=${() => toggle(item)} />
      <span>${toText(schema.items.enumNames?.[i] ?? item)}${position(item)}</span>
    </label>
  `;
  return html`<div class="checks" role="group" aria-label=${label}>${schema.items.enum.map(box)}</div>`;
}

/** A text area that keeps the text as it was typed, for as long as that means the value. */
function Parsed({ schema, value, onChange, attributes, parse, text }) {
  const [typed, setTyped] = useState(text);
  const shown = same(parse(typed), value) ? typed : text;
  const change = (event) => {
    setTyped(event.target.value);
    onChange(parse(event.target.value));
  };
  const rows = Math.min(Math.max(shown.split("\n").length, 2), 14);
  return html`
    <textarea
      class="in mono"
      spellcheck=${false}
      rows=${rows}
      placeholder=${placeholder(schema)}
      value=${shown}
      onInput=${change}
      ...${attributes}
    />
  `;
}

function Lines(props) {
  const parse = (text) =>
    text
      .split("\n")
      .filter(Boolean)
      .map((line) => parseScalar(props.schema.items, line));
  return html`<${Parsed} ...${props} parse=${parse} text=${(props.value ?? []).map(toText).join("\n")} />`;
}

function parseJSON(text) {
  try {
    return text.trim() ? parseExact(text) : undefined;
  } catch {
    return { $unparsed: text };
  }
}

function Json(props) {
  return html`
    <${Parsed}
      ...${props}
      parse=${parseJSON}
      text=${toText(props.value?.$unparsed ?? JSON.stringify(props.value, null, 2))}
    />
  `;
}

function Multiline({ value, onChange, label }) {
  return html`<${Editor} value=${toText(value)} onChange=${onChange} label=${label} />`;
}

/** The control for each kind of field. */
export const controls = {
  text: Line,
  number: Line,
  mask: Mask,
  switch: Switch,
  choice: Choice,
  checks: Checks,
  lines: Lines,
  json: Json,
  multiline: Multiline,
};
