import { html, useState } from "../vendor/preact.js";
import { useData } from "../live.js";
import { matcher } from "../query.js";
import { param, setParams } from "../router.js";
import { count } from "../text.js";
import { textColumn } from "../parts/admin.js";
import { ErrorMessage } from "../parts/error.js";
import { NoMatches } from "../parts/list-controls.js";
import { Card, Page } from "../parts/page.js";
import { QueryField } from "../parts/query-field.js";
import { Table } from "../parts/table.js";

const maxDepth = 5;
const methodClasses = { GET: "", DELETE: "error" };
const parameterColumns = [
  textColumn("Parameter", "name", { class: "mono nowrap" }),
  textColumn("In", "in"),
  textColumn("Meaning", "description"),
];

/** resolve follows a reference within the OpenAPI document. */
const resolve = (doc, value) =>
  value?.$ref
    ? value.$ref
        .split("/")
        .slice(1)
        .reduce((at, key) => at?.[key], doc)
    : value;

/** example returns a value that has the form of a schema. */
function example(doc, reference, depth = 0) {
  const schema = resolve(doc, reference) ?? {};
  if (schema.anyOf) return example(doc, schema.anyOf[0], depth);
  const [type] = [schema.type].flat();
  if (type === "array") return depth < maxDepth ? [example(doc, schema.items, depth + 1)] : [];
  if (type !== "object") return { string: "text", integer: 0, number: 0, boolean: false }[type] ?? "any";
  const properties = depth < maxDepth ? Object.entries(schema.properties ?? {}) : [];
  return Object.fromEntries(properties.map(([key, part]) => [key, example(doc, part, depth + 1)]));
}

function Details({ doc, operation: { description, parameters, requestBody, responses } }) {
  const body = (title, content = {}) =>
    Object.entries(content).map(
      ([media, { schema }]) => html`
        <p><b>${title}</b> <span class="muted">${media}</span></p>
        ${schema && html`<pre>${JSON.stringify(example(doc, schema), null, 2)}</pre>`}
      `,
    );
  const rows = parameters?.map((parameter) => resolve(doc, parameter));
  const errors = Object.keys(responses).filter((status) => responses[status].$ref);
  return html`
    <div class="stack">
      ${description && html`<p>${description}</p>`}
      ${
        rows &&
        html`
          <${Table} label="Parameters" rows=${rows} columns=${parameterColumns} rowKey=${(row) => row.in + row.name} />
        `
      }
      ${body("Request", requestBody?.content)} ${Object.entries(responses).map(([status, answer]) =>
        body(`Answer ${status}`, answer.content),
      )}
      <p class="muted">Errors: ${errors.join(", ")}</p>
    </div>
  `;
}

function Operation({ doc, method, path, name, operation }) {
  const [open, setOpen] = useState(false);
  return html`
    <details class="operation" ontoggle=${(event) => setOpen(event.target.open)}>
      <summary>
        <span class="tag ${methodClasses[method] ?? "on"}">${method}</span>
        <code>${path}</code> <span class="muted">${name}</span>
      </summary>
      ${open && html`<${Details} doc=${doc} operation=${operation} />`}
    </details>
  `;
}

function operationsOf(doc) {
  const row = (path, method, operation) => ({
    path,
    method: method.toUpperCase(),
    name: operation.operationId,
    topic: operation.tags[0],
    operation,
  });
  return Object.entries(doc.paths).flatMap(([path, methods]) =>
    Object.entries(methods).map((entry) => row(path, ...entry)),
  );
}

/** Documentation shows the operations of the REST API. It needs no session. */
export default function Documentation() {
  const { data: doc, error } = useData("/openapi.json", { on: [] });
  const matches = matcher(param("q"));
  const found = doc ? operationsOf(doc).filter(({ operation: _, ...words }) => matches(words)) : [];
  const topics = [...Map.groupBy(found, (row) => row.topic)].sort(([a], [b]) => a.localeCompare(b));
  const topic = ([title, rows]) => html`
    <${Card} key=${title} title=${title}>
      ${rows.map((row) => html`<${Operation} key=${row.name} doc=${doc} ...${row} />`)}
    <//>
  `;
  return html`
    <main class="documentation">
      <${Page} title="REST API" note=${doc && `${count(found.length, "operation")} below /api`}>
        <a class="btn" href="/api/openapi.json">OpenAPI document</a><a class="btn" href="/">Open Muster</a>
      <//>
      <div class="toolbar">
        <${QueryField}
          label="Filter operations"
          placeholder="Filter by path, name or method:put"
          value=${param("q")}
          onChange=${(q) => setParams({ q })}
        />
      </div>
      <${ErrorMessage} error=${error} />
      <div class="stack">${doc && found.length === 0 ? html`<${NoMatches} />` : topics.map(topic)}</div>
    </main>
  `;
}
