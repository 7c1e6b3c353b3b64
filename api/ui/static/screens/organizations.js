import { html } from "../vendor/preact.js";
import { apiPath } from "../api.js";
import { useData } from "../live.js";
import { orgURL } from "../router.js";
import { textField } from "../schema.js";
import { loadAccount, organizations } from "../session.js";
import { command } from "../text.js";
import { button, menuColumn, textColumn } from "../parts/admin.js";
import { deletion, openForm } from "../parts/admin-form.js";
import { List } from "../parts/list.js";
import { EmptyState, Page } from "../parts/page.js";
import { editQuota, limits, SiteTabs, usageOf } from "../parts/quota.js";
import { organizationDeletion, resumption, suspension } from "../parts/suspension.js";
import { UsageCard } from "../parts/usage.js";

function addOrganization() {
  openForm({
    title: "Add organization",
    verb: "Add organization",
    fields: { name: textField("Name", { required: true }), description: textField("Description") },
    request: (body) => ({ method: "POST", path: "/organizations/", query: { populate: true }, body }),
    command: ({ name, description }) => command("org", "create", name, { description, populate: true }),
    onDone: loadAccount,
  });
}

function appointment(name) {
  const description =
    "This works only if the organization has no administrator. Its audit log records the appointment.";
  const run = () =>
    openForm({
      title: `Appoint an administrator for ${name}`,
      verb: "Appoint administrator",
      fields: { username: textField("User name", { required: true, description }) },
      request: (body) => ({ method: "PUT", path: apiPath("administrators", name), body }),
      command: ({ username }) => command("org", "appoint", name, username),
      onDone: loadAccount,
    });
  return { label: "Appoint administrator", run };
}

function actionsOf(use) {
  const name = use.organization;
  const reset = { verb: "Reset", what: `the quota of ${name} to the default`, path: apiPath("quotas", name) };
  return [
    editQuota(use),
    !use.default && deletion({ ...reset, command: command("org", "quota", name, { reset: true }) }),
    appointment(name),
    use.suspended ? resumption(name) : suspension(name),
    use.suspended && organizationDeletion(name, loadAccount),
  ];
}

/** Organizations shows what each organization of the site uses of its quota, and what it has used. */
export default function Organizations() {
  const usage = (field) => ({
    title: limits[field],
    value: (use) => use.used[field],
    cell: (use) => usageOf(use, field),
  });
  const columns = [
    textColumn("Organization", "organization", {
      href: (use) => organizations.value.includes(use.organization) && orgURL(use.organization),
    }),
    ...["hosts", "applications", "bytes", "changesInFlight"].map(usage),
    { title: "Quota", value: (use) => (use.default ? "Default" : "Own") },
    { title: "State", value: (use) => (use.suspended ? `Suspended: ${use.suspended.reason}` : "Active") },
    menuColumn(actionsOf, "organization"),
  ];
  return html`
    <${Page} title="Organizations" command=${command("org", "quota", { all: true })}>
      ${button({ label: "Add organization", run: addOrganization }, "primary")}
    <//>
    <${SiteTabs} current="organizations" />
    <div class="stack">
      <div>
        <${List}
          source=${useData("/quotas/", { on: ["organization"] })}
          noun="organization"
          columns=${columns}
          rowKey=${(use) => use.organization}
          empty=${html`<${EmptyState} text="An organization has its own hosts, applications and people." />`}
        />
      </div>
      <${UsageCard} />
    </div>
  `;
}
