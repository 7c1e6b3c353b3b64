import { html, useLayoutEffect, useRef } from "../vendor/preact.js";
import { withQuery } from "../api.js";
import { useEdit } from "../draft.js";
import { levelCommand } from "../levels.js";
import { useData } from "../live.js";
import { setParams } from "../router.js";
import { describe, hasSecrets, toText, validate, withoutSecrets } from "../schema.js";
import { formSchema, fromForm, settingWords, toForm } from "../setting.js";
import { CloseButton, confirmDelete, useDocument } from "../parts/edit-form.js";
import { ErrorMessage } from "../parts/error.js";
import { SchemaForm } from "../parts/form.js";
import { notify } from "../parts/notification.js";
import { Card } from "../parts/page.js";
import { Screen } from "../parts/screen.js";
import { chosenLevel, closed, LevelChoice, onSettings, Origin, settingPath } from "../parts/setting-origin.js";
import { WriteForm } from "../parts/write.js";

/**
 * The card that edits the setting `name`, or adds one, at one of `levels`; the URL says at which, else it is
 * `preferred`. `parameters` are those that may declare it, and `effective` is its explanation, if any.
 */
export default function SettingForm({ name, levels, preferred, parameters, effective, children }) {
  const level = chosenLevel(levels, preferred);
  const list = useDocument(name && withQuery(`${level.path}/settings/`, { key: name }), { ...onSettings, keep: true });
  const existing = list.data?.items[0];
  const version = useData(existing && !list.loading && settingPath(level, name), onSettings);
  const schemaFor = (key) => {
    const declaring = parameters.filter(
      (parameter) => parameter.key === key || (level.kind === "role" && key?.endsWith(`:${parameter.key}`)),
    );
    const declared = declaring.find(hasSecrets) ?? declaring[0];
    return {
      description: declared?.description,
      ...declared?.schema,
      ...(existing ? existing.schema : effective?.schema),
    };
  };
  const schemaOf = (form) =>
    formSchema(form, schemaFor(name || form.key), !name && [...new Set(parameters.map(({ key }) => key))]);
  // A copy of a combined value would hide every later change of its parts, so a new setting starts as another addition.
  const isCombined = effective?.candidates?.some((candidate) => candidate.add && candidate.counts);
  const initial = existing ?? (isCombined ? { add: true } : undefined);
  const current = name && !list.data ? undefined : toForm(initial, schemaFor(name), effective?.value);
  const edit = useEdit(settingPath(levels.at(-1), name), current, { schemaOf, place: list.loading ? "" : level.path });
  const card = useRef(null);
  useLayoutEffect(
    () => card.current?.querySelector(".setting-value :is(input:not([type=radio]), textarea, select)")?.focus(),
    [!current],
  );
  if (!current) return html`<${ErrorMessage} error=${list.error} />`;

  const form = edit.value;
  const key = name || form.key;
  const schema = schemaFor(key);
  const body = fromForm(key, form, schema, existing);
  const filled =
    validate(schemaOf(form), form).length === 0 &&
    (form.value !== undefined || !["Value", "Addition"].includes(form.source));
  const ready = filled && !edit.conflict && !list.loading && (!existing || (edit.dirty && version.etag));
  const request = {
    method: existing ? "PUT" : "POST",
    path: settingPath(level, existing ? key : ""),
    etag: version.etag,
    body,
  };
  const close = () => {
    edit.discard();
    setParams(closed);
  };
  const done = (answer) => {
    close();
    if (!answer.headers.has("X-Muster-Rollout")) notify(`Saved ${key}`);
  };
  const remove = () =>
    confirmDelete({
      title: `Delete ${key} on ${level.name}`,
      path: request.path,
      command: levelCommand(level, ["setting", "delete", key], { method: "DELETE", path: request.path }),
      onDone: close,
    });
  const buttons = ({ ready, submit }) => html`
    <button
      type="button"
      class="btn"
      aria-disabled=${!ready}
      title="Hosts show “Not applied” until you reapply their configuration"
      onClick=${() => submit({ trigger_application_handler: "false" })}
    >
      Save only
    </button>
    ${existing && html`<button type="button" class="btn quiet danger end" onClick=${remove}>Delete setting</button>`}
  `;
  const place = html`
    <${LevelChoice} levels=${levels} level=${level} />
    ${
      existing &&
      !list.loading &&
      html`
        <${Origin} key=${level.path} level=${level} setting=${existing} verb=${level.writable ? "Replaces" : "It is"} />
      `
    }
    ${
      !name &&
      level.kind === "role" &&
      html`<p class="origin">To set it for only one application, enter the key as APPLICATION:KEY.</p>`
    }
    ${children}
  `;
  const fields = (errors) => html`
    ${place}
    <div class="setting-value">
      <${SchemaForm} schema=${schemaOf(form)} value=${form} onChange=${edit.set} errors=${errors} />
    </div>
    ${
      edit.conflict &&
      html`<${Screen} file="conflict" props=${{ edit, hide: (other) => withoutSecrets(schemaOf(other), other) }} />`
    }
  `;
  const writing = html`
    <${WriteForm}
      request=${ready ? request : null}
      verb="Save and apply"
      fields=${fields}
      buttons=${buttons}
      command=${levelCommand(level, settingWords(body, schema), request)}
      onDone=${done}
      onError=${version.reload}
    />
  `;
  const reading = html`
    <div class="form">${place}<pre class="code boxed">${toText(form.value) || "No value"}</pre></div>
  `;
  return html`
    <div class="setting-form" ref=${card}>
      <${Card}
        title=${name || "New setting"}
        note=${describe(schema)}
        actions=${html`<${CloseButton} onClick=${close} />`}
      >
        ${level.writable ? writing : reading}
      <//>
    </div>
  `;
}
