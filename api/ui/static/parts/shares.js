// Shared secrets and isolated environments.
import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { levelCommand } from "../levels.js";
import { useData } from "../live.js";
import { formOf, textField } from "../schema.js";
import { may } from "../session.js";
import { command, OFF } from "../text.js";
import { openEdit } from "./edit-form.js";
import { Card } from "./page.js";
import { Table } from "./table.js";
import { confirmWrite } from "./write.js";

/** Returns the path of a level within its organization, which ends with a slash unless it is empty. */
const prefixOf = (level) =>
  level.path
    .split("/")
    .slice(3)
    .map((name) => `${decodeURIComponent(name)}/`)
    .join("");

/** Opens the form that shares a secret of a level. */
export function shareSecret(level, key) {
  const description =
    "An environment, or a host as ENVIRONMENT/HOST. Anyone who can deploy there can then read the secret.";
  openEdit({
    title: `Share ${key}`,
    verb: "Share",
    path: orgPath(level.flags.org, "_share"),
    schema: formOf({ with: textField("Share with", { required: true, description }) }),
    toRequest: (value) => ({ body: { setting: `${prefixOf(level)}settings/${key}`, with: value.with } }),
    command: (value) =>
      levelCommand(level, ["secret", "share", key, { with: value.with }], {
        method: "POST",
        path: orgPath(level.flags.org, "_share"),
      }),
  });
}

/** Returns the menu item that begins or ends the isolation of an environment. */
export function isolationAction(org, { name, path }, isolated) {
  const verb = isolated ? "unisolate" : "isolate";
  const label = isolated ? "End isolation" : "Isolate";
  const text = isolated
    ? "Anyone who can deploy there will be able to read all secrets of the organization."
    : "It will only receive organization secrets that are shared with it. The ones that its machines have stay shared.";
  const request = { method: "PUT", path: `${path}/_${verb}` };
  const run = () =>
    confirmWrite({
      title: `${label}: ${name}`,
      verb: label,
      text,
      request,
      command: command("env", "edit", name, { isolated: !isolated || OFF, org }),
    });
  return {
    label,
    run,
    refused: isolated && !may("admin", org) ? "Only an administrator of the organization may do this." : "",
  };
}

function mayUnshare(org, { setting }) {
  const [collection, env, inner, host] = setting.split("/");
  return collection === "environments"
    ? may("secrets", org, env, inner === "hosts" ? host : undefined)
    : may("secrets", org);
}

/** Lists the secrets that are shared from a level or with it. The organization lists all of them. */
export function Shares({ org, level }) {
  const { data } = useData(orgPath(org, "shares", ""), { on: ["share"] });
  const isRecipient = (share) => level.kind === "environment" && share.with.split("/")[0] === level.name;
  const rows = data?.items.filter((share) => share.setting.startsWith(prefixOf(level)) || isRecipient(share)) ?? [];
  if (rows.length === 0) return null;

  const unshare = (share) =>
    confirmWrite({
      title: `Stop sharing ${share.setting} with ${share.with}`,
      verb: "Stop sharing",
      danger: true,
      text: "Machines keep the files that they already have, so change the value too.",
      request: { method: "POST", path: orgPath(org, "_unshare"), body: share },
    });
  const button = (share) =>
    mayUnshare(org, share) &&
    html`<button type="button" class="link" onClick=${() => unshare(share)}>Stop sharing</button>`;
  const columns = [
    { title: "Secret", value: (share) => share.setting, class: "mono truncate" },
    {
      title: "Shared with",
      value: (share) => (share.with === "*" ? "Every environment that is not isolated" : share.with),
      class: "truncate",
    },
    { title: "Action", value: () => "", cell: button, width: "20%" },
  ];
  return html`
    <${Card} title="Shared secrets">
      <${Table}
        label="Shared secrets"
        rows=${rows}
        columns=${columns}
        rowKey=${(share) => `${share.setting} ${share.with}`}
      />
    <//>
  `;
}
