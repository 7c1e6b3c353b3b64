import { html, useLayoutEffect } from "../vendor/preact.js";
import { preferences } from "../preferences.js";
import { navigate, orgURL } from "../router.js";
import { organization } from "../routes.js";
import { account } from "../session.js";
import { Card, EmptyState, Page } from "../parts/page.js";
import { OrganizationForm } from "./organization-new.js";

const FirstOrganization = () => html`
  <div class="stack">
    <${OrganizationForm} />
    <p class="guide muted">To join an existing one instead, <a class="link" href="/account">view your invitations</a>.</p>
  </div>
`;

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
    <${account.value.mayCreateOrganization ? FirstOrganization : NoOrganization} />
  `;
}
