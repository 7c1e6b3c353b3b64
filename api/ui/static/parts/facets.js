import { html, useState } from "../vendor/preact.js";
import { term, toggleValue, valuesOf } from "../query.js";
import { param, urlWith } from "../router.js";
import { number } from "../text.js";

/**
 * @typedef {{
 *   key: string,
 *   title: string,
 *   values: {value: string, count: number}[],
 *   label?: (value: string) => any
 * }} Facet
 */

const shortList = 8;

/** facetTerms returns the terms that facets offer, as suggestions for a QueryField. */
export const facetTerms = (facets) => facets.flatMap(({ key, values }) => values.map(({ value }) => term(key, value)));

/** @param {{facet: Facet}} props */
function Group({ facet: { key, title, values, label = String } }) {
  const [all, setAll] = useState(false);
  const query = param("q");
  const chosen = valuesOf(query, key);
  // A chosen value stays without matches, so that it can be turned off.
  const absent = chosen
    .filter((value) => !values.some((item) => item.value === value))
    .map((value) => ({ value, count: 0 }));
  const items = [...values, ...absent];
  const shown = items.filter((item, i) => all || i < shortList || chosen.includes(item.value));
  const link = ({ value, count }) => html`
    <a
      key=${value}
      href=${urlWith({ q: toggleValue(query, key, value) })}
      aria-current=${chosen.includes(value) || undefined}
    >
      <span class="truncate">${label(value)}</span><span class="num">${number(count)}</span>
    </a>
  `;
  if (items.length === 0) return null;
  return html`
    <div>
      <h2>${title}</h2>
      ${shown.map(link)}
      ${
        shown.length < items.length &&
        html`<button class="link" onClick=${() => setAll(true)}>Show all ${items.length}</button>`
      }
    </div>
  `;
}

/** Facets shows values with their counts. A click writes the value into the query of the URL. */
export const Facets = ({ facets }) => html`
  <nav class="facets" aria-label="Filters">
    ${facets.map((facet) => html`<${Group} key=${facet.key} facet=${facet} />`)}
  </nav>
`;
