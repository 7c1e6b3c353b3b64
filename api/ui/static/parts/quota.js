import { html } from "../vendor/preact.js";
import { apiPath } from "../api.js";
import { bytes, command, number } from "../text.js";
import { Usage } from "./admin.js";
import { openForm } from "./admin-form.js";
import { Tabs } from "./page.js";

/** limits names the fields of a quota. */
export const limits = {
  hosts: "Hosts",
  applications: "Applications",
  bytes: "Storage",
  changesInFlight: "Open changes",
  requestsPerSecond: "Requests per second",
  bytesPerSecond: "Traffic per second",
  mailsPerDay: "Mails per day",
};

/** usageOf shows one field of a quota. Rates have a limit only. */
export function usageOf({ quota, used }, field) {
  const format = field.startsWith("bytes") ? bytes : number;
  if (field in used) return html`<${Usage} used=${used[field]} limit=${quota[field]} format=${format} />`;
  return `At most ${format(quota[field])}`;
}

/** editQuota returns the item of a menu that changes the quota of an organization. */
export function editQuota({ organization, quota }) {
  const field = ([key, label]) => [
    key,
    { type: "integer", minimum: 0, required: true, pretty: key.startsWith("bytes") ? `${label} (bytes)` : label },
  ];
  const run = () =>
    openForm({
      title: `Quota of ${organization}`,
      fields: Object.fromEntries(Object.entries(limits).map(field)),
      initial: quota,
      request: (body) => ({ method: "PUT", path: apiPath("quotas", organization), body }),
      command: () => command("org", "quota", organization, { f: "quota.yaml" }),
    });
  return { label: "Edit quota", run };
}

/** SiteTabs links the lists for cluster administrators. */
export function SiteTabs({ current }) {
  const tabs = ["Users", "Organizations", "Audit"].map((label) => ({
    id: label.toLowerCase(),
    label,
    href: `/${label.toLowerCase()}`,
  }));
  return html`<${Tabs} tabs=${tabs} current=${current} />`;
}
