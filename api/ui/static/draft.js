// Input that is not saved yet. It survives a change of screen in memory, and a closed tab in localStorage, without
// secrets.
import { useEffect, useState } from "./vendor/preact.js";
import { changedFields, formOf, parseExact, same, withoutSecrets } from "./schema.js";
import { storageKey } from "./session.js";

const inMemory = new Map();

/**
 * Returns the draft with a key, or undefined.
 * @param {string} key
 */
export function readDraft(key) {
  const name = storageKey(key);
  try {
    return inMemory.get(name) ?? parseExact(localStorage.getItem(name)) ?? undefined;
  } catch {
    return undefined;
  }
}

function writeDraft(key, value, schema) {
  const name = storageKey(key);
  inMemory.set(name, value);
  const stored = withoutSecrets(schema, value);
  try {
    localStorage.removeItem(name);
    if (stored !== undefined) localStorage.setItem(name, JSON.stringify(stored));
  } catch {
    // The storage is full or forbidden. The draft stays in memory.
  }
}

/**
 * Is like useState for a draft, and also returns a function that discards it.
 * @param {string} key names what is edited, usually by its path in the API
 * @param {any} initial the value while there is no draft
 * @param {any} [schema] marks the secrets; it may be a function of the value
 * @returns {[any, (value: any) => void, () => void]}
 */
export function useDraft(key, initial, schema) {
  const [, render] = useState(null);
  const set = (value) => {
    writeDraft(key, value, value !== undefined && typeof schema === "function" ? schema(value) : schema);
    render({});
  };
  return [readDraft(key) ?? initial, set, () => set(undefined)];
}

/**
 * Edits a value that others may change concurrently. The draft keeps the version that it started from, its base;
 * `conflict` says that the server has another one now.
 * @param {string} key as for useDraft
 * @param {any} current the server's value; undefined until it is known
 * @param {{schemaOf?: (value: any) => any, place?: string}} options at another `place` the changed fields apply to its
 *   value
 */
export function useEdit(key, current, { schemaOf = () => ({}), place = "" } = {}) {
  const [draft, setDraft, discard] = useDraft(key, undefined, ({ base, value }) =>
    formOf({ base: schemaOf(base ?? value), value: schemaOf(value) }),
  );
  const [confirmed, setConfirmed] = useState(undefined); // shown between saving and the next read
  useEffect(() => setConfirmed(undefined), [key, JSON.stringify(current)]);
  const theirs = confirmed ?? current;
  const value =
    draft && theirs && draft.place !== place
      ? { ...theirs, ...changedFields(draft.base, draft.value) }
      : (draft?.value ?? theirs);
  const dirty = theirs !== undefined && !same(value, theirs);
  const base = dirty && draft.place === place ? (draft.base ?? theirs) : theirs;
  const change = (next, from) => (same(next, theirs) ? discard() : setDraft({ place, base: from, value: next }));
  return {
    value,
    base,
    theirs,
    dirty,
    discard,
    conflict: !same(base, theirs),
    set: (next) => change(next, base),
    resolve: (next) => change(next, theirs),
    /** saved ends the draft, and keeps what was typed while the request was in flight. */
    saved() {
      const typed = readDraft(key)?.value ?? value;
      setConfirmed(value);
      if (same(typed, value)) discard();
      else setDraft({ place, base: value, value: typed });
    },
  };
}
