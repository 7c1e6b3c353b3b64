// Input that is not saved yet. It survives a change of screen in memory, and a closed tab in localStorage, without secrets.
import { useState } from "./vendor/preact.js";
import { parseExact, withoutSecrets } from "./schema.js";

const inMemory = new Map();
const storageKey = (key) => `muster.draft:${key}`;

/** Returns the draft with a key, or undefined. @param {string} key */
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
