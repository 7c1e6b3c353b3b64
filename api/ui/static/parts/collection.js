// A list of named objects that can be added, edited, run and deleted: workflows, webhooks and notifications.
import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { navigate, orgURL } from "../router.js";
import { may } from "../session.js";
import { command, sentence } from "../text.js";
import { button, menuColumn, textColumn } from "./admin.js";
import { deletion, editDocument, openForm } from "./admin-form.js";
import { ErrorMessage } from "./error.js";
import { List } from "./list.js";
import { EmptyState, Facts, Page } from "./page.js";
import { siteColumn, SiteTag } from "./site.js";

/**
 * @typedef {object} Kind
 * @property {string} noun its plural is in the URL and in the API
 * @property {(verb: string, name: string, flags: object) => string} [command] by default `muster NOUN VERB NAME`
 * @property {object} [example] the flags of the command that creates the first object
 * @property {string[]} [on] the events that change its documents, if they are not only its own
 * @property {string} purpose one sentence
 * @property {any} form fields, initial, note, toForm and toDocument, as for openForm and editDocument. editFields
 *   replace fields when editing, and flags(value) returns the flags of the command that creates the object.
 * @property {{label: string, word: string, text?: string, fields?: Function, onDone?: Function}} run its button,
 *   command and effect. fields(doc) returns the fields for the request's parameters.
 * @property {import("./table.js").Column[]} columns
 * @property {Function} Header a Page
 * @property {Function} Details gets org, path and doc
 */

/** lineOf returns the command line that applies a verb to the objects of a kind. */
const lineOf = (kind, verb, name, flags) => kind.command?.(verb, name, flags) ?? command(kind.noun, verb, name, flags);

function add(org, kind) {
  const { noun, form } = kind;
  openForm({
    ...form,
    title: `Add ${noun}`,
    verb: `Add ${noun}`,
    request: (value) => ({ method: "POST", path: orgPath(org, `${noun}s`, ""), body: form.toDocument(value) }),
    command: (value) => lineOf(kind, "create", value.name, { ...(form.flags?.(value) ?? { f: `${noun}.yaml` }), org }),
    onDone: ({ data }) => navigate(orgURL(org, `${noun}s`, data.name)),
  });
}

function actionsOf(org, kind, doc) {
  if (!may("operate", org)) return [];
  const { noun, form, run } = kind;
  const { name } = doc;
  const path = orgPath(org, `${noun}s`, name);
  const line = (verb, flags = {}) => lineOf(kind, verb, name, { ...flags, org });
  const { name: _, ...fields } = { ...form.fields, ...form.editFields };
  const start = () =>
    openForm({
      title: `${run.label}: ${name}`,
      verb: run.label,
      fields: run.fields?.(doc) ?? {},
      note: () => run.text && html`<p>${run.text}</p>`,
      request: (query) => ({ method: "PUT", path: `${path}/_run`, query }),
      command: (query) => line(run.word, query),
      onDone: run.onDone,
    });
  return [
    { label: run.label, run: start },
    {
      label: "Edit",
      run: () => editDocument({ ...form, fields, title: `Edit ${name}`, path, command: () => line("edit") }),
    },
    deletion({
      what: `${noun} ${name}`,
      path,
      command: line("delete"),
      onDone: () => navigate(orgURL(org, `${noun}s`)),
    }),
  ];
}

function One({ org, kind, name }) {
  const path = orgPath(org, `${kind.noun}s`, name);
  const { data: doc, error } = useData(path, kind.on && { on: kind.on });
  const fact = (column) => [column.title, column.cell?.(doc) ?? [column.value(doc)].flat().join(", ")];
  const plural = `${kind.noun}s`;
  const crumbs = [{ label: sentence(plural), href: orgURL(org, plural) }];
  return html`
    <${Page} title=${name} note=${doc?.description} crumbs=${crumbs} command=${lineOf(kind, "show", name, { org })}>
      <${SiteTag} site=${doc?.site} />
      ${doc && actionsOf(org, kind, doc).map((action) => button(action))}
    <//>
    <${ErrorMessage} error=${error} />
    ${doc && html`<${Facts} items=${kind.columns.map(fact)} /><${kind.Details} org=${org} path=${path} doc=${doc} />`}
  `;
}

function All({ org, kind }) {
  const { noun } = kind;
  const adding = may("operate", org) && { label: `Add ${noun}`, run: () => add(org, kind) };
  const source = useData(orgPath(org, `${noun}s`, ""), kind.on && { on: kind.on });
  const columns = [
    textColumn("Name", "name", { href: (row) => orgURL(org, `${noun}s`, row.name) }),
    ...kind.columns,
    siteColumn(source.data?.items),
    adding && menuColumn((row) => actionsOf(org, kind, row)),
  ];
  const example = lineOf(kind, "create", "NAME", { ...kind.example, org });
  return html`
    <${kind.Header} org=${org} tab="${noun}s" command=${lineOf(kind, "list", "", { org })}>
      ${button(adding, "primary")}
    <//>
    <${List}
      source=${source}
      noun=${noun}
      columns=${columns}
      empty=${html`<${EmptyState} text=${kind.purpose} command=${example}>${button(adding)}<//>`}
    />
  `;
}

/**
 * Collection shows all objects of a kind, or the one with a name.
 * @param {{org: string, kind: Kind, name?: string}} props
 */
export const Collection = (props) => html`<${props.name ? One : All} ...${props} />`;
