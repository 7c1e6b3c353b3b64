import { html, useState } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { matcher, parseTerm, splitQuery } from "../query.js";
import { param, setParams, urlWith } from "../router.js";
import { toText } from "../schema.js";
import { command, count, sentence } from "../text.js";
import { describeRecord } from "../parts/activity.js";
import { button, textColumn, timeColumn } from "../parts/admin.js";
import { download, showFailure } from "../parts/admin-form.js";
import { CopyButton } from "../parts/copy.js";
import { ErrorMessage } from "../parts/error.js";
import { toCSV } from "../parts/list-controls.js";
import { Card, EmptyState, Facts, Page } from "../parts/page.js";
import { QueryField } from "../parts/query-field.js";
import { SiteTabs } from "../parts/quota.js";
import { Table } from "../parts/table.js";

const keys = ["actor", "action", "kind", "object", "since", "until", "read", "refused"];

/**
 * divide returns the parameters by which the server searches the whole log, and the terms that only the page can apply.
 */
function divide(query) {
  const filter = {};
  const rest = [];
  for (const text of splitQuery(query)) {
    const { negated, key, values } = parseTerm(text);
    const name = key || "text";
    if (negated || values.length !== 1 || filter[name] || (key && !keys.includes(key))) rest.push(text);
    else filter[name] = values[0];
  }
  return { filter, rest: rest.join(" ") };
}

/** searchable returns the values of a record by the keys of a query. */
const searchable = ({ username, action, changes, ...record }) => ({
  ...record,
  actor: username,
  action: [action, action.split(".")[0]],
  kind: changes?.map((change) => change.kind),
  changes: JSON.stringify(changes),
});

const fieldColumns = [
  textColumn("Field", "field"),
  { title: "Before", value: (field) => toText(field.before), class: "mono removed" },
  { title: "After", value: (field) => toText(field.after), class: "mono added" },
];

const ChangedObject = ({ action, object, fields, cut }) => html`
  <${Card} title="${sentence(action)} ${object}" note=${cut && "some fields are omitted"}>
    ${fields?.length > 0 && html`<${Table} rows=${fields} columns=${fieldColumns} label="Fields of ${object}" />`}
  <//>
`;

function Record({ record }) {
  const [open, setOpen] = useState(false);
  const { object, address, request, queued, more } = record;
  const [what, name, place] = describeRecord(record);
  const facts = {
    Message: record.message,
    Object: object,
    From: address,
    Request: request,
    Caused: queued && count(queued, "change"),
    "Not shown": more && count(more, "object"),
  };
  return html`
    <details class="record" ontoggle=${(event) => setOpen(event.target.open)}>
      <summary>
        ${sentence(what)} <b>${name}</b> ${place} ${record.read && html`<span class="tag drift">Secrets read</span>`}
        ${record.refused && html`<span class="tag drift">Refused</span>`}
      </summary>
      ${
        open &&
        html`<div class="stack"><${Facts} items=${Object.entries(facts)} />${record.changes?.map(ChangedObject)}</div>`
      }
    </details>
  `;
}

const columns = [
  { ...timeColumn("When", "timestamp"), width: "10%" },
  textColumn("Who", "username", { width: "12%" }),
  textColumn("What", "message", { cell: (record) => html`<${Record} record=${record} />` }),
  textColumn("Action", "action", { class: "mono muted optional", width: 260 }),
];

/** Audit shows the log of an organization or, without one, of the site. */
export default function Audit({ org }) {
  const path = org ? orgPath(org, "audit", "") : "/audit/";
  const { filter, rest } = divide(param("q"));
  const { data, error } = useData(
    withQuery(path, { ...filter, order: "newest", limit: 100, cursor: param("cursor") }),
    { keep: true },
  );
  const matches = matcher(rest);
  const rows = data?.items.filter((record) => matches(searchable(record))) ?? [];
  const search = (q) => setParams({ q, cursor: "" });
  const exporting = {
    label: "Export",
    run: () => download({ path: `${path}_export`, query: filter }, "audit.jsonl").catch(showFailure),
  };
  const { read, refused, ...flags } = filter;
  const none = html`
    <${EmptyState}
      title="No matches"
      text=${data?.cursor ? "Older records may match." : "No record matches this filter."}
    >
      ${button({ label: "Clear", run: () => search("") })}
    <//>
  `;
  return html`
    <${Page}
      title="Audit"
      command=${command("audit", "list", { org, ...flags, secrets: read === "true", refused: refused === "true" })}
    >
      ${button(exporting)}
    <//>
    ${!org && html`<${SiteTabs} current="audit" />`}
    <div class="toolbar">
      <${QueryField}
        label="Filter records"
        placeholder="Filter by text, actor:NAME, kind:setting or since:24h"
        value=${param("q")}
        onChange=${search}
        suggestions=${[...keys.map((key) => `${key}:`), "since:24h", "read:true", "refused:true"]}
      />
      <${CopyButton} label="Copy as CSV" text=${() => toCSV(rows, columns)} />
    </div>
    <${ErrorMessage} error=${error} />
    <${Card} class="list">
      ${
        data && rows.length === 0
          ? none
          : html`<${Table} label="Records" rows=${rows} columns=${columns} rowKey=${(record) => record.cursor} />`
      }
      ${param("cursor") && html`<a class="more" href=${urlWith({ cursor: "" })}>Newest records</a>`}
      ${data?.cursor && html`<a class="more" href=${urlWith({ cursor: data.cursor })}>Older records</a>`}
    <//>
  `;
}
