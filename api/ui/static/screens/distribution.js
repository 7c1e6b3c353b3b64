// One distribution.
import { html } from "../vendor/preact.js";
import { DefinitionPage } from "../parts/definition.js";

const tabs = {
  settings: "definition-settings",
  files: "definition-files",
  parameters: "definition-parameters",
  hosts: "definition-hosts",
  definition: "definition-yaml",
};

export default function Distribution({ org, name, tab }) {
  return html`<${DefinitionPage} org=${org} kind="distribution" name=${name} tab=${tab} tabs=${tabs} />`;
}
