// The tab Handlers: what an application does when a setting or a resource changes, as sentences.
import { html } from "../vendor/preact.js";
import { conditionColumn } from "../application.js";
import { isExpanded } from "../comodit.js";
import { formOf, textField } from "../schema.js";
import { itemActions } from "../parts/application-items.js";
import { menuColumn } from "../parts/definition.js";
import { Card, EmptyState } from "../parts/page.js";
import { Table } from "../parts/table.js";

const MOMENTS = new Map([
  ["_install", "it is installed"],
  ["_uninstall", "it is uninstalled"],
]);

/** Returns an address in words: "file site", "commands newaliases". A key stays as it is. */
const inWords = (address) => address.replace(/^resource:\/\/([^/]*)\//, "$1 ").replace("://", " ");

const joined = (parts, word) => parts.flatMap((part, i) => (i > 0 ? [word, part] : [part]));

/** @param {import("../../types.js").Handler} handler */
function sentenceOf(handler) {
  const causes = (handler.on ?? []).map((key) => MOMENTS.get(key) ?? html`<b>${inWords(key)}</b> changes`);
  const steps = (handler.do ?? []).map(
    ({ action, resource }) => html`${action} <b>${resource.replace(/^\w+:\/\//, "")}</b>`,
  );
  return html`When ${causes.length > 0 ? joined(causes, " or ") : "it is run by hand"}: ${joined(steps, ", ")}`;
}

/** @param {import("../../types.js").Application} app */
function handlerForm(app) {
  const declared = ["file", "tree", "service"].flatMap((kind) =>
    (app[`${kind}s`] ?? []).map(({ name }) => `${kind}://${name}`),
  );
  declared.push(...(app.resources ?? []).map(({ collection, name }) => `resource://${collection}/${name}`));
  const resources = [
    ...new Set([...declared, ...app.handlers.flatMap((handler) => handler.do ?? []).map((step) => step.resource)]),
  ];
  const watched = [
    ...declared.filter((id) => !id.startsWith("service:")),
    ...app.packages.map(({ name }) => `package://${name}`),
  ];
  const keys = new Set([
    ...app.parameters.map(({ key }) => key),
    ...(isExpanded(app) ? watched : []),
    ...app.handlers.flatMap((handler) => handler.on ?? []),
    ...MOMENTS.keys(),
  ]);
  const step = formOf({
    action: { pretty: "Action", required: true, enum: ["update", "execute", "restart", "reload"] },
    resource: {
      pretty: "Resource",
      required: true,
      select: true,
      enum: resources,
      enumNames: resources.map((id) => id.replace("://", " ")),
    },
  });
  return formOf({
    name: textField("Name", { description: "Needed to run it by hand." }),
    on: {
      pretty: "When",
      type: "array",
      uniqueItems: true,
      items: { enum: [...keys], enumNames: [...keys].map((key) => MOMENTS.get(key) ?? `${inWords(key)} changes`) },
      description: "Without any, it runs only by hand.",
    },
    do: { pretty: "Steps", type: "array", required: true, minItems: 1, items: { ...step, pretty: "Step" } },
  });
}

export default function Handlers(definition) {
  const { doc, writable } = definition;
  const { edit, menu } = itemActions(definition, "handlers", "handler", handlerForm(doc));
  const add = (style) => writable && html`<button class=${style} onClick=${() => edit()}>Add handler</button>`;
  if (doc.handlers.length === 0) {
    const text = isExpanded(doc)
      ? "Services restart when their files change. A handler does something else, such as a reload or a command."
      : "A handler restarts a service or runs a script when a setting changes. Files are written again without one.";
    return html`<${Card}><${EmptyState} title="No handlers yet" text=${text}>${add("btn primary")}<//><//>`;
  }
  const columns = [
    { title: "Handler", cell: sentenceOf, class: "sentence" },
    conditionColumn(doc.handlers),
    { title: "Name", value: (handler) => handler.name ?? "", class: "muted truncate", width: "20%" },
    writable && menuColumn(menu),
  ];
  return html`
    <div class="tab-actions">${add("btn")}</div>
    <${Card}>
      <${Table} label="Handlers" rows=${doc.handlers} columns=${columns} rowKey=${(row) => doc.handlers.indexOf(row)} />
    <//>
  `;
}
