import { html, useRef, useState } from "../vendor/preact.js";
import { withQuery } from "../api.js";
import { useData } from "../live.js";
import { hasOr, parseTerm, splitQuery } from "../query.js";
import { Icon } from "./icon.js";

const isFilter = (text) => /^-?[a-z][\w.-]*:./i.test(text);

/** divide returns the filters of a query, which are shown as tags, and the rest of its text. */
function divide(query) {
  if (hasOr(query)) return { tags: [], text: query };
  const terms = splitQuery(query);
  return { tags: terms.filter(isFilter), text: terms.filter((text) => !isFilter(text)).join(" ") };
}

/** queryOf joins tags and text. A key whose value is not typed yet is omitted. */
const queryOf = ({ tags, text }) =>
  [...tags, ...splitQuery(text).filter((term) => parseTerm(term).values.length)].join(" ");

/**
 * QueryField edits a query. suggestions are whole terms, or keys with their colon; suggestPath names a route that has
 * more.
 */
export function QueryField({
  value,
  onChange,
  label,
  suggestions = [],
  suggestPath,
  placeholder = "Filter by name, key:value or -key:value",
}) {
  const [draft, setDraft] = useState(() => divide(value));
  // the index of the chosen suggestion; -1 for none, null while they are closed
  const [active, setActive] = useState(null);
  const input = useRef(null);
  const { tags, text } = queryOf(draft) === value ? draft : divide(value);
  const typed = text.match(/-?(\S*)$/)[1];
  const found = useData(active !== null && typed && suggestPath && withQuery(suggestPath, { q: typed }), {
    on: [],
    keep: true,
  });
  const known = new Set([...(found.data?.items.map((item) => item.value) ?? []), ...suggestions]);
  const fits = (term) => term !== typed && !tags.includes(term) && term.toLowerCase().includes(typed.toLowerCase());
  const offered = active !== null && typed ? [...known].filter(fits).slice(0, 8) : [];

  function update(next) {
    setDraft(next);
    setActive(-1);
    onChange(queryOf(next));
    input.current.focus();
  }
  function type(next) {
    const termEnded = splitQuery(`${next}x`).at(-1) === "x";
    const parts = divide(next);
    if (termEnded && parts.tags.length)
      update({ tags: [...tags, ...parts.tags], text: parts.text && `${parts.text} ` });
    else update({ tags, text: next });
  }
  const accept = (term) => type(text.slice(0, -typed.length) + term + (/[:.]$/.test(term) ? "" : " "));
  function keyDown(event) {
    const { key } = event;
    if (key === "Backspace" && !text && tags.length) update({ tags: tags.slice(0, -1), text: tags.at(-1) });
    else if (key === "ArrowDown" && offered.length) setActive((active + 1) % offered.length);
    else if (key === "ArrowUp" && offered.length) setActive(Math.max(active - 1, -1));
    else if (key === "Enter" && offered[active]) accept(offered[active]);
    else if (key === "Enter" || key === "ArrowDown") document.querySelector("main [data-row]")?.focus();
    else if (key === "Escape" && offered.length) setActive(null);
    else if (key === "Escape") input.current.blur();
    else return;
    event.preventDefault();
  }

  const remove = (term) => update({ tags: tags.filter((other) => other !== term), text });
  const tag = (term) => html`
    <button type="button" class="tag on" aria-label="Remove ${term}" onClick=${() => remove(term)}>
      <span class="truncate">${term}</span><${Icon} name="close" />
    </button>
  `;
  const option = (term, i) =>
    html`
      <li role="option" id="suggestion-${i}" aria-selected=${i === active} onClick=${() => accept(term)}>${term}</li>
    `;
  return html`
    <div class="query" role="search" aria-label=${label}>
      <${Icon} name="search" />${tags.map(tag)}
      <input
        ref=${input}
        value=${text}
        placeholder=${placeholder}
        autocomplete="off"
        autocapitalize="off"
        spellcheck=${false}
        role="combobox"
        aria-label=${label}
        aria-expanded=${offered.length > 0}
        aria-controls="suggestions"
        aria-activedescendant=${offered[active] && `suggestion-${active}`}
        onInput=${(event) => type(event.target.value)}
        onKeyDown=${keyDown}
        onBlur=${() => setActive(null)}
      />
      <ul
        id="suggestions"
        class="suggestions"
        role="listbox"
        aria-label="Suggestions"
        hidden=${!offered.length}
        onMouseDown=${(event) => event.preventDefault()}
      >
        ${offered.map(option)}
      </ul>
    </div>
  `;
}
