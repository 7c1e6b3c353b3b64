import { html } from "../vendor/preact.js";
import { shortcuts } from "../keyboard.js";
import { preferences, setPreference } from "../preferences.js";
import { Dialog } from "../parts/dialog.js";
import { Field } from "../parts/field.js";

const symbols = { ArrowDown: "↓", ArrowUp: "↑", Escape: "Esc" };

/** Shortcuts lists the table of shortcuts. */
export default function Shortcuts({ onClose }) {
  const line = ({ keys, text }) => html`
    <li class="row"><span class="grow">${text}</span>${keys.map((key) => html`<kbd>${symbols[key] ?? key}</kbd>`)}</li>
  `;
  const groups = Object.entries(Object.groupBy(shortcuts, (shortcut) => shortcut.group));
  return html`
    <${Dialog} title="Keyboard shortcuts" onClose=${onClose}>
      <div class="shortcuts">
        ${groups.map(([name, members]) => html`<section><h3>${name}</h3><ul>${members.map(line)}</ul></section>`)}
      </div>
      <div class="form-footer">
        <${Field}
          type="checkbox"
          label="Use single-letter shortcuts"
          value=${preferences.value.shortcuts}
          onInput=${(on) => setPreference("shortcuts", on)}
        />
      </div>
    <//>
  `;
}
