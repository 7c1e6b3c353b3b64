import { html } from "../vendor/preact.js";
import { apiPath, send } from "../api.js";
import { useData } from "../live.js";
import { orgURL } from "../router.js";
import { textField } from "../schema.js";
import { loadAccount, organizations } from "../session.js";
import { command, count } from "../text.js";
import { button, menuColumn, textColumn } from "../parts/admin.js";
import { deletion, openDirectForm, openForm, showOnce } from "../parts/admin-form.js";
import { Field } from "../parts/field.js";
import { List } from "../parts/list.js";
import { EmptyState, Page } from "../parts/page.js";
import { editQuota, limits, SiteTabs, usageOf } from "../parts/quota.js";
import { resumption, suspension } from "../parts/suspension.js";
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

async function upload({ name, passphrase }, form) {
  const headers = { "Content-Type": "application/octet-stream" };
  if (passphrase) headers["X-Muster-Unseal"] = btoa(String.fromCharCode(...new TextEncoder().encode(passphrase)));
  const { data } = await send({
    method: "POST",
    path: "/organizations/_import",
    query: { name },
    body: form.elements.file.files[0],
    headers,
  });
  await loadAccount();
  const objects = Object.values(data.imported).reduce((sum, n) => sum + n, 0);
  const remarks = { "Set these again": data.leftOut?.join("\n"), "Paused because this is a copy": data.paused?.join("\n") };
  showOnce(`Imported ${data.organization}`, remarks, `It has ${count(objects, "object")}.`);
}

/** importOrganization asks for an exported file, and creates an organization from it. */
export function importOrganization() {
  openDirectForm({
    title: "Import organization",
    verb: "Import",
    children: html`<${Field} label="File" name="file" type="file" class="" required help="It becomes a new organization. No machine changes." />`,
    fields: {
      name: textField("Name", { description: "By default the name in the file." }),
      passphrase: textField("Passphrase", { secret: true, description: "Needed if the file has secrets." }),
    },
    command: command("org", "import", "FILE"),
    submit: upload,
  });
}

function actionsOf(use) {
  const name = use.organization;
  const reset = { verb: "Reset", what: `the quota of ${name} to the default`, path: apiPath("quotas", name) };
  return [
    editQuota(use),
    !use.default && deletion({ ...reset, command: command("org", "quota", name, { reset: true }) }),
    use.suspended ? resumption(name) : suspension(name),
  ];
}

/** Organizations shows what each organization of the site uses of its quota, and what it has used. */
export default function Organizations() {
  const usage = (field) => ({ title: limits[field], value: (use) => use.used[field], cell: (use) => usageOf(use, field) });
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
      ${button({ label: "Import", run: importOrganization })}${button({ label: "Add organization", run: addOrganization }, "primary")}
    <//>
    <${SiteTabs} current="organizations" />
    <div class="stack"><div><${List} source=${useData("/quotas/", { on: ["organization"] })} noun="organization" columns=${columns} rowKey=${(use) => use.organization}
      empty=${html`<${EmptyState} text="An organization has its own hosts, applications and people." />`} /></div>
      <${UsageCard} />
    </div>
  `;
}
