import { html } from "../vendor/preact.js";
import { sentence } from "../text.js";

/** ErrorMessage shows the messages of an error and its request id, or nothing without an error. */
export function ErrorMessage({ error }) {
  if (!error) return null;
  return html`
    <div class="notice error" role="alert">
      ${(error.messages ?? [error.message ?? error]).map((message) => html`<p>${sentence(message)}</p>`)}
      ${error.requestId && html`<p class="small">Request <code>${error.requestId}</code></p>`}
    </div>
  `;
}
