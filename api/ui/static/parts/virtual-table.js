import { html, useLayoutEffect, useMemo, useRef, useState } from "../vendor/preact.js";
import { preferences } from "../preferences.js";
import { cell, headerCell } from "./table.js";

const overscan = 3;

const rowHeight = () =>
  matchMedia("(pointer: coarse)").matches ? 44 : preferences.value.density === "compact" ? 28 : 32;

/** useVisibleRange returns the first and last row that the window shows of an element. */
function useVisibleRange(element, height, onScroll) {
  const [first, setFirst] = useState(0);
  const [last, setLast] = useState(Math.ceil(innerHeight / height));
  useLayoutEffect(() => {
    const rowAt = (y) => Math.max(Math.floor((y - element.current.getBoundingClientRect().top) / height), 0);
    const measure = () => {
      onScroll(rowAt(0));
      setFirst(rowAt(0));
      setLast(rowAt(innerHeight));
    };
    setLast(rowAt(innerHeight));
    const listening = new AbortController();
    for (const type of ["scroll", "resize"]) addEventListener(type, measure, { signal: listening.signal });
    return () => listening.abort();
  }, [height]);
  return [first, last];
}

/** useKeys gives each row a key. With reuse, a new row takes over the elements of the one that left its place. */
function useKeys(ids, reuse) {
  const known = useRef(new Map());
  const free = [...known.current].map(([id, key]) => reuse && !ids.includes(id) && key);
  known.current = new Map(ids.map((id, i) => [id, known.current.get(id) || free[i] || {}]));
  return known.current;
}

/** Memo draws again only when one of its inputs has changed. */
const Memo = ({ draw, inputs }) => useMemo(draw, inputs);

/**
 * VirtualTable is a grid of total rows, of which only the visible ones and the focused one are in the document. It
 * scrolls with the window. rows start at offset. onScroll receives the first visible row. selection is optional, and
 * comes from useSelection.
 */
export function VirtualTable({
  label,
  columns,
  rows,
  offset,
  total,
  sort,
  selection,
  editURL,
  initialFocus,
  onScroll,
  children,
}) {
  const body = useRef(null);
  const height = rowHeight();
  const visible = useVisibleRange(body, height, onScroll);
  // After a jump the old rows stay, out of sight, so that the new ones can take over their elements.
  const range = useRef(visible);
  if (visible[0] < offset + rows.length && visible[1] >= offset) range.current = visible;
  const [first, last] = range.current;
  const toggle = useRef(undefined);
  toggle.current = selection?.toggle;
  const [focused, setFocused] = useState(initialFocus);

  const all = rows.map((row, i) => ({ row, index: offset + i }));
  const shown = all.filter(
    ({ row, index }) => (index >= first - overscan && index <= last + overscan) || row.uuid === focused?.row.uuid,
  );
  const focusInside = body.current?.contains(document.activeElement);
  const hasFocused = () => shown.some(({ row }) => row.uuid === focused?.row.uuid);
  if (focused && !hasFocused() && focusInside) {
    if (focused.index < offset) shown.unshift(focused);
    else if (focused.index >= offset + rows.length && focused.index < total) shown.push(focused);
  }
  const tabStop = hasFocused() ? focused.row.uuid : shown[0]?.row.uuid;

  const checkbox = (row, index) => html`
    <td class="select">
      <input
        type="checkbox"
        tabindex="-1"
        aria-label="Select ${row.name}"
        checked=${selection.has(row)}
        onClick=${(event) => toggle.current(row, index, event.shiftKey)}
      />
    </td>
  `;
  const line = (row, index, marginTop) => html`
    <tr
      data-row=${row.uuid}
      data-edit=${editURL(row)}
      aria-rowindex=${index + 2}
      aria-selected=${selection?.has(row)}
      tabindex=${row.uuid === tabStop ? 0 : -1}
      style=${{ marginTop }}
      onfocusin=${() => setFocused({ row, index })}
    >
      ${selection && checkbox(row, index)}${columns.map((column) => cell(column, row, -1))}
    </tr>
  `;
  const ids = shown.map(({ row }) => row.uuid);
  const keys = useKeys(ids, !focusInside); // reuse can move elements, which takes their focus
  const lines = shown.map(({ row, index }, i) => {
    const gap = `${(i ? index - shown[i - 1].index - 1 : index) * height}px`;
    const inputs = [row, index, gap, columns.length, selection?.has(row), row.uuid === tabStop];
    return html`<${Memo} key=${keys.get(row.uuid)} inputs=${inputs} draw=${() => line(row, index, gap)} />`;
  });
  return html`
    <div class="over-rows">${children}</div>
    <table
      class="virtual"
      role="grid"
      aria-label=${label}
      aria-rowcount=${total + 1}
      aria-multiselectable=${Boolean(selection)}
      style=${{ "--row": `${height}px` }}
    >
      <thead>
        <tr aria-rowindex="1">
          ${
            selection &&
            html`
              <th class="select" scope="col">
                <span class="visually-hidden">Selected</span>
                <input
                  type="checkbox"
                  aria-label="Select all"
                  checked=${selection.all}
                  onClick=${selection.all ? selection.clear : selection.selectAll}
                />
              </th>
            `
          }
          ${columns.map((column) => headerCell(column, sort))}
        </tr>
      </thead>
      <tbody ref=${body} style=${{ height: `${total * height}px` }}>${lines}</tbody>
    </table>
  `;
}
