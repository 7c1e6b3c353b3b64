// What all lists have, whether the page or the server filters them.
import { html } from "../vendor/preact.js";
import { setParams } from "../router.js";
import { count, csv, number } from "../text.js";
import { Icon } from "./icon.js";
import { EmptyState } from "./page.js";

/** NoMatches stands for the rows of a list whose query matches nothing. */
export const NoMatches = () => html`
  <${EmptyState} title="No matches" text="Nothing matches this filter at the moment.">
    <button class="btn" onClick=${() => setParams({ q: "" })}>Clear</button>
  <//>
`;

/** SelectionBar has the actions on the selected rows as its children. */
export const SelectionBar = ({ size, onClear, children }) => html`
  <div class="selection-bar" role="group" aria-label="Selection">
    <b role="status">${number(size)} selected</b>${children}
    <button class="btn s quiet end" aria-label="Clear selection" data-escape onClick=${onClear}>
      <${Icon} name="close" />
    </button>
  </div>
`;

/** SortAgain offers the new order of a list whose rows are held in place. */
export const SortAgain = ({ changed, onClick }) =>
  changed > 0 &&
  html`<button class="btn s sort-again" onClick=${onClick}>${count(changed, "row")} changed, sort again</button>`;

/** toCSV returns the columns that have values as CSV. */
export function toCSV(rows, columns) {
  const kept = columns.filter((column) => column.value);
  return csv([kept.map((column) => column.title), ...rows.map((row) => kept.map((column) => column.value(row)))]);
}
