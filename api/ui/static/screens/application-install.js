import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { fleetPath } from "../fleet.js";
import { useData } from "../live.js";
import { term } from "../query.js";
import { formOf, textField } from "../schema.js";
import { command } from "../text.js";
import { EditDialog } from "../parts/edit-form.js";

/** Installs an application on the hosts of a query. It suggests environments and hosts that lack it. */
export default function Install({ org, application, onClose }) {
  const lacking = { q: `-${term("application", application)}`, group: "environment", sort: "name", limit: 50 };
  const { groups, items } = useData(fleetPath(org, lacking), { on: [] }).data ?? {};
  const examples = [...(groups ?? []).map(({ q }) => q), ...(items ?? []).map(({ name }) => term("name", name))];
  const description = "A selector, such as web* or env:Production. Use * for all hosts.";
  return html`
    <${EditDialog}
      title="Install ${application}"
      verb="Install"
      path=${orgPath(org, "rollouts", "_start")}
      onClose=${onClose}
      schema=${formOf({ q: textField("Hosts", { required: true, code: true, description, examples }) })}
      toRequest=${({ q }) => ({ body: { q, action: "install", application, yes: true } })}
      command=${({ q }) => command("app", "install", application, { q, org })}
    />
  `;
}
