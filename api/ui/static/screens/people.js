import { html, useState } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { textField } from "../schema.js";
import { account, may, maySomewhere } from "../session.js";
import { command, sentence } from "../text.js";
import { describeGroup, groupLabel, groups, RootWarning } from "../parts/access.js";
import { button, buttonColumn, OrganizationPage, TableCard, textColumn } from "../parts/admin.js";
import { deletion, openForm, showOnce } from "../parts/admin-form.js";
import { openDialog } from "../parts/dialog.js";
import { ErrorMessage } from "../parts/error.js";
import { Field } from "../parts/field.js";
import { List } from "../parts/list.js";
import { Card, EmptyState, Facts } from "../parts/page.js";
import { confirmWrite, WriteDialog } from "../parts/write.js";

const placeName = (env, host) => [env, host].filter(Boolean).join(" / ") || "Organization";

/** membersOf returns a row for each person at each level of a group tree. */
function membersOf(tree) {
  const rows = new Map();
  function add({ groupViews }, env = "", host = "") {
    for (const group of groupViews ?? []) {
      for (const user of group.users ?? []) {
        const id = JSON.stringify([user.username, env, host]);
        rows.set(id, {
          ...user,
          uuid: id,
          env,
          host,
          groups: [...(rows.get(id)?.groups ?? []), groupLabel(group.name)],
        });
      }
    }
  }
  add(tree);
  for (const level of tree.environmentGroupViews ?? []) {
    add(level, level.environment);
    level.hostGroupViews?.forEach((inner) => add(inner, level.environment, inner.host));
  }
  return [...rows.values()].sort((a, b) => a.username.localeCompare(b.username));
}

/** Membership adds a person to a group, or removes one. It follows the group, so that it undoes no other edit. */
function Membership({ org, env, host, group, username, remove, children, ...dialog }) {
  const level = [...(env ? ["environments", env] : []), ...(host ? ["hosts", host] : [])];
  const path = orgPath(org, ...level, "groups", group);
  const { data, etag, error } = useData(path);
  const others = (data?.users ?? []).filter((user) => user.username !== username);
  const request =
    data && username
      ? { method: "PUT", path, etag, body: { users: remove ? others : [...others, { username }] } }
      : null;
  return html`
    <${WriteDialog}
      ...${dialog}
      verb=${remove ? "Remove" : "Add"}
      danger=${remove}
      request=${request}
      command=${command("group", remove ? "remove" : "add", group, username, { org, env, host })}
    >
      ${children ?? html`<p>${placeName(env, host)}, group ${group}: ${groups[group]}</p>`}
      ${!remove && html`<${RootWarning} group=${group} />`}<${ErrorMessage} error=${error} />
    <//>
  `;
}

function AddPerson({ org, onClose }) {
  const [form, setForm] = useState({ username: "", group: "readonly", env: "", host: "" });
  const environments = useData(orgPath(org)).data?.environments ?? [];
  const hosts = useData(form.env && orgPath(org, "environments", form.env)).data?.hosts ?? [];
  const bind = (name, reset = {}) => ({
    value: form[name],
    onInput: (value) => setForm({ ...form, ...reset, [name]: value }),
  });
  const all = { value: "", label: "All" };
  return html`
    <${Membership} title="Add person" org=${org} ...${form} onClose=${onClose}>
      <${Field}
        label="User name"
        help="Someone who is not in the organization yet receives an invitation."
        ...${bind("username")}
      />
      <${Field} label="Group" help=${groups[form.group]} options=${Object.keys(groups)} ...${bind("group")} />
      <${Field} label="Environment" options=${[all, ...environments]} ...${bind("env", { host: "" })} />
      ${form.env && html`<${Field} label="Host" options=${[all, ...hosts]} ...${bind("host")} />`}
    <//>
  `;
}

function groupColumn(org, group) {
  function cell({ username, env, host, groups: own }) {
    const member = own.includes(group);
    if (!may("admin", org, env, host)) return member ? "Yes" : "";
    const toggle = (event) => {
      event.preventDefault();
      const title = member ? `Remove ${username} from ${group}` : `Add ${username} to ${group}`;
      openDialog(Membership, { title, org, env, host, group, username, remove: member });
    };
    return html`
      <input
        type="checkbox"
        checked=${member}
        aria-label="${username} in ${group}, ${placeName(env, host)}"
        onClick=${toggle}
      />
    `;
  }
  return { title: sentence(group), value: (row) => (row.groups.includes(group) ? "yes" : ""), cell, width: 88 };
}

function showNewSecrets({ data }) {
  const secrets = (data.keys ?? []).flatMap(({ name, token, accessKey, secretKey }) => [
    [`Token of ${name}`, token],
    [`Access key of ${name}`, accessKey],
    [`Secret key of ${name}`, secretKey],
  ]);
  if (secrets.length > 0) showOnce("New secrets of the transferred keys", Object.fromEntries(secrets));
}

function offboard(org, username) {
  const description =
    "A member who takes over their schedules, webhooks and API keys. If you leave this empty, those are revoked.";
  openForm({
    title: `Offboard ${username}`,
    verb: "Offboard",
    danger: true,
    fields: { successor: textField("Transfer to", { description }) },
    request: ({ successor }) => ({
      method: "PUT",
      path: orgPath(org, "members", username, "_offboard"),
      query: successor ? { transfer_to: successor } : {},
    }),
    command: ({ successor }) => command("user", "offboard", username, { "transfer-to": successor, org }),
    onDone: showNewSecrets,
  });
}

function Invitations({ org }) {
  function actions({ uuid, username, fullname, email, accepted }) {
    const path = orgPath(org, "invitations", uuid);
    const run = () =>
      confirmWrite({
        title: `Confirm ${username}`,
        text: `This account is newer than the invitation. Confirm it only if you meant ${fullname ?? username} (${email ?? "no email address"}).`,
        verb: "Confirm",
        request: { method: "PUT", path: `${path}/_confirm` },
        command: command("group", "confirm", username, { org }),
      });
    const withdraw = {
      verb: "Withdraw",
      what: `the invitation of ${username}`,
      path,
      command: command("group", "confirm", uuid, { reject: true, org }),
    };
    return [accepted && { label: "Confirm", run }, deletion(withdraw)];
  }
  const columns = [
    textColumn("Person", "username"),
    textColumn("Group", "group"),
    { title: "Level", value: (row) => placeName(row.environment, row.host) },
    textColumn("By", "by"),
    { title: "Waits for", value: (row) => (row.accepted ? "Your confirmation" : "Their answer") },
    buttonColumn(actions),
  ];
  const source = useData(orgPath(org, "invitations", ""));
  return html`<${TableCard} title="Invitations" source=${source} columns=${columns} empty="No invitation is open." />`;
}

/** People shows who is in which group, at each level of an organization. */
export default function People({ org }) {
  const seesTree = may("admin", org); // others see the groups of the organization itself
  const tree = useData(orgPath(org, "groups", seesTree ? "tree" : ""), { on: ["group", "invitation", "environment"] });
  const person = (row) =>
    html`
      ${row.username} ${
        (row.invited || row.disabled) && html`<span class="tag">${row.invited ? "Invited" : "Disabled"}</span>`
      }
    `;
  const actions = ({ username, invited }) => [
    !invited &&
      username !== account.value.username && { label: "Offboard", danger: true, run: () => offboard(org, username) },
  ];
  const columns = [
    textColumn("Person", "username", { cell: person, class: "name" }),
    textColumn("Name", "fullname", { class: "muted" }),
    { title: "Level", value: (row) => placeName(row.env, row.host), facet: true },
    ...Object.keys(groups).map((group) => groupColumn(org, group)),
    seesTree && { ...buttonColumn(actions), width: 104 },
  ];
  const add = maySomewhere("admin", org) && { label: "Add person", run: () => openDialog(AddPerson, { org }) };
  const empty = html`<${EmptyState} text="Groups decide who may see and change what.">${button(add)}<//>`;
  return html`
    <${OrganizationPage} org=${org} tab="people" command=${command("group", "list", { all: true, org })}>
      ${button(add, "primary")}
    <//>
    <div class="stack">
      <div>
        <${List}
          source=${tree}
          rows=${tree.data && membersOf(seesTree ? tree.data : { groupViews: tree.data.items })}
          noun="member"
          columns=${columns}
          empty=${empty}
        />
      </div>
      ${may("admin", org) && html`<${Invitations} org=${org} />`}
      <${Card} title="Groups">
        <${Facts} items=${Object.keys(groups).map((group) => [group, describeGroup(group)])} />
      <//>
    </div>
  `;
}
