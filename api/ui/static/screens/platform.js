// One platform.
import { html } from "../vendor/preact.js";
import { DefinitionPage } from "../parts/definition.js";

const tabs = {
  settings: "definition-settings",
  files: "definition-files",
  parameters: "definition-parameters",
  images: "platform-images",
  machines: "platform-machines",
  hosts: "definition-hosts",
  definition: "definition-yaml",
};

export default function Platform({ org, name, tab }) {
  return html`<${DefinitionPage} org=${org} kind="platform" name=${name} tab=${tab} tabs=${tabs} />`;
}
