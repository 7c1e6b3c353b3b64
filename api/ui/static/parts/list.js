import { html, useRef, useState } from "../vendor/preact.js";
import { matcher, splitQuery } from "../query.js";
import { param, setParams } from "../router.js";
import { number } from "../text.js";
import { CopyButton } from "./copy.js";
import { ErrorMessage } from "./error.js";
import { Facets, facetTerms } from "./facets.js";
import { NoMatches, SelectionBar, SortAgain, toCSV } from "./list-controls.js";
import { QueryField } from "./query-field.js";
import { columnKey, defaultKey, Table } from "./table.js";

const pageSize = 200;

/**
 * filterRows returns the rows that match. A column without a title must not get the empty key, which is the key of
 * plain words.
 */
function filterRows(rows, columns, query) {
  const matches = matcher(query);
  return rows.filter((row) =>
    matches(Object.fromEntries(columns.map((column) => [columnKey(column) || "actions", column.value?.(row)]))),
  );
}

function sortRows(rows, columns, sort) {
  const value = columns.find((column) => columnKey(column) === sort.replace(/^-/, ""))?.value;
  if (!value) return rows;
  const { compare } = new Intl.Collator("en", { numeric: true });
  return rows.toSorted((a, b) => compare(value(a) ?? "", value(b) ?? "") * (sort.startsWith("-") ? -1 : 1));
}

function facetOf(column, rows, columns, query) {
  const key = columnKey(column);
  const otherTerms = splitQuery(query).filter((term) => !term.startsWith(`${key}:`));
  const all = filterRows(rows, columns, otherTerms.join(" ")).flatMap((row) => column.value(row) || []);
  const values = [...Map.groupBy(all, String)].map(([value, equal]) => ({ value, count: equal.length }));
  return { key, title: column.title, values: values.sort((a, b) => a.value.localeCompare(b.value)) };
}

/**
 * useSteadyOrder keeps the order of rows while the pointer is over them; new rows go to the end. Another view has a new
 * order.
 */
export function useSteadyOrder(rows, rowKey, view) {
  const [hover, setHover] = useState(false);
  const held = useRef(undefined);
  if (!hover || held.current.view !== view)
    held.current = { view, places: new Map(rows.map((row, i) => [rowKey(row), i])) };
  const place = (row) => held.current.places.get(rowKey(row)) ?? held.current.places.size;
  const steady = hover ? rows.toSorted((a, b) => place(a) - place(b)) : rows;
  return { steady, moved: steady.filter((row, i) => row !== rows[i]).length, setHover };
}

/**
 * List filters and sorts rows in the page, by the parameters q and sort of the URL. source is the result of useData;
 * rows default to its items. With actions, a function that returns buttons for the selected rows, rows can be selected.
 * body replaces the table. filters replaces the query field, for a list that the server filters.
 */
export function List({
  source,
  rows = source.data?.items,
  columns,
  noun = "item",
  empty,
  rowKey = defaultKey,
  actions,
  body,
  filters,
  children,
}) {
  const [limit, setLimit] = useState(pageSize);
  const [keys, setKeys] = useState([]);
  const [query, sort] = [param("q"), param("sort")];
  columns = columns.filter(Boolean);
  const found = sortRows(filterRows(rows ?? [], columns, query), columns, sort);
  const { steady, moved, setHover } = useSteadyOrder(found, rowKey, `${query} ${sort}`);
  const facets = columns.filter((column) => column.facet).map((column) => facetOf(column, rows ?? [], columns, query));
  const isSelected = (row) => keys.includes(rowKey(row));
  const selected = found.filter(isSelected);
  const toggle = (key) => setKeys((old) => (old.includes(key) ? old.filter((other) => other !== key) : [...old, key]));
  const checkbox = (row) => html`
    <input
      type="checkbox"
      aria-label="Select ${columns[0].value?.(row)}"
      checked=${isSelected(row)}
      onClick=${() => toggle(rowKey(row))}
    />
  `;
  const withBoxes = [actions && { title: "Selected", hiddenTitle: true, class: "select", cell: checkbox }, ...columns];
  body ??= (shown) =>
    html`<${Table} rows=${shown} columns=${withBoxes} rowKey=${rowKey} sort=${sort} isCurrent=${isSelected} />`;

  const error = html`<${ErrorMessage} error=${source?.error} />`;
  const toolbar = html`
    <div class="toolbar ${filters ? "with-fields" : ""}">
      ${
        filters ??
        html`
          <${QueryField}
            label="Filter ${noun}s"
            value=${query}
            onChange=${(q) => setParams({ q })}
            suggestions=${facetTerms(facets)}
          />
        `
      }
      <${CopyButton} label="Copy as CSV" text=${() => toCSV(found, columns)} />
    </div>
  `;
  if (rows?.length === 0 && !query && empty)
    return html`${filters && toolbar}${error}<section class="card">${empty}</section>`;
  return html`
    ${toolbar}${error}
    <div class=${facets.length ? "with-facets" : ""}>
      ${facets.length > 0 && html`<${Facets} facets=${facets} />`}
      <section class="card list" onPointerEnter=${() => setHover(true)} onPointerLeave=${() => setHover(false)}>
        <${SortAgain} changed=${moved} onClick=${() => setHover(false)} />
        ${rows && found.length === 0 ? html`<${NoMatches} />` : body(steady.slice(0, limit))}
        ${
          found.length > limit
            ? html`<button class="more" onClick=${() => setLimit(limit + pageSize)}>Show more</button>`
            : children
        }
        ${
          selected.length > 0 &&
          html`
            <${SelectionBar} size=${selected.length} onClear=${() => setKeys([])}>
              <button class="link" onClick=${() => setKeys(found.map(rowKey))}>
                Select all ${number(found.length)}
              </button>
              ${actions(selected)}
            <//>
          `
        }
      </section>
    </div>
  `;
}
