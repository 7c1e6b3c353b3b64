import { html, useState } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { term } from "../query.js";
import { setParams } from "../router.js";
import { command } from "../text.js";
import { Field } from "../parts/field.js";
import { WriteDialog } from "../parts/write.js";

/** SaveView saves a query under a name, for everyone in the organization. */
export default function SaveView({ org, q, onClose }) {
  const [name, setName] = useState("");
  const request = name ? { method: "POST", path: orgPath(org, "roles", ""), body: { name, q } } : null;
  const role = term("role", name || "NAME");
  return html`
    <${WriteDialog}
      title="Save view"
      request=${request}
      command=${command("role", "create", name, { q, org })}
      onClose=${onClose}
      onDone=${() => setParams({ q: role })}
    >
      <${Field}
        label="Name"
        help="Everyone in the organization can then use ${role} in selectors."
        value=${name}
        onInput=${setName}
      />
      <code>${q}</code>
    <//>
  `;
}
