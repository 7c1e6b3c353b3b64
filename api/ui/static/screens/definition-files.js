// The tab Files: the templates of a definition, an editor, and the result on a host.
import { html, useEffect, useMemo, useState } from "../vendor/preact.js";
import { apiPath, orgPath, send, withQuery } from "../api.js";
import { readDraft, useEdit } from "../draft.js";
import { useData } from "../live.js";
import { term } from "../query.js";
import { param, setParams, urlWith } from "../router.js";
import { formOf, textField } from "../schema.js";
import { command } from "../text.js";
import { chooseUpload, confirmDelete, openEdit, upload } from "../parts/edit-form.js";
import { Editor } from "../parts/editor.js";
import { ErrorMessage } from "../parts/error.js";
import { handlingFields } from "../parts/handling.js";
import { Menu } from "../parts/menu.js";
import { Card, EmptyState } from "../parts/page.js";
import { SaveText } from "../parts/text-edit.js";

const typingMs = 300;
const filePath = (path, file) => path + apiPath("files", file.name);

function fileSchema(kind) {
  const name = textField("Name", { required: true });
  const delimiter = {
    ...formOf({ start: textField("Start", { default: "${", half: true }), end: textField("End", { default: "}", half: true }) }),
    pretty: "Delimiters",
  };
  if (kind !== "application") return formOf({ name, delimiter: { ...delimiter, advanced: true } });
  return formOf({
    name,
    path: textField("Path", { required: true, code: true, description: "Where it is on the machine, like /etc/motd." }),
    owner: textField("Owner", { default: "root", half: true }),
    group: textField("Group", { default: "root", half: true }),
    mode: textField("Mode", { default: "644", code: true }),
    template: { ...formOf({ delimiter }), pretty: "", advanced: true },
    ...handlingFields,
  });
}

/** Sends null for the fields that are inherited again: the server keeps a field that is left out. */
function withCleared(file, stored) {
  const cleared = Object.keys(handlingFields).filter((key) => file[key] === undefined && stored?.[key] !== undefined);
  return { ...file, ...Object.fromEntries(cleared.map((key) => [key, null])) };
}

function editFile({ kind, path, flags }, file) {
  openEdit({
    title: file ? `Edit ${file.name}` : "Add file",
    path: file ? filePath(path, file) : `${path}/files/`,
    pick: file && ((doc) => ({ ...doc, version: undefined })),
    schema: fileSchema(kind),
    toRequest: (value, stored) => ({ body: withCleared(value, stored) }),
    command: ({ name, path, owner, group, mode }) => command("file", file ? "update" : "create", name, { path, owner, group, mode }, flags),
    onDone: ({ name }) => setParams({ file: name }),
  });
}

/** Renders the text of a file for a host, once the user has stopped typing. */
function usePreview({ kind, name, file, host, text }) {
  const [result, setResult] = useState({ data: undefined, error: undefined });
  useEffect(() => {
    if (!host || text === undefined) return;
    const owner = kind === "application" ? { application: name } : { context: kind };
    const body = { ...owner, template: text, delimiter: file.template?.delimiter ?? file.delimiter };
    const request = { method: "POST", path: `${host.path}/_preview`, query: { obfuscate: true }, body };
    const abort = new AbortController();
    const render = () =>
      send({ ...request, as: "text", signal: abort.signal }).then(
        setResult,
        (error) => abort.signal.aborted || setResult({ data: result.data, error }),
      );
    const timer = setTimeout(render, result.data === undefined && !result.error ? 0 : typingMs);
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [host?.path, text, file.version]);
  return result;
}

/** Returns the host of the preview, and the control that chooses it. Among many hosts the user types a name. */
function useHostChoice({ org, kind, name }) {
  const q = `${term(kind, name)} ${param("host") && JSON.stringify(param("host"))}`;
  const { data } = useData(withQuery(orgPath(org, "hosts", ""), { q, sort: "name", limit: 20 }), { on: ["context"], keep: true });
  const hosts = data?.items ?? [];
  const host = hosts.find((other) => other.name === param("host")) ?? hosts[0];
  const control = html`
    <input class="in" list="preview-hosts" aria-label="Host of the result" placeholder="Find another host" value=${param("host")}
      onInput=${(event) => setParams({ host: event.target.value })} />
    <datalist id="preview-hosts">${hosts.map((other) => html`<option value=${other.name}>${other.environment}</option>`)}</datalist>
  `;
  return { host, control, none: data && !host && !param("host") };
}

function fileActions(definition, file) {
  const { flags, writable } = definition;
  const path = filePath(definition.path, file);
  const download = () => Object.assign(document.createElement("a"), { href: `/api${path}/content`, download: file.name }).click();
  const replace = () =>
    chooseUpload({ title: `Replace ${file.name}`, path: `${path}/content`, command: command("file", "upload", file.name, "PATH", flags) });
  const remove = () => confirmDelete({ title: `Delete file ${file.name}`, path, command: command("file", "delete", file.name, flags) });
  return [
    writable && { label: "Edit properties", run: () => editFile(definition, file) },
    writable && { label: "Upload content", run: replace },
    { label: "Download", run: download },
    writable && { label: "Delete file", run: remove, danger: true },
  ];
}

/** Says how a template reads values, with the file's delimiters. */
function Syntax({ file, parameters }) {
  const { start, end } = file.template?.delimiter ?? file.delimiter ?? {};
  const variable = (key) => html`<code>${start || "${"}${key}${end || "}"}</code>`;
  const key = parameters?.find((parameter) => /^\w+$/.test(parameter.key))?.key ?? "key";
  return html`<p class="padded small muted">${variable(key)} inserts a setting or its default, ${variable("_host.name")} the name of the host.</p>`;
}

function File({ definition, file }) {
  const { kind, name, flags, writable } = definition;
  const path = `${filePath(definition.path, file)}/content`;
  const source = useData(path, { as: "text", on: [kind] });
  const binary = /[\0\ufffd]/.test(source.data);
  const edit = useEdit(path, source.data);
  const text = binary ? undefined : edit.value;
  const request = useMemo(() => upload(path, text), [text]);
  const { host, control, none } = useHostChoice(definition);
  const preview = usePreview({ kind, name, file, host, text });
  const syntax = file.path || file.name;
  const note = [file.path, [file.owner, file.group].filter(Boolean).join(":"), file.mode].filter(Boolean).join(" · ");
  const menu = html`<${Menu} class="btn quiet s" name="Actions for ${file.name}" items=${fileActions(definition, file)} />`;
  const result = html`
    <div class="pane">
      <div class="pane-head">
        <span class="grow truncate">${host ? `Result on ${host.name}` : "No host matches"}</span>
        ${control}
      </div>
      <${ErrorMessage} error=${preview.error?.message.replace(/^template: /, "")} />
      <${Editor} label="Result" path=${syntax} value=${(host && preview.data) ?? ""} />
    </div>
  `;
  const panes = html`
    <div class="panes">
      <div class="pane">
        <div class="pane-head">
          Template ${edit.dirty && html`<span class="tag on">Draft</span>`}
          ${none && html`<span class="end truncate">The result appears once a host has this ${kind}.</span>`}
        </div>
        ${text !== undefined && html`<${Editor} label="Template" path=${syntax} value=${text} onChange=${writable && edit.set} error=${preview.error?.message} />`}
      </div>
      ${!none && result}
    </div>
  `;
  return html`
    <${Card} class="workbench" title=${file.name} note=${note} actions=${menu}>
      <${ErrorMessage} error=${source.error} />
      ${binary ? html`<${EmptyState} text="This file is no text. It is copied as it is; download or replace it in the menu." />` : panes}
      ${writable && html`<${SaveText} edit=${edit} source=${source} request=${request} path=${syntax} command=${command("file", "upload", file.name, "PATH", flags)} />`}
      ${writable && !binary && !edit.dirty && html`<div class="save-text"><${Syntax} file=${file} parameters=${definition.doc.parameters} /></div>`}
    <//>
  `;
}

export default function Files(definition) {
  const { doc, path, writable, flags } = definition;
  const add = (style) => writable && html`<button class=${style} onClick=${() => editFile(definition)}>Add file</button>`;
  const selected = doc.files.find((file) => file.name === param("file")) ?? doc.files[0];
  if (!selected) {
    return html`
      <${Card}>
        <${EmptyState} title="No files yet" text="A file is a template. Muster fills in the settings of each host."
          command=${command("file", "create", "NAME", flags)}>${add("btn primary")}<//>
      <//>
    `;
  }
  const folders = Map.groupBy(doc.files, (file) => file.path?.replace(/[^/]*$/, "") || "Templates");
  const link = (file) => html`
    <a href=${urlWith({ file: file.name })} aria-current=${file === selected || undefined} title=${file.path}>
      <span class="truncate">${file.name}</span>
      ${file !== selected && readDraft(`${filePath(path, file)}/content`) && html`<span class="tag on end">Draft</span>`}
    </a>
  `;
  const folder = (name) => html`<div><h2 class="truncate" title=${name}>${name}</h2>${folders.get(name).map(link)}</div>`;
  return html`
    <div class="tab-actions">${add("btn")}</div>
    <div class="with-facets">
      <nav class="facets" aria-label="Files">${[...folders.keys()].sort().map(folder)}</nav>
      <${File} key=${selected.name} definition=${definition} file=${selected} />
    </div>
  `;
}
