import { html, signal } from "../vendor/preact.js";
import { timeText } from "../text.js";

const lastTick = signal(0);
setInterval(() => document.hidden || (lastTick.value = Date.now()), 20_000);

/**
 * Time shows a time (see timeText). Hover and focus show it exactly. In rows, which have the focus themselves, it is
 * not a tab stop.
 */
export function Time({ value, form }) {
  const date = new Date(value || NaN);
  if (Number.isNaN(date.getTime())) return null;
  const exact = date.toString().replace(/ \(.*/, "");
  const text = timeText(date, Math.max(lastTick.value, Date.now()), form);
  return html`<time datetime=${date.toISOString()} title=${exact} tabindex=${form === "age" ? -1 : 0}>${text}</time>`;
}
