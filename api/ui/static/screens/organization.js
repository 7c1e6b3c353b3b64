import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { textField } from "../schema.js";
import { account, may } from "../session.js";
import { command, sentence } from "../text.js";
import { button, Option, OrganizationPage } from "../parts/admin.js";
import { editDocument } from "../parts/admin-form.js";
import { editDriftMode } from "../parts/drift-mode.js";
import { ErrorMessage } from "../parts/error.js";
import { Card } from "../parts/page.js";
import { editQuota, limits, usageOf } from "../parts/quota.js";
import { Screen } from "../parts/screen.js";
import { SiteTag } from "../parts/site.js";
import { organizationDeletion } from "../parts/suspension.js";
import { Time } from "../parts/time.js";
import { UsageCard } from "../parts/usage.js";
import { wavesFields, wavesText } from "../parts/waves.js";
import { confirmWrite } from "../parts/write.js";

function edit(org) {
  editDocument({
    title: `Edit ${org}`,
    path: orgPath(org),
    fields: {
      description: textField("Description"),
      ...wavesFields("Leave it empty to change all hosts together."),
      maxKeyLifetime: textField("Maximum lifetime of API keys", {
        description: "For example 90d. Leave it empty for no limit.",
      }),
    },
    toForm: ({ description, waves, maxKeyLifetime }) => ({ description, maxKeyLifetime, ...waves }),
    toDocument: ({ description, maxKeyLifetime = "", ...waves }) => ({ description, maxKeyLifetime, waves }),
    command: () => command("org", "edit", org),
  });
}

function EncryptionKey({ org }) {
  const path = orgPath(org, "key");
  const { data: key, error } = useData(path);
  const run = () =>
    confirmWrite({
      title: "Rotate the encryption key",
      text: "All secrets of the organization are encrypted again with a new key, in the background. Its agents get new keys, too.",
      verb: "Rotate key",
      request: { method: "POST", path },
      command: command("org", "rotate-keys", org),
    });
  const runForAgents = () =>
    confirmWrite({
      title: "Rotate the keys of all agents",
      text: "Each agent replaces its own keys when it is connected. The encryption key of the organization is rotated, too.",
      verb: "Rotate all keys",
      request: { method: "POST", path, query: { agents: true } },
      command: command("org", "rotate-keys", org, { agents: true }),
    });
  const state = key?.id
    ? html`<code>${key.id}</code>, created <${Time} value=${key.created} />`
    : "It is created with the first secret.";
  return html`
    <${Option} title="Encryption key" action=${key?.id && !key.rotating && { label: "Rotate key", run }}>
      <${ErrorMessage} error=${error} />${key && state} ${key?.rotating && html`<span class="tag on">Rotating</span>`}
      ${key?.agentsWithOldKeys > 0 && html`<span class="tag on">Agents with old keys: ${key.agentsWithOldKeys}</span>`}
    <//>
    <${Option}
      title="Keys of agents"
      action=${key?.id && !key.rotating && { label: "Rotate all keys", run: runForAgents }}
    >
      Each agent replaces its signing key on request, and its key for decryption every 30 days.
    <//>
  `;
}

function Data({ org }) {
  const remove = organizationDeletion(org, () => location.assign("/"));
  return html`
    <${Card} title="Data">
      <${EncryptionKey} org=${org} />
      <${Option} title="Export">
        To write the configuration as a site, run <code>${command("export", "DIR", { org })}</code>.
      <//>
      <${Option} title="Deletion" action=${remove}>Deletes the organization and everything in it.<//>
    <//>
  `;
}

/** Organization shows the defaults, the quota, the usage and the data of an organization. */
export default function Organization({ org }) {
  const { data: doc, error } = useData(orgPath(org), { on: ["organization"] });
  const { data: use, error: quotaError } = useData(orgPath(org, "quota"));
  const manages = may("admin", org);
  return html`
    <${OrganizationPage} org=${org} tab="quota" title="Organization" command=${command("org", "quota", { org })} />
    <${ErrorMessage} error=${error ?? quotaError} />
    <div class="stack">
      <${Card} title=${org} actions=${button(manages && { label: "Edit organization", run: () => edit(org) }, "s")}>
        ${doc?.site && html`<${Option} title="Owner"><${SiteTag} site=${doc.site} /><//>`}
        <${Option} title="Description">${doc && (doc.description || "None")}<//>
        <${Option} title="Rollout by default">${doc && wavesText(doc.waves)}<//>
        <${Option}
          title="On drift"
          action=${manages && { label: "Drift mode", run: () => editDriftMode(org, orgPath(org), { org }) }}
        >
          ${doc && sentence(doc.drift ?? "report")}
        <//>
      <//>
      <${Screen} file="login-policy" props=${{ org, manages }} />
      <${Card}
        title="Quota"
        note=${use?.default && "the site's default"}
        actions=${button(use && account.value.admin && editQuota(use), "s")}
      >
        ${Object.entries(limits).map(
          ([field, title]) => html`<${Option} title=${title}>${use && usageOf(use, field)}<//>`,
        )}
      <//>
      ${manages && html`<${UsageCard} org=${org} /><${Data} org=${org} />`}
    </div>
  `;
}
