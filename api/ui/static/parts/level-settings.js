import { html } from "../vendor/preact.js";
import { levelCommand } from "../levels.js";
import { param, urlWith } from "../router.js";
import { brief, hasSecrets, MASK } from "../schema.js";
import { count } from "../text.js";
import { useDocument } from "./edit-form.js";
import { Icon } from "./icon.js";
import { List } from "./list.js";
import { EmptyState } from "./page.js";
import { openScreenDialog, Screen } from "./screen.js";
import { closed, onSettings } from "./setting-origin.js";
import { siteColumn } from "./site.js";

/** Returns what a setting or a candidate holds, for a table cell. */
export const settingText = (setting) =>
  (setting.add && `adds ${brief(setting.value)}`) ||
  setting.link ||
  setting.property ||
  (setting.hosts ? `${count(setting.value?.length ?? 0, "host")}: ${setting.hosts}` : brief(setting.value));

const about = (parameter) =>
  [parameter?.name !== parameter?.key && parameter.name, parameter?.description].filter(Boolean).join(" · ");

/** The marks after the key of a secret, or of a setting whose value comes from elsewhere. */
export function Marks({ secret, linked }) {
  const mark = (icon, word) =>
    html`<span class="mark" role="img" aria-label=${word} title=${word}><${Icon} name=${icon} /></span>`;
  return html`${secret && mark("lock", "Secret")}${linked && mark("link", "Linked")}`;
}

/** The buttons that add a setting to a level, and edit all of them. */
export const SettingButtons = ({ level }) =>
  level.writable &&
  html`
    <button class="btn" onClick=${() => openScreenDialog("settings-yaml", { level })}>Edit as YAML</button>
    <a class="btn" href=${urlWith({ ...closed, add: "1" })}>Add setting</a>
  `;

/**
 * The settings of one level, and the form of the selected one. With `withDefaults` the parameters that are not set have
 * rows, too.
 */
export function LevelSettings({ level, parameters, withDefaults, children }) {
  const source = useDocument(`${level.path}/settings/`, onSettings);
  const own = source.data?.items;
  const unset = withDefaults ? parameters.filter(({ key }) => !own?.some((setting) => setting.key === key)) : [];
  const rows = own && [...own, ...unset].sort((a, b) => a.key.localeCompare(b.key));
  const name = param("key");
  const keyCell = (row) => html`
    <a class="name" href=${urlWith({ ...closed, key: row.key })} aria-current=${row.key === name || undefined}>
      ${row.key}
    </a>
    <${Marks}
      secret=${hasSecrets(row.schema)}
      linked=${row.link || row.property || row.hosts || row.value?.$setting}
    /> ${row.schema?.final && html`<span class="tag">Final</span>`}
    ${row.sealed && html`<span class="tag">Sealed</span>`} ${row.generated && html`<span class="tag">Generated</span>`}
    ${row.problem && html`<span class="tag error" title=${row.problem}>Out of date</span>`}
  `;
  const valueCell = (row) => {
    if (!unset.includes(row)) return html`<span class="effective">${settingText(row)}</span>`;
    return html`
      <span class="muted">
        ${["", MASK].includes(row.value ?? "") ? "Not set" : html`<code>${brief(row.value)}</code> by default`}
      </span>
    `;
  };
  const columns = [
    { title: "Key", value: (row) => row.key, cell: keyCell, class: "truncate", width: "24%" },
    { title: "Value", value: settingText, cell: valueCell, class: "truncate", width: "26%" },
    siteColumn(rows),
    {
      title: "Description",
      value: (row) => about(parameters?.find(({ key }) => key === row.key.split(":").at(-1))),
      class: "muted truncate optional",
    },
  ];
  const empty = html`
    <${EmptyState}
      title="No settings here"
      text="A setting gives templates a value on all hosts of this level. A more specific level overrides it."
      command=${level.writable && levelCommand(level, ["setting", "set", "KEY=VALUE"], { method: "POST" })}
    >
      ${level.writable && !param("add") && html`<a class="btn primary" href=${urlWith({ add: "1" })}>Add setting</a>`}
    <//>
  `;
  const open = parameters && (name || param("add"));
  const form = { name, levels: [level], parameters, effective: unset.find(({ key }) => key === name) };
  return html`
    <div class=${open ? "cols aside" : ""}>
      <div class="stack">
        <div class="level-settings">
          <${List}
            source=${source}
            rows=${rows}
            noun="setting"
            columns=${columns}
            rowKey=${(row) => row.key}
            empty=${empty}
          />
        </div>
        ${children}
      </div>
      ${open && html`<${Screen} key=${level.path + name} file="setting-form" props=${form} />`}
    </div>
  `;
}
