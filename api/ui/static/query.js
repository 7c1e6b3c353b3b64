// The text of a query: words, key:value and -key:value. Commas separate alternatives.

/** splitQuery returns the terms of a query. Quotes and parentheses keep spaces in a term. */
export function splitQuery(query) {
  const terms = [""];
  let depth = 0;
  for (const token of query.match(/"(?:\\.|[^"\\])*"?|[^]/g) ?? []) {
    if (token === "(") depth++;
    if (token === ")") depth--;
    if (token.trim() === "" && depth <= 0) terms.push("");
    else terms[terms.length - 1] += token;
  }
  return terms.filter(Boolean);
}

/** hasOr reports whether the terms of a query are alternatives, so that their order matters. */
export const hasOr = (query) => splitQuery(query).some((text) => text.toLowerCase() === "or");

/** parseTerm returns the parts of a term. A word has no key. */
export function parseTerm(text) {
  const [, minus, key = "", rest] = text.match(/^(-?)(?:([\w.-]+):)?([^]*)$/);
  const unquote = (value) => (value.startsWith('"') ? value.replace(/^"|"$/g, "").replace(/\\(.)/g, "$1") : value);
  return { negated: minus !== "", key, values: (rest.match(/"(?:\\.|[^"\\])*"?|[^,]+/g) ?? []).map(unquote) };
}

/** term returns the term that matches any of the values exactly. */
export function term(key, ...values) {
  const quote = (value) => (/^[\w./@-]+$/.test(value) ? value : `"${value.replace(/["\\]/g, "\\$&")}"`);
  return `${key}:${values.map(quote).join(",")}`;
}

/** valuesOf returns the values that a query asks for under a key. */
export function valuesOf(query, key) {
  return splitQuery(query).flatMap((text) => (text.startsWith(`${key}:`) ? parseTerm(text).values : []));
}

/** toggleValue adds a value to the alternatives of a key, or removes it. */
export function toggleValue(query, key, value) {
  if (hasOr(query)) query = `(${query})`;
  const values = new Set(valuesOf(query, key));
  if (!values.delete(value)) values.add(value);
  const others = splitQuery(query).filter((text) => !text.startsWith(`${key}:`));
  return (values.size ? [term(key, ...values), ...others] : others).join(" ");
}

/** matcher returns a test of whether a record of values by key satisfies a query. Words match a part of any value. */
export function matcher(query) {
  const terms = splitQuery(query.toLowerCase()).map(parseTerm);
  const texts = (value) => [value].flat(2).map((part) => String(part ?? "").toLowerCase());
  const has = (record, key, value) => {
    if (Object.hasOwn(record, key)) return texts(record[key]).includes(value);
    return texts(Object.values(record)).some((text) => text.includes(key ? `${key}:${value}` : value));
  };
  return (record) =>
    terms.every(({ negated, key, values }) => !values.length || values.some((v) => has(record, key, v)) !== negated);
}
