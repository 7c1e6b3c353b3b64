import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { textField } from "../schema.js";
import { may } from "../session.js";
import { command } from "../text.js";
import { groupLabel, groups, ownerColumn, RootWarning } from "../parts/access.js";
import { button, menuColumn, OrganizationPage, textColumn, timeColumn } from "../parts/admin.js";
import { editDocument, openForm, showOnce } from "../parts/admin-form.js";
import { List } from "../parts/list.js";
import { EmptyState } from "../parts/page.js";
import { Tokens } from "../parts/tokens.js";

const methods = { TOKEN: "Token", BASIC_AUTH: "Access and secret key" };

const expires = textField("Expires", {
  description:
    "A lifetime such as 30d, a time such as 2030-01-31T00:00:00Z, or never. The default is 90 days, or less if the organization says so.",
});

const editable = {
  description: textField("Description"),
  expirationDate: expires,
  holders: {
    type: "array",
    pretty: "Holders",
    items: { type: "string" },
    description:
      "Other users who know the secret, one per line. They cannot approve the key's requests, and cannot be removed later.",
  },
};

const showKey = ({ data }) =>
  showOnce(`Key ${data.name}`, { Token: data.token, "Access key": data.accessKey, "Secret key": data.secretKey });

function addKey(org, environments) {
  openForm({
    title: "Add key",
    verb: "Add key",
    fields: {
      name: textField("Name", { required: true }),
      group: textField("Group", { enum: Object.keys(groups).filter((group) => group !== "no access") }),
      environment: textField("Only in environment", {
        enum: ["", ...environments],
        enumNames: ["All", ...environments],
      }),
      host: textField("Only on host", { when: (key) => Boolean(key.environment) }),
      method: textField("Method", { enum: Object.keys(methods), enumNames: Object.values(methods) }),
      ...editable,
    },
    initial: { group: "readonly", method: "TOKEN", environment: "" },
    note: ({ group }) => html`<p>${groups[group]}</p><${RootWarning} group=${group} />`,
    request: (key) => ({
      method: "POST",
      path: orgPath(org, "applicationkeys", ""),
      body: { ...key, host: key.environment && key.host, expirationDate: key.expirationDate || "default" },
    }),
    command: ({ name, group, method, environment: env, host, holders, expirationDate }) =>
      command("api-key", "create", name, {
        group,
        method,
        holder: holders?.join(","),
        expires: expirationDate,
        org,
        env,
        host: env && host,
      }),
    onDone: showKey,
  });
}

function actionsOf(org, { name }, allKeys) {
  const path = orgPath(org, "applicationkeys", name);
  const line = (verb, flags = {}) => command("api-key", verb, name, { ...flags, org });
  const note = () => html`<p>Programs that use the current secret are refused from now on.</p>`;
  const reset = () =>
    openForm({
      title: `Reset ${name}`,
      verb: "Reset",
      fields: {
        expires: {
          ...expires,
          description: "A lifetime such as 90d, a time, or never. Leave it empty to keep the date.",
        },
      },
      note,
      request: (form) => ({
        method: "PUT",
        path: `${path}/_reset`,
        query: form.expires ? { expires: form.expires } : {},
      }),
      command: (form) => line("rotate", { expires: form.expires }),
      onDone: showKey,
    });
  const others = allKeys.map((key) => key.name).filter((other) => other !== name);
  const remove = () =>
    openForm({
      title: `Delete key ${name}`,
      verb: "Delete",
      danger: true,
      fields: {
        successor: textField("Transfer its schedules and webhooks to", {
          enum: ["", ...others],
          enumNames: ["No key", ...others],
        }),
      },
      initial: { successor: "" },
      note,
      request: ({ successor }) => ({ method: "DELETE", path, query: successor ? { transfer_to: successor } : {} }),
      command: ({ successor }) => line("delete", { "transfer-to": successor }),
    });
  return [
    {
      label: "Edit",
      run: () => editDocument({ title: `Edit ${name}`, path, fields: editable, command: () => line("edit") }),
    },
    { label: "Reset secret", run: reset },
    { label: "Delete", danger: true, run: remove },
  ];
}

const enrollFields = {
  host: textField("Only for host", {
    description: "An existing host without a machine. One with secrets or labels needs a token of its own.",
  }),
  takeOver: {
    type: "boolean",
    pretty: "Take over hosts with secrets",
    description: "Any machine with this token can name itself like such a host, and gets its secrets and labels.",
  },
};
const hostsOfToken = {
  title: "For",
  value: ({ host, takeOver }) => host ?? (takeOver ? "Any host" : "Hosts without secrets, and new ones"),
};

function EnrollTokens({ org, env }) {
  const show = ({ data }) =>
    showOnce("Enrollment token", { "Run this on the machine": data.line, Token: data.token }, data.warnings?.join(" "));
  return html`
    <${Tokens}
      title="Enrollment tokens of ${env}"
      path=${orgPath(org, "environments", env, "enrolltokens", "")}
      expires="24h"
      onCreated=${show}
      empty="With a token, an existing machine becomes a host of this environment."
      fields=${enrollFields}
      extra=${[hostsOfToken, ownerColumn]}
      create=${({ takeOver, ...flags }) => command("token", "create", { ...flags, "take-over": takeOver, org, env })}
      revoke=${(id) => command("token", "delete", id, { org, env })}
    />
  `;
}

/** Keys shows the credentials of programs and of new machines. */
export default function Keys({ org }) {
  const keys = useData(orgPath(org, "applicationkeys", ""), { on: ["applicationkey"] });
  const environments = useData(orgPath(org), { on: ["environment"] }).data?.environments ?? [];
  const add = may("admin", org) && { label: "Add key", run: () => addKey(org, environments) };
  const columns = [
    textColumn("Key", "name", { class: "name" }),
    textColumn("Description", "description", { class: "muted" }),
    { title: "Group", value: (key) => groupLabel(key.group), facet: true },
    {
      title: "Level",
      value: (key) => [key.environment, key.host].filter(Boolean).join(" / ") || "Organization",
      facet: true,
    },
    { title: "Method", value: (key) => methods[key.method] },
    textColumn("Owner", "owner"),
    { title: "Holders", value: (key) => key.holders?.join(", ") ?? "" },
    timeColumn("Last use", "lastUsed", "Never"),
    timeColumn("Expires", "expirationDate", "Never"),
    textColumn("Problem", "problem", { class: "removed" }),
    add && menuColumn((key) => actionsOf(org, key, keys.data.items)),
  ];
  const example = command("api-key", "create", "deploy", { group: "deployers", org });
  const empty = html`
    <${EmptyState} text="With a key, a program uses the API with the permissions of a group." command=${example}>
      ${button(add)}
    <//>
  `;
  return html`
    <${OrganizationPage} org=${org} tab="keys" command=${command("api-key", "list", { org })}>
      ${button(add, "primary")}
    <//>
    <div class="stack">
      <div><${List} source=${keys} noun="key" columns=${columns} empty=${empty} /></div>
      ${environments.map(
        (env) => may("deploy", org, env) && html`<${EnrollTokens} key=${env} org=${org} env=${env} />`,
      )}
    </div>
  `;
}
