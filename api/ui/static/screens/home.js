import { html, useLayoutEffect, useState } from "../vendor/preact.js";
import { preferences } from "../preferences.js";
import { navigate, orgURL } from "../router.js";
import { organization } from "../routes.js";
import { account, loadAccount } from "../session.js";
import { command } from "../text.js";
import { Field } from "../parts/field.js";
import { Card, EmptyState, Page } from "../parts/page.js";
import { WriteForm } from "../parts/write.js";

function FirstOrganization() {
  const [name, setName] = useState("");
  const request = name ? { method: "POST", path: "/organizations/", query: { populate: true }, body: { name } } : null;
  return html`
    <${Card} class="guide" title="Create your organization">
      <${WriteForm}
        request=${request}
        verb="Create organization"
        command=${command("org", "create", name, { populate: true })}
        onDone=${loadAccount}
      >
        <${Field}
          label="Name"
          help="An organization has its own hosts, applications and people."
          value=${name}
          onInput=${setName}
        />
      <//>
    <//>
  `;
}

const NoOrganization = () => html`
  <${Card}>
    <${EmptyState}
      title="You don't belong to an organization yet"
      text="Ask an administrator to invite ${account.value.username}."
    >
      <a class="btn primary" href="/account">View invitations</a>
    <//>
  <//>
`;

/** Home leads to the last organization, even if it is suspended, or helps to get the first one. */
export default function Home() {
  const suspended = account.value.suspended?.map((one) => one.organization) ?? [];
  const org = suspended.find((name) => name === preferences.value.organization) ?? organization.value ?? suspended[0];
  useLayoutEffect(() => org && navigate(orgURL(org), { replace: true }), [org]);
  if (org) return null;
  return html`
    <${Page} title="Welcome to Muster" command="muster org list" />
    <${account.value.admin ? FirstOrganization : NoOrganization} />
  `;
}
