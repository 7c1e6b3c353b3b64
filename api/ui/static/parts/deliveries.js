import { html } from "../vendor/preact.js";
import { useData } from "../live.js";
import { count, number } from "../text.js";
import { TableCard, textColumn, timeColumn } from "./admin.js";
import { Status } from "./status.js";
import { Time } from "./time.js";

const refreshMs = 5000; // deliveries cause no events, which would cause more deliveries

/** pausedColumn shows whether a webhook or a notification is paused. */
export const pausedColumn = {
  title: "State",
  value: (row) => (row.paused ? "Paused" : "Active"),
  cell: (row) => html`<${Status} kind=${row.paused ? "offline" : "ok"}>${pausedColumn.value(row)}<//>`,
  facet: true,
};

const columns = [
  {
    title: "Result",
    cell: ({ error }) => html`<${Status} kind=${error ? "error" : "ok"}>${error ? "Failed" : "Succeeded"}<//>`,
  },
  timeColumn("Time", "timestamp"),
  textColumn("Event", "kind", { class: "mono" }),
  textColumn("Object", "object"),
  { title: "Response", value: (row) => row.error || row.status || "" },
  textColumn("Attempt", "attempt", { class: "num" }),
  { title: "Duration", value: (row) => `${number(row.tookMs)} ms`, class: "num nowrap" },
  timeColumn("Next attempt", "next"),
];

/** Deliveries lists the newest attempts of the webhook or notification at a path, the failed ones first. */
export function Deliveries({ path, actions }) {
  const source = useData(`${path}/deliveries/?order=newest&limit=200`, { on: [], every: refreshMs });
  const { items, failing, disabled, error, waiting } = source.data ?? {};
  const rows = items?.toSorted((a, b) => Number(!a.error) - Number(!b.error));
  return html`
    ${
      disabled &&
      html`
        <p class="notice error">
          Delivery is disabled because it failed for several days. To enable it again, edit it.
        </p>
      `
    }
    ${
      error &&
      html`<p class="notice drift">${failing && html`Failures started <${Time} value=${failing} />: `}${error}</p>`
    }
    <${TableCard}
      title="Deliveries"
      note=${waiting > 0 && `${count(waiting, "event")} waiting`}
      actions=${actions}
      source=${source}
      rows=${rows}
      columns=${columns}
      rowKey=${(row) => row.cursor}
      empty="Nothing has been sent yet."
    />
  `;
}
