import { html, useState } from "../vendor/preact.js";
import { count, number } from "../text.js";

const maxLines = 500;

/**
 * parseDiff returns the lines of a unified diff as {kind, before, after, text}. The kinds are "add", "del", "gap" and
 * "".
 */
export function parseDiff(diff) {
  const lines = [];
  let before = 0;
  let after = 0;
  const noNewline = /^\\ No newline.*\n?/gm;
  // true of both versions, so no difference
  if (diff.match(noNewline)?.length === 2) diff = diff.replace(noNewline, "");
  for (const line of diff.replace(/\n$/, "").split("\n")) {
    const hunk = line.match(/^@@ -(\d+)\S* \+(\d+)/);
    const text = line.slice(1);
    if (hunk) {
      const skipped = Number(hunk[1]) - (before || 1);
      if (skipped > 0) lines.push({ kind: "gap", text: count(skipped, "unchanged line") });
      before = Number(hunk[1]) || 1;
      after = Number(hunk[2]) || 1;
    } else if (before === 0)
      continue; // the names of the two versions
    else if (line[0] === "+") lines.push({ kind: "add", after: after++, text });
    else if (line[0] === "-") lines.push({ kind: "del", before: before++, text });
    else if (line[0] === " ") lines.push({ kind: "", before: before++, after: after++, text });
    else lines.push({ kind: "gap", text: line.replace(/^\\ /, "") });
  }
  return lines;
}

/** sideBySide orders lines for two columns: each removed line is followed by the line that replaces it. */
export function sideBySide(lines) {
  const left = [];
  const right = [];
  for (const line of lines) {
    if (line.kind !== "add" && line.kind !== "del") left.length = right.length = Math.max(left.length, right.length);
    if (line.kind !== "add") left.push({ ...line, after: undefined });
    if (line.kind !== "del") right.push({ ...line, before: undefined });
  }
  return Array.from({ length: Math.max(left.length, right.length) }, (_, i) => [left[i] ?? {}, right[i] ?? {}]).flat();
}

function Line({ kind, before, after, text }) {
  const [sign, word] = { add: ["+", "added"], del: ["−", "removed"] }[kind] ?? [];
  return html`
    <div class=${kind}>
      <span>${before}</span><span>${after}</span>
      <i role=${word && "img"} aria-label=${word}>${sign}</i><b>${text}</b>
    </div>
  `;
}

/** Diff shows a unified diff. Other text, like the versions of a patch, is shown as it is. */
export function Diff({ text, label = "Difference", split }) {
  const [all, setAll] = useState(false);
  if (!/^(@@|---) /m.test(text))
    return html`<pre class="diff code" tabindex="0" role="group" aria-label=${label}>${text}</pre>`;
  const lines = parseDiff(text);
  const shown = all ? lines : lines.slice(0, maxLines);
  return html`
    <div class="diff ${split ? "sides" : ""}" tabindex="0" role="group" aria-label=${label}>
      ${(split ? sideBySide(shown) : shown).map(Line)}
    </div>
    ${
      shown.length < lines.length &&
      html`
        <button type="button" class="btn quiet" onClick=${() => setAll(true)}>
          Show all ${count(lines.length, "line")}
        </button>
      `
    }
  `;
}

/**
 * DiffBox is a Diff with the names of both versions, counts, and a choice of layout. Its children are additional
 * buttons.
 */
export function DiffBox({ text, label, from = "expected", to = "actual", children }) {
  const [split, setSplit] = useState(false);
  const lines = parseDiff(text);
  const total = (kind) => lines.filter((line) => line.kind === kind).length;
  return html`
    <div class="diffbox">
      <header>
        <span class="removed">− ${from}</span><span class="added grow">+ ${to}</span>
        <span>${count(total("add"), "line")} added, ${number(total("del"))} removed</span>
        ${children}
        <button type="button" class="link" onClick=${() => setSplit(!split)}>
          ${split ? "Unified" : "Side by side"}
        </button>
      </header>
      <${Diff} text=${text} label=${label} split=${split} />
    </div>
  `;
}
