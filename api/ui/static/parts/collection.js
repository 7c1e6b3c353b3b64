// A list of named objects that can be added, edited, run and deleted: workflows, webhooks and channels.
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
import { confirmWrite } from "./write.js";

/**
 * @typedef {object} Kind
 * @property {string} noun on the screen; its plural is in the URL
 * @property {string} type on the command line; its plural is in the API
 * @property {string} [parent] the command above that of the type
 * @property {string[]} [on] the events that change its documents, if they are not only its own
 * @property {string} purpose one sentence
 * @property {any} form fields, initial, note, toForm and toDocument, as for openForm and editDocument
 * @property {{label: string, word: string, text?: string, onDone?: Function}} run its button, command and effect
 * @property {import("./table.js").Column[]} columns
 * @property {Function} Header a Page
 * @property {Function} Details gets org, path and doc
 */

function add(org, { noun, parent, type, form }) {
  openForm({
    ...form,
    title: `Add ${noun}`,
    verb: `Add ${noun}`,
    request: (value) => ({ method: "POST", path: orgPath(org, `${type}s`, ""), body: form.toDocument(value) }),
    command: ({ name }) => command(parent, type, "create", name, { f: `${noun}.yaml`, org }),
    onDone: ({ data }) => navigate(orgURL(org, `${noun}s`, data.name)),
  });
}

function actionsOf(org, { noun, parent, type, form, run }, name) {
  if (!may("operate", org)) return [];
  const path = orgPath(org, `${type}s`, name);
  const line = (verb) => command(parent, type, verb, name, { org });
  const { name: _, ...fields } = form.fields;
  const request = { method: "PUT", path: `${path}/_run` };
  return [
    {
      label: run.label,
      run: () => confirmWrite({ ...run, title: `${run.label}: ${name}`, verb: run.label, request, command: line(run.word) }),
    },
    { label: "Edit", run: () => editDocument({ ...form, fields, title: `Edit ${name}`, path, command: () => line("edit") }) },
    deletion({ what: `${noun} ${name}`, path, command: line("delete"), onDone: () => navigate(orgURL(org, `${noun}s`)) }),
  ];
}

function One({ org, kind, name }) {
  const path = orgPath(org, `${kind.type}s`, name);
  const { data: doc, error } = useData(path, kind.on && { on: kind.on });
  const fact = (column) => [column.title, column.cell?.(doc) ?? [column.value(doc)].flat().join(", ")];
  const plural = `${kind.noun}s`;
  const crumbs = [{ label: sentence(plural), href: orgURL(org, plural) }];
  return html`
    <${Page} title=${name} note=${doc?.description} crumbs=${crumbs} command=${command(kind.parent, kind.type, "show", name, { org })}>
      <${SiteTag} site=${doc?.site} />
      ${doc && actionsOf(org, kind, name).map((action) => button(action))}
    <//>
    <${ErrorMessage} error=${error} />
    ${doc && html`<${Facts} items=${kind.columns.map(fact)} /><${kind.Details} org=${org} path=${path} doc=${doc} />`}
  `;
}

function All({ org, kind }) {
  const { noun, parent, type } = kind;
  const adding = may("operate", org) && { label: `Add ${noun}`, run: () => add(org, kind) };
  const source = useData(orgPath(org, `${type}s`, ""), kind.on && { on: kind.on });
  const columns = [
    textColumn("Name", "name", { href: (row) => orgURL(org, `${noun}s`, row.name) }),
    ...kind.columns,
    siteColumn(source.data?.items),
    adding && menuColumn((row) => actionsOf(org, kind, row.name)),
  ];
  const example = command(parent, type, "create", "NAME", { f: `${noun}.yaml`, org });
  return html`
    <${kind.Header} org=${org} tab="${noun}s" command=${command(parent, type, "list", { org })}>${button(adding, "primary")}<//>
    <${List} source=${source} noun=${noun} columns=${columns}
      empty=${html`<${EmptyState} text=${kind.purpose} command=${example}>${button(adding)}<//>`} />
  `;
}

/** Collection shows all objects of a kind, or the one with a name. @param {{org: string, kind: Kind, name?: string}} props */
export const Collection = (props) => html`<${props.name ? One : All} ...${props} />`;
