import { html, useId, useState } from "../vendor/preact.js";
import { fault, fieldKind, isRequired, isSecret, propertyOf, toText } from "../schema.js";
import { controls } from "./fields.js";

const HINTS = { lines: "One per line.", json: "As JSON." };

/** @typedef {{message: string, path: string}} FieldError */

/**
 * The fields for a value with a JSON Schema. Parts of the value that the schema does not name are kept.
 * Our own words of a schema: `code` for a fixed-width font, `half` for half the width, `select` and `enumNames` for
 * choices, `numbered` to show the order of checked items, `clear` for the label of a button that removes an object.
 * Each of the server's `errors` appears at the field that its path leads to, or else below the form.
 * @param {{schema: any, value: any, onChange: (value: any) => void, label?: string, errors?: FieldError[]}} props
 */
export function SchemaForm(props) {
  return html`<div class="entries"><${Field} ...${props} /></div>`;
}

function Field({ schema, value, onChange, label = "", errors = [], required = false }) {
  const id = useId();
  const [touched, setTouched] = useState(false);
  const kind = fieldKind(schema, value);
  const own = fault(schema, value, required && touched);
  const faults = own ? [{ message: own, path: "" }] : (errors ?? []);
  const help = toText(schema.description) || HINTS[kind];
  if (kind === "group" || kind === "table") {
    const parts = html`
      <${kind === "group" ? Group : Items} schema=${schema} value=${value} onChange=${onChange} errors=${faults} />
    `;
    if (!label) return parts;
    return html`
      <fieldset class="entries">
        <legend>${label}</legend>
        ${help && html`<small>${help}</small>`}${parts}
        ${
          schema.clear &&
          html`
            <div>
              <button type="button" class="btn s" onClick=${() => onChange(undefined)}>${toText(schema.clear)}</button>
            </div>
          `
        }
      </fieldset>
    `;
  }
  const change = (next) => {
    setTouched(true);
    onChange(next);
  };
  const attributes = {
    id,
    "aria-describedby": `${id}-notes`,
    "aria-invalid": faults.length > 0,
    "aria-required": required || undefined,
  };
  return html`
    <div class="entry entry-${kind} ${schema.half ? "half" : ""}">
      <label for=${id}>${label}</label>
      <${controls[kind]} schema=${schema} value=${value} onChange=${change} label=${label} attributes=${attributes} />
      <div id="${id}-notes" class="entry-notes">
        <${Faults} errors=${faults} />
        ${help && html`<small>${help}</small>`}
      </div>
    </div>
  `;
}

function Faults({ errors }) {
  return errors.map(({ message }) => html`<small class="fault" role="alert">${message}</small>`);
}

function Group({ schema, value, onChange, errors }) {
  const keys = Object.keys(schema.properties);
  // A form may show the fields of a nested object without the object, so any step of a path can match.
  const keyOf = ({ path }) => path.split(/[.[\]]/).find((step) => keys.includes(step));
  const errorsOf = (key) => errors.filter((error) => keyOf(error) === key);
  const field = (key) => {
    const part = schema.properties[key];
    return html`
      <${Field}
        key=${key}
        schema=${isSecret(schema) ? { ...part, secret: true } : part}
        label=${toText(part.pretty ?? part.title ?? key)}
        value=${propertyOf(value, key)}
        required=${isRequired(schema, key)}
        errors=${errorsOf(key)}
        onChange=${(next) => onChange({ ...value, [key]: next })}
      />
    `;
  };
  const advanced = keys.filter((key) => schema.properties[key].advanced && !isRequired(schema, key));
  const wrong = advanced.some((key) => errorsOf(key).length > 0);
  const openIfWrong = (details) => {
    if (details && wrong) details.open = true;
  };
  return html` ${keys.filter((key) => !advanced.includes(key)).map(field)}
  ${
    advanced.length > 0 &&
    html`
      <details ref=${openIfWrong}>
        <summary>Advanced</summary>
        <div class="entries">${advanced.map(field)}</div>
      </details>
    `
  }
  <${Faults} errors=${errorsOf(undefined)} />`;
}

/** A list of objects, each named by the property that is marked with `index`. */
function Items({ schema, value, onChange, errors }) {
  const items = value ?? [];
  const { properties, pretty } = schema.items;
  const index = Object.keys(properties).find((key) => properties[key].index && !isSecret(properties[key]));
  const noun = toText(pretty) || "Item";
  const row = (item, i) => {
    const name = toText(propertyOf(item, index)) || `${noun} ${i + 1}`;
    return html`
      <div class="entry-item" role="group" aria-label=${name}>
        <div class="row">
          <b class="grow truncate">${name}</b>
          <button
            type="button"
            class="btn quiet s"
            aria-label=${`Remove ${name}`}
            onClick=${() => onChange(items.toSpliced(i, 1))}
          >
            Remove
          </button>
        </div>
        <${Field} schema=${schema.items} value=${item} onChange=${(next) => onChange(items.with(i, next))} />
      </div>
    `;
  };
  return html` ${items.map(row)}
  <div>
    <button type="button" class="btn s" onClick=${() => onChange([...items, {}])}>Add ${noun.toLowerCase()}</button>
  </div>
  <${Faults} errors=${errors} />`;
}
