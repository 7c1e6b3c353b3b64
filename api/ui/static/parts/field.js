import { html } from "../vendor/preact.js";

/**
 * Field is a labeled control: a select if it has options (texts, or {value, label}), a textarea if it is multiline,
 * else an input. onInput gets the value. Other properties go to the control.
 */
export function Field({ label, help, value, onInput, options, multiline, ...rest }) {
  const note = help && html`<small>${help}</small>`;
  if (rest.type === "checkbox") {
    const change = (event) => onInput(event.target.checked);
    return html`<label class="check"><input checked=${value} onChange=${change} ...${rest} />${label}${note}</label>`;
  }
  const change = (event) => onInput?.(event.target.value);
  const props = { class: "in", value, onInput: change, ...rest };
  const option = (item) => html`<option value=${item.value ?? item}>${item.label ?? item}</option>`;
  let control = html`<input autocomplete="off" ...${props} />`;
  if (options) control = html`<select onChange=${change} ...${props}>${options.map(option)}</select>`;
  if (multiline) control = html`<textarea rows="5" ...${props} />`;
  return html`<label class="field"><span>${label}</span>${control}${note}</label>`;
}
