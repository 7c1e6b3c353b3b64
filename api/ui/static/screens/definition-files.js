// The tab Files: the templates of a definition, an editor, and the result on a host.
import { html, useMemo } from "../vendor/preact.js";
import { apiPath } from "../api.js";
import { asExpanded, isExpanded } from "../comodit.js";
import { readDraft, useEdit } from "../draft.js";
import { authored, conditionText, fromPartForm, partForm, written } from "../application.js";
import { useData } from "../live.js";
import { param, setParams, urlWith } from "../router.js";
import { formOf, textField } from "../schema.js";
import { definitionCommand } from "../text.js";
import { chooseUpload, confirmDelete, openEdit, upload } from "../parts/edit-form.js";
import { Editor } from "../parts/editor.js";
import { ErrorMessage } from "../parts/error.js";
import { handlingFields } from "../parts/handling.js";
import { Menu } from "../parts/menu.js";
import { Card, EmptyState } from "../parts/page.js";
import { ResultPane, useHostChoice, usePreview } from "../parts/preview.js";
import { SaveText } from "../parts/text-edit.js";

const filePath = (path, file) => path + apiPath("files", file.name);

function fileSchema(kind) {
  const name = textField("Name", { required: true });
  const delimiter = {
    ...formOf({
      start: textField("Start", { default: "${", half: true }),
      end: textField("End", { default: "}", half: true }),
    }),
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

/** The fields of a file that only an expanded application has. partForm adds the rest. */
const contentFields = {
  verbatim: {
    type: "boolean",
    pretty: "Verbatim",
    advanced: true,
    description: "Write the content as it is, not as a template.",
  },
  keepContent: {
    type: "boolean",
    pretty: "Keep content",
    advanced: true,
    description: "Write the content only if the file is missing.",
  },
  validate: {
    type: "array",
    items: { type: "string" },
    pretty: "Validate",
    advanced: true,
    description: "A program and its arguments, one per line. It must accept the new content, whose file is %s.",
  },
};

function fileForm({ kind, doc }, file) {
  const { properties } = fileSchema(kind);
  const content = !file && { content: textField("Content", { multiline: true }) };
  return partForm(
    doc,
    "files",
    { properties: { ...properties, ...(isExpanded(doc) && { ...content, ...contentFields }) } },
    file,
  );
}

/** Sends null for the fields that were emptied: the server keeps a field that is omitted. */
function withCleared(file, stored = {}) {
  const cleared = Object.keys(authored(stored)).filter((key) => file[key] === undefined);
  return { ...file, ...Object.fromEntries(cleared.map((key) => [key, null])) };
}

function editFile(definition, file) {
  const { path, flags } = definition;
  openEdit({
    title: file ? `Edit ${file.name}` : "Add file",
    path: file ? filePath(path, file) : `${path}/files/`,
    pick: file && ((doc) => ({ ...doc, version: undefined })),
    schema: fileForm(definition, file),
    toRequest: (value, stored) => ({ body: withCleared(fromPartForm(value), stored) }),
    command: definitionCommand("edit", flags),
    onDone: ({ name }) => setParams({ file: name }),
  });
}

/**
 * Returns the request that renders a template. For an expanded application, it sends a document with only this
 * file, which may have many instances.
 */
function previewBody({ kind, name, doc }, file, template) {
  if (!isExpanded(doc)) {
    const owner = kind === "application" ? { application: name } : { context: kind };
    return { ...owner, template, delimiter: file.template?.delimiter ?? file.delimiter };
  }
  return {
    document: asExpanded(written({ name, parameters: doc.parameters, files: [{ ...file, content: template }] })),
  };
}

/** Returns the text of a preview. Each instance of a file with `each` follows its path. */
function resultText(data, file) {
  if (typeof data !== "object") return data ?? "";
  return data.files.map(({ path, content = "" }) => (file.each ? `==> ${path} <==\n${content}` : content)).join("\n");
}

function fileActions(definition, file) {
  const { flags, writable } = definition;
  const path = filePath(definition.path, file);
  const download = () =>
    Object.assign(document.createElement("a"), { href: `/api${path}/content`, download: file.name }).click();
  const replace = () =>
    chooseUpload({
      title: `Replace ${file.name}`,
      path: `${path}/content`,
      command: definitionCommand("edit", flags, { upload: `${file.name}=PATH` }),
    });
  const remove = () =>
    confirmDelete({ title: `Delete file ${file.name}`, path, command: definitionCommand("edit", flags) });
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
  return html`
    <p class="padded small muted">
      ${variable(key)} inserts a setting or its default, ${variable("_host.name")} the name of the host.
    </p>
  `;
}

function File({ definition, file }) {
  const { kind, doc, flags, writable } = definition;
  const path = `${filePath(definition.path, file)}/content`;
  const source = useData(path, { as: "text", on: [kind] });
  const binary = /[\0\ufffd]/.test(source.data);
  const edit = useEdit(path, source.data);
  const text = binary ? undefined : edit.value;
  const request = useMemo(() => upload(path, text), [text]);
  const absent = file.ensure === "absent";
  const choice = useHostChoice(definition, isExpanded(doc));
  const { host, none } = choice;
  const preview = usePreview(
    host?.path,
    text !== undefined && !absent && previewBody(definition, file, text),
    file.version,
  );
  const without =
    (absent && "Hosts must not have this file. Uninstalling restores it.") ||
    (binary && "This is a binary file, which is copied unchanged. Use the menu to download or replace it.");
  const syntax = file.path || file.name;
  const owners = [file.owner, file.group].filter(Boolean).join(":");
  const note = [file.path, owners, file.mode, conditionText(file), file.keepContent && "written only if missing"]
    .filter(Boolean)
    .join(" · ");
  const menu = html`
    <${Menu} class="btn quiet s" name="Actions for ${file.name}" items=${fileActions(definition, file)} />
  `;
  const result = html`
    <${ResultPane} choice=${choice}>
      <${ErrorMessage} error=${preview.error?.message} />
      ${preview.data?.files?.length === 0 && html`<p class="notice">This host does not get the file.</p>`}
      <${Editor} label="Result" path=${syntax} value=${resultText(preview.data, file)} />
    <//>
  `;
  const panes = html`
    <div class="panes">
      <div class="pane">
        <div class="pane-head">
          Template ${edit.dirty && html`<span class="tag on">Draft</span>`}
          ${
            none &&
            html`
              <span class="end truncate">
                The result appears once ${isExpanded(doc) ? "there is a host" : `a host has this ${kind}`}.
              </span>
            `
          }
        </div>
        ${
          text !== undefined &&
          html`
            <${Editor}
              label="Template"
              path=${syntax}
              value=${text}
              onChange=${writable && edit.set}
              error=${preview.error?.message}
              line=${preview.error?.line}
            />
          `
        }
      </div>
      ${!none && result}
    </div>
  `;
  return html`
    <${Card} class="workbench" title=${file.name} note=${note} actions=${menu}>
      <${ErrorMessage} error=${source.error} />
      ${without ? html`<${EmptyState} text=${without} />` : panes}
      ${
        writable &&
        html`
          <${SaveText}
            edit=${edit}
            source=${source}
            request=${request}
            path=${syntax}
            command=${definitionCommand("edit", flags, { upload: `${file.name}=PATH` })}
          />
        `
      }
      ${
        writable &&
        !without &&
        !file.verbatim &&
        !edit.dirty &&
        html`<div class="save-text"><${Syntax} file=${file} parameters=${definition.doc.parameters} /></div>`
      }
    <//>
  `;
}

export default function Files(definition) {
  const { doc, path, writable, flags } = definition;
  const add = (style) =>
    writable && html`<button class=${style} onClick=${() => editFile(definition)}>Add file</button>`;
  const selected = doc.files.find((file) => file.name === param("file")) ?? doc.files[0];
  if (!selected) {
    return html`
      <${Card}>
        <${EmptyState}
          title="No files yet"
          text="A file is a template. Muster fills in the settings of each host."
          command=${definitionCommand("edit", flags)}
        >
          ${add("btn primary")}
        <//>
      <//>
    `;
  }
  const directories = Map.groupBy(
    doc.files,
    (file) => file.path?.replace(/[^/]*$/, "") || (file.path ? "Computed paths" : "Templates"),
  );
  const link = (file) => html`
    <a href=${urlWith({ file: file.name })} aria-current=${file === selected || undefined} title=${file.path}>
      <span class="truncate">${file.name}</span>
      ${file.ensure === "absent" && html`<span class="tag end">Absent</span>`}
      ${
        file !== selected && readDraft(`${filePath(path, file)}/content`) && html`<span class="tag on end">Draft</span>`
      }
    </a>
  `;
  const directory = (name) =>
    html`<div><h2 class="truncate" title=${name}>${name}</h2>${directories.get(name).map(link)}</div>`;
  return html`
    <div class="tab-actions">${add("btn")}</div>
    <div class="with-facets">
      <nav class="facets" aria-label="Files">${[...directories.keys()].sort().map(directory)}</nav>
      <${File} key=${selected.name} definition=${definition} file=${selected} />
    </div>
  `;
}
