// The tab Settings of a platform or distribution.
import { html } from "../vendor/preact.js";
import { levelAt } from "../levels.js";
import { LevelSettings, SettingButtons } from "../parts/level-settings.js";

export default function DefinitionSettings({ org, kind, name, doc }) {
  const level = levelAt(org, `${kind}s`, name);
  level.writable &&= !doc.locked;
  return html`
    <div class="tab-actions"><${SettingButtons} level=${level} /></div>
    <${LevelSettings} level=${level} parameters=${doc.parameters} withDefaults />
  `;
}
