// The dialog that edits all settings of a level together.
import { html } from "../vendor/preact.js";
import { useEdit } from "../draft.js";
import { levelCommand } from "../levels.js";
import { MASK, same, typeOf } from "../schema.js";
import { may } from "../session.js";
import { fromYAML, toYAML } from "../yaml.js";
import { Dialog } from "../parts/dialog.js";
import { useDocument } from "../parts/edit-form.js";
import { Editor } from "../parts/editor.js";
import { ErrorMessage } from "../parts/error.js";
import { onSettings } from "../parts/setting-origin.js";
import { SaveText } from "../parts/text-edit.js";

export default function SettingsYAML({ level, onClose }) {
  const path = `${level.path}/settings/`;
  const source = useDocument(path, onSettings);
  const settings = source.data?.items ?? [];
  const indirect = settings.filter((setting) => setting.link || setting.property || setting.hosts);
  const additions = settings.filter(({ add }) => add).map(({ key }) => key);
  const values = Object.fromEntries(
    settings.filter((setting) => !indirect.includes(setting)).map(({ key, value }) => [key, value ?? null]),
  );
  // Any line may be a secret, so this draft is not stored.
  const edit = useEdit(`${path} yaml`, source.data && (same(values, {}) ? "" : toYAML(values)), {
    schemaOf: () => ({ secret: true }),
  });
  const parsed = fromYAML(edit.value ?? "");
  const wanted = parsed.value ?? {};
  const error = parsed.error ?? (typeOf(wanted) === "object" ? "" : "Write one setting per line, as key: value.");
  const kept = indirect
    .filter(({ key }) => !Object.hasOwn(wanted, key))
    .map(({ key, value, link, property, hosts }) => (hosts ? { key, hosts } : { key, value, link, property }));
  const toSetting = ([key, value]) => ({
    key,
    value,
    sealed: value === MASK ? settings.find((old) => old.key === key)?.sealed : undefined,
  });
  const body = { newOrUpdatedSettings: [...kept, ...Object.entries(wanted).map(toSetting)] };
  const deletes = may("secrets", level.flags.org, level.flags.env, level.flags.host);
  const request = error ? null : { method: "PUT", path, query: { no_delete: !deletes }, body };
  const done = () => {
    edit.discard();
    onClose();
  };
  return html`
    <${Dialog} title="Settings of ${level.name}" wide onClose=${onClose}>
      <div class="form">
        <p class="muted">
          One setting per line, as key: value. ${
            deletes && "Removing a line deletes its setting."
          } Links, lists of hosts and masked secrets stay.
        </p>
        ${
          additions.length > 0 &&
          html`<p class="muted">These settings add to the inherited value: ${additions.join(", ")}.</p>`
        }
        <div class="entry tall">
          ${
            source.data &&
            html`
              <${Editor}
                label="Settings as YAML"
                path="settings.yaml"
                value=${edit.value}
                onChange=${edit.set}
                error=${error}
                line=${parsed.line}
              />
            `
          }
        </div>
        <${ErrorMessage} error=${source.error ?? error} />
      </div>
      <${SaveText}
        edit=${edit}
        source=${source}
        request=${request}
        command=${levelCommand(level, ["setting", "set", "KEY=VALUE"], { method: "POST" })}
        onDone=${done}
      />
    <//>
  `;
}
