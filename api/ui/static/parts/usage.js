import { html, useState } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { bytes, number } from "../text.js";
import { button, textColumn } from "./admin.js";
import { download, showFailure } from "./admin-form.js";
import { ErrorMessage } from "./error.js";
import { Field } from "./field.js";
import { Card } from "./page.js";
import { Table } from "./table.js";

const amount = (title, field, format = number) => textColumn(title, field, { cell: (row) => format(row[field]) });
const amounts = [
  amount("Host-hours", "hostHours"),
  amount("Peak hosts", "peakHosts"),
  amount("Changes", "changes"),
  amount("Peak storage", "bytes", bytes),
];

/** totals returns a row for each organization, with the sums and peaks of its days. */
function totals(days) {
  const rows = [...Map.groupBy(days, (day) => day.uuid).values()].map((own) => {
    const sum = (field) => own.reduce((total, day) => total + day[field], 0);
    const peak = (field) => Math.max(...own.map((day) => day[field]));
    const name = own[0].organization + (own[0].deleted ? " (deleted)" : "");
    return {
      ...own[0],
      name,
      hostHours: sum("hostHours"),
      peakHosts: peak("peakHosts"),
      changes: sum("changes"),
      bytes: peak("bytes"),
    };
  });
  return rows.sort((a, b) => a.name.localeCompare(b.name));
}

/**
 * UsageCard shows the days of an organization, or without one the totals of all. The download has all days in both
 * cases.
 */
export function UsageCard({ org = "" }) {
  const [period, setPeriod] = useState({ from: "", to: "" });
  const path = withQuery(org ? orgPath(org, "usage", "") : "/usage/", period);
  const { data, error } = useData(path, { on: [], every: 60_000 });
  const rows = data && (org ? data.items.toReversed() : totals(data.items));
  const columns = [
    org ? textColumn("Day", "day", { class: "nowrap" }) : textColumn("Organization", "name"),
    ...amounts,
  ];
  const run = () =>
    download({ path, headers: { Accept: "text/csv" } }, `${org || "site"}-usage.csv`).catch(showFailure);
  const dayField = (name, label) => html`
    <${Field}
      label=${label}
      type="date"
      value=${period[name]}
      onInput=${(day) => setPeriod({ ...period, [name]: day })}
    />
  `;
  return html`
    <${Card}
      title="Usage"
      note="in UTC; by default the last 31 days"
      actions=${button({ label: "Download CSV", run }, "s")}
    >
      <div class="padded fields">${dayField("from", "First day")}${dayField("to", "Last day")}</div>
      <${ErrorMessage} error=${error} />
      ${rows?.length === 0 && html`<p class="padded muted">Nothing was used in this period.</p>`}
      ${
        rows?.length > 0 &&
        html`<${Table} rows=${rows} columns=${columns} rowKey=${(row) => row.uuid + row.day} label="Usage" />`
      }
    <//>
  `;
}
