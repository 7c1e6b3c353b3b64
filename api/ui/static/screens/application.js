// One application.
import { html } from "../vendor/preact.js";
import { DefinitionPage } from "../parts/definition.js";

const tabs = {
  files: "definition-files",
  resources: "application-resources",
  parameters: "definition-parameters",
  handlers: "application-handlers",
  hosts: "definition-hosts",
  definition: "application-document",
};

export default function Application({ org, app, tab }) {
  return html`<${DefinitionPage} org=${org} kind="application" name=${app} tab=${tab} tabs=${tabs} />`;
}
