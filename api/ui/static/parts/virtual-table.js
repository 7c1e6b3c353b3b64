import { html, useLayoutEffect, useRef, useState } from "../vendor/preact.js";
import { preferences } from "../preferences.js";
import { cell, headerCell } from "./table.js";

const overscan = 6;

const rowHeight = () => (matchMedia("(pointer: coarse)").matches ? 44 : preferences.value.density === "compact" ? 28 : 32);

/** useVisibleRange returns the first and last row that the window shows of an element. */
function useVisibleRange(element, height, onScroll) {
  const [first, setFirst] = useState(0);
  const [size, setSize] = useState(Math.ceil(innerHeight / height));
  useLayoutEffect(() => {
    const measure = () => {
      const above = Math.max(Math.floor(-element.current.getBoundingClientRect().top / height), 0);
      onScroll(above);
      setFirst(above);
      setSize(Math.ceil(innerHeight / height));
    };
    const listening = new AbortController();
    for (const type of ["scroll", "resize"]) addEventListener(type, measure, { signal: listening.signal });
    return () => listening.abort();
  }, [height]);
  return [first, first + size];
}

/**
 * VirtualTable is a grid of total rows, of which only the visible ones and the focused one are in the document. It scrolls with the window.
 * rows are those from offset on; onScroll gets the first visible row. selection is that of useSelection, or absent.
 */
export function VirtualTable({ label, columns, rows, offset, total, sort, selection, editURL, initialFocus, onScroll, children }) {
  const body = useRef(null);
  const height = rowHeight();
  const [first, last] = useVisibleRange(body, height, onScroll);
  const [focused, setFocused] = useState(initialFocus);

  const all = rows.map((row, i) => ({ row, index: offset + i }));
  const shown = all.filter(({ row, index }) => (index >= first - overscan && index <= last + overscan) || row.uuid === focused?.row.uuid);
  const hasFocused = () => shown.some(({ row }) => row.uuid === focused?.row.uuid);
  if (focused && !hasFocused() && body.current?.contains(document.activeElement)) {
    if (focused.index < offset) shown.unshift(focused);
    else if (focused.index >= offset + rows.length && focused.index < total) shown.push(focused);
  }
  const tabStop = hasFocused() ? focused.row.uuid : shown[0]?.row.uuid;

  const checkbox = (row, index) => html`
    <td class="select">
      <input type="checkbox" tabindex="-1" aria-label="Select ${row.name}" checked=${selection.has(row)}
        onClick=${(event) => selection.toggle(row, index, event.shiftKey)} />
    </td>
  `;
  const line = ({ row, index }) => html`
    <tr key=${row.uuid} data-row=${row.uuid} data-edit=${editURL(row)} aria-rowindex=${index + 2} aria-selected=${selection?.has(row)}
      tabindex=${row.uuid === tabStop ? 0 : -1} style=${{ top: `${index * height}px` }} onfocusin=${() => setFocused({ row, index })}>
      ${selection && checkbox(row, index)}${columns.map((column) => cell(column, row, -1))}
    </tr>
  `;
  return html`
    <div class="over-rows">${children}</div>
    <table class="virtual" role="grid" aria-label=${label} aria-rowcount=${total + 1} aria-multiselectable=${Boolean(selection)}
      style=${{ "--row": `${height}px` }}>
      <thead>
        <tr aria-rowindex="1">
          ${
            selection &&
            html`
            <th class="select" scope="col">
              <span class="visually-hidden">Selected</span>
              <input type="checkbox" aria-label="Select all" checked=${selection.all} onClick=${selection.all ? selection.clear : selection.selectAll} />
            </th>
          `
          }
          ${columns.map((column) => headerCell(column, sort))}
        </tr>
      </thead>
      <tbody ref=${body} style=${{ height: `${total * height}px` }}>${shown.map(line)}</tbody>
    </table>
  `;
}
