import { html } from "../vendor/preact.js";
import { setParams } from "../router.js";

/**
 * @typedef {object} Column
 * @property {string} title
 * @property {string} [key] its name in queries and in the sort order; by default made from the title
 * @property {(row: any) => any} [value] for the query, the order and CSV, and the default content
 * @property {(row: any) => any} [cell] the content
 * @property {(row: any) => string} [href] makes the content a link
 * @property {string} [class]
 * @property {number | string} [width]
 * @property {boolean} [facet] offer its values as filters
 * @property {boolean} [unsorted]
 * @property {boolean} [hiddenTitle] only screen readers get the title
 */

/** columnKey returns the name of a column in queries and in the sort order. */
export const columnKey = (column) => column.key ?? column.title.toLowerCase().replaceAll(" ", "-");

/** defaultKey identifies a row. */
export const defaultKey = (row) => row.uuid ?? row.id ?? row.name;

/** headerCell returns the heading of a column. With sort, the current order, a click changes the order in the URL. */
export function headerCell(column, sort) {
  const key = columnKey(column);
  const [order, arrow] = { [key]: ["ascending", " ↑"], [`-${key}`]: ["descending", " ↓"] }[sort] ?? [];
  const width = typeof column.width === "number" ? `${column.width}px` : column.width;
  let content = column.title;
  if (column.hiddenTitle || !column.title) {
    content = html`<span class="visually-hidden">${column.title || "Actions"}</span>`;
  } else if (sort !== undefined && column.value && !column.unsorted) {
    const reorder = () => setParams({ sort: sort === key ? `-${key}` : key });
    content = html`<button onClick=${reorder}>${column.title}<span aria-hidden="true">${arrow}</span></button>`;
  }
  return html`<th scope="col" class=${column.class} style=${{ width }} aria-sort=${order}>${content}</th>`;
}

/** cell returns the cell of a row in a column. */
export function cell(column, row, tabindex) {
  const content = column.cell ? column.cell(row) : [column.value(row)].flat().join(", ");
  const href = content && column.href?.(row);
  const title = typeof content === "string" && column.class?.includes("truncate") ? content : undefined;
  const link = href && html`<a class="name" href=${href} tabindex=${tabindex}>${content}</a>`;
  return html`<td key=${column.title} class=${column.class} title=${title}>${href ? link : content}</td>`;
}

/** Table shows all of its rows. It skips false columns. isCurrent marks rows. */
export function Table({ rows, columns, rowKey = defaultKey, label, sort, isCurrent }) {
  columns = columns.filter(Boolean);
  const line = (row, i) => html`
    <tr key=${rowKey(row) ?? i} data-row tabindex="-1" class=${isCurrent?.(row) ? "current" : undefined}>
      ${columns.map((column) => cell(column, row))}
    </tr>
  `;
  return html`
    <div class="scrolls" tabindex="0" role="group" aria-label=${label}>
      <table>
        <thead><tr>${columns.map((column) => headerCell(column, sort))}</tr></thead>
        <tbody>${(rows ?? []).map(line)}</tbody>
      </table>
    </div>
  `;
}
