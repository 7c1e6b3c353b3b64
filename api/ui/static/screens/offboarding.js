// The report of an offboarding.
import { html } from "../vendor/preact.js";

/** Offboarding lists what a person or an API key has in an organization, and what happens to it. */
export default function Offboarding({ report }) {
  const kinds = Map.groupBy(report.items ?? [], (item) => item.kind);
  const line = (item) => html`<li>${item.name}: <span class="muted">${item.result}</span></li>`;
  const section = ([kind, items]) =>
    html`
      <details open=${items.length <= 5}>
        <summary>${report.organization}: ${kind} (${items.length})</summary>
        <ul>${items.map(line)}</ul>
      </details>
    `;
  return [...kinds].map(section);
}
