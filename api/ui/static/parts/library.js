// The applications that come with Muster.
import { html } from "../vendor/preact.js";
import { useData } from "../live.js";
import { brief, parseExact } from "../schema.js";
import { sentence } from "../text.js";

/** Returns the applications of the library as useData does. Nothing is read unless `wanted`. */
export const useLibrary = (wanted = true) => useData(wanted && "/store/applications/", { on: [], as: parseExact });

/** Says what a parameter has without a setting. */
export const defaultText = ({ generate, value }) => (generate ? `generated, ${generate} characters` : brief(value));

/** Describes an application of the library, with its parameters. */
export function LibraryEntry({ entry: { name, description, definition } }) {
  const systems = (definition.compatibility ?? []).map(({ type, version }) => `${sentence(type)} ${version ?? ""}`.trim());
  const row = (parameter) => html`
    <div>
      <dt><code>${parameter.key}</code><code class="muted truncate">${defaultText(parameter)}</code></dt>
      <dd class="muted">${sentence(parameter.description).replaceAll("`", "")}</dd>
    </div>
  `;
  return html`
    <div class="library-entry">
      <p>${sentence(description)}${systems.length > 0 && html`<span class="muted"> · ${systems.join(", ")}</span>`}</p>
      ${definition.parameters.length > 0 && html`<dl tabindex="0" aria-label="Parameters of ${name}">${definition.parameters.map(row)}</dl>`}
    </div>
  `;
}
