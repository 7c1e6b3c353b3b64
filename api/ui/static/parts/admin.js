// Parts that the screens for accounts, organizations and the cluster share.
import { html } from "../vendor/preact.js";
import { orgURL } from "../router.js";
import { ErrorMessage } from "./error.js";
import { Menu } from "./menu.js";
import { Card, Page, Tabs } from "./page.js";
import { Table } from "./table.js";
import { Time } from "./time.js";

const tabTitles = {
  quota: "General",
  people: "People",
  keys: "API keys and tokens",
  notifications: "Notifications",
  webhooks: "Webhooks",
};

/** OrganizationPage is the header of a tab of the organization. */
export function OrganizationPage({ org, tab, ...page }) {
  const tabs = Object.entries(tabTitles).map(([id, label]) => ({ id, label, href: orgURL(org, id) }));
  return html`<${Page} title=${tabTitles[tab]} ...${page} /><${Tabs} tabs=${tabs} current=${tab} />`;
}

/** textColumn shows a field of each row. */
export const textColumn = (title, field, more = {}) => ({ title, value: (row) => row[field], ...more });

/** timeColumn shows a time of each row, or else the text absent. */
export function timeColumn(title, field, absent = "") {
  const cell = (row) =>
    row[field] ? html`<${Time} value=${row[field]} />` : html`<span class="muted">${absent}</span>`;
  return textColumn(title, field, { cell, class: "nowrap" });
}

/** menuColumn offers the items that a function returns for each row. field names the row. */
export function menuColumn(items, field = "name") {
  return {
    title: "",
    width: 56,
    cell: (row) => html`<${Menu} class="btn quiet s" name="Actions for ${row[field]}" items=${items(row)} />`,
  };
}

/** button returns a button for an item of a menu, and nothing for a false item. */
export const button = (item, kind = "") =>
  item &&
  html`<button class="btn ${kind} ${item.danger ? "danger" : ""}" onClick=${() => item.run()}>${item.label}</button>`;

/** buttonColumn is like menuColumn, but shows each item as a button. */
export const buttonColumn = (items) => ({
  title: "",
  width: 56,
  cell: (row) => html`<div class="row">${items(row).map((item) => button(item, "s"))}</div>`,
});

/** TableCard is a short list with a heading. source is the result of useData; empty is the sentence for no rows. */
export const TableCard = ({ source, rows = source.data?.items, columns, rowKey, empty, ...header }) => html`
  <${Card} ...${header}>
    <${ErrorMessage} error=${source?.error} />
    ${rows?.length === 0 && html`<p class="padded muted">${empty}</p>`}
    ${rows?.length > 0 && html`<${Table} rows=${rows} columns=${columns} rowKey=${rowKey} label=${header.title} />`}
  <//>
`;

/** Option is a line of a card: a topic, its state, and the item of a menu that changes it. */
export const Option = ({ title, action, children }) => html`
  <div class="option"><b>${title}</b><div class="muted">${children}</div>${button(action, "s")}</div>
`;

/** Usage shows how much of a limit is used. A limit of 0 is none. */
export function Usage({ used, limit, format }) {
  if (!limit) return format(used);
  const share = Math.min(used / limit, 1);
  return html`
    <div class="usage">
      <div class="meter">
        <i hidden=${!used} class=${share >= 0.9 ? "error" : ""} style=${{ width: `${share * 100}%` }}></i>
      </div>
      ${format(used)} of ${format(limit)}
    </div>
  `;
}
