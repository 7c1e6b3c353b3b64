import { html, useState } from "../vendor/preact.js";
import { navigate, orgURL } from "../router.js";
import { account, loadAccount } from "../session.js";
import { command } from "../text.js";
import { Field } from "../parts/field.js";
import { Card, Page } from "../parts/page.js";
import { WriteForm } from "../parts/write.js";

/** OrganizationForm creates an organization, and leads to its first steps. */
export function OrganizationForm() {
  const [name, setName] = useState("");
  const request = name ? { method: "POST", path: "/organizations/", query: { populate: true }, body: { name } } : null;
  const rename = account.value.admin ? "" : " Only a cluster administrator can rename it later.";
  return html`
    <${Card} class="guide" title="Create your organization">
      <${WriteForm}
        request=${request}
        verb="Create organization"
        command=${command("org", "create", name, { populate: true })}
        onDone=${() => loadAccount().then(() => navigate(orgURL(name)))}
      >
        <${Field}
          label="Name"
          help="An organization has its own hosts, applications and people.${rename}"
          value=${name}
          onInput=${setName}
        />
      <//>
    <//>
  `;
}

/** NewOrganization is for a user who already belongs to an organization. */
export default function NewOrganization() {
  return html`<${Page} title="New organization" command="muster org list" /><${OrganizationForm} />`;
}
