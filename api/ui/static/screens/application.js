// One application.
import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { DefinitionPage } from "../parts/definition.js";
import { openScreenDialog } from "../parts/screen.js";

const tabs = {
  files: "definition-files",
  resources: "application-resources",
  parameters: "definition-parameters",
  handlers: "application-handlers",
  hosts: "definition-hosts",
  definition: "application-document",
};

/**
 * Says that an application is from Git or a copy from the library, and offers the library's version if that differs.
 */
function Origin({ org, name, doc, writable }) {
  const { data } = useData(doc.copyOf && orgPath(org, "purchased", "applications", ""), { on: ["application"] });
  const copy = data?.items.find((other) => other.name === name);
  if (doc.fetchedFrom)
    return html`
      <span class="tag" title=${doc.fetchedFrom}>Git: ${doc.fetchedFrom.split("@").at(-1).slice(0, 12)}</span>
    `;
  if (!copy) return null;
  const update = () => openScreenDialog("application-update", { org, name });
  return html`
    <span class="tag">Library: ${copy.library}${copy.edited && ", edited"}</span>
    ${copy.canPull && html`<span class="tag on">Update available</span>`}
    ${
      writable &&
      (copy.canPull || copy.edited) &&
      html`<button class="link" onClick=${update}>${copy.canPull ? "Review update" : "Compare"}</button>`
    }
  `;
}

export default function Application({ org, app, tab }) {
  return html`<${DefinitionPage} org=${org} kind="application" name=${app} tab=${tab} tabs=${tabs} Note=${Origin} />`;
}
