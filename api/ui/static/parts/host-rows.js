// The state of the host list: the rows around the visible ones, and the selection.
import { useLayoutEffect, useRef, useState } from "../vendor/preact.js";
import { send } from "../api.js";
import { fleetPath, onHosts } from "../fleet.js";
import { useData } from "../live.js";
import { hasOr, term } from "../query.js";
import { notify } from "./notification.js";

const step = 40;
const limit = 4 * step;

/** windowOffset returns the first row to read for a first visible row. */
export const windowOffset = (first) => Math.max(Math.floor(first / step) - 1, 0) * step;

/** readHosts reads the hosts that match a query, up to a number. */
export async function readHosts(org, query, most = Infinity) {
  const rows = [];
  for (let cursor; rows.length < most;) {
    const { data } = await send({ path: fleetPath(org, { ...query, cursor, limit: Math.min(most, 10_000) }) });
    // A host can move between two pages, so a complete list with several pages is sorted by name.
    if (data.cursor && most === Infinity && query.sort !== "name") return readHosts(org, { ...query, sort: "name" });
    rows.push(...data.items);
    cursor = data.cursor;
    if (!cursor) break;
  }
  return rows;
}

/**
 * useHostRows reads the rows from an offset on. While hold is set they keep their places and only their cells change;
 * changed then counts the rows that would move. initial is the order of an earlier visit.
 */
export function useHostRows(org, query, hold, initial) {
  const path = fleetPath(org, { ...query, limit });
  const { data, error, loading } = useData(path, { ...onHosts, keep: true });
  const order = useRef(initial ?? { rows: [], offset: 0 });
  const [, redraw] = useState({});
  const fresh = !loading && data;
  const adopt = () => (order.current = { path, offset: query.offset, rows: fresh.items, answer: fresh });
  if (fresh && (!hold || order.current.path !== path || fresh.total === 0 || order.current.rows.length === 0)) adopt();

  const held = order.current;
  const latest = new Map(data?.items.map((row) => [row.uuid, row]));
  const left = fresh ? held.rows.filter((row) => !latest.has(row.uuid)).map((row) => row.uuid) : [];
  const others = useData(left.length > 0 && fleetPath(org, { q: term("id", ...left), limit }), onHosts).data?.items;
  for (const row of others ?? []) latest.set(row.uuid, row);
  held.rows = held.rows.flatMap((row) => latest.get(row.uuid) ?? (others ? [] : row));

  const before = new Map(held.answer?.items.map((row) => [row.uuid, row.status]));
  const moved = fresh && fresh.items.map((row) => row.uuid).join() !== held.rows.map((row) => row.uuid).join();
  const differing = (rows) => rows.filter((row) => before.get(row.uuid) !== row.status).length;
  return {
    order: held,
    answer: data ?? held.answer,
    total: moved ? held.answer.total : (fresh || held.answer)?.total,
    changed: moved ? Math.max(differing(fresh.items), differing(held.rows), 1) : 0,
    sortAgain: () => redraw(adopt()),
    loading,
    error,
  };
}

/**
 * useSelection holds either chosen rows, or all hosts of the query but chosen ones. readRange returns the rows between
 * two indexes.
 */
export function useSelection(query, readRange) {
  const none = { all: false, chosen: new Map() };
  const [{ all, chosen }, set] = useState(none);
  const anchor = useRef(undefined);
  const has = (row) => chosen.has(row.uuid) !== all;
  const clear = () => {
    anchor.current = undefined;
    if (all || chosen.size > 0) set(none);
  };
  useLayoutEffect(clear, [query]);

  function choose(rows, selected) {
    set((old) => {
      const next = new Map(old.chosen);
      for (const row of rows) {
        if (selected === old.all) next.delete(row.uuid);
        else next.set(row.uuid, row);
      }
      return { all: old.all, chosen: next };
    });
  }
  async function toggle(row, index, asRange) {
    const from = anchor.current ?? index;
    anchor.current = index;
    choose([row], !has(row));
    try {
      if (asRange) choose(await readRange(Math.min(from, index), Math.max(from, index) + 1), !has(row));
    } catch (error) {
      notify(`The rows in between were not selected: ${error.message}`);
    }
  }
  function selector() {
    const ids = term("id", ...chosen.keys());
    if (!all) return ids;
    return chosen.size ? `${hasOr(query) ? `(${query})` : query} -${ids}`.trim() : query || "*";
  }
  return { all, chosen, has, toggle, clear, selector, selectAll: () => set({ ...none, all: true }) };
}
