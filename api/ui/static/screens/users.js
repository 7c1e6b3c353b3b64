import { html } from "../vendor/preact.js";
import { apiPath } from "../api.js";
import { useData } from "../live.js";
import { navigate } from "../router.js";
import { textField } from "../schema.js";
import { account } from "../session.js";
import { command } from "../text.js";
import { button, Option, textColumn } from "../parts/admin.js";
import { deletion, editDocument, openForm } from "../parts/admin-form.js";
import { changeLogin, Identities, newPassword, Sessions } from "../parts/credentials.js";
import { ErrorMessage } from "../parts/error.js";
import { List } from "../parts/list.js";
import { notify } from "../parts/notification.js";
import { Card, Facts, Page } from "../parts/page.js";
import { SiteTabs } from "../parts/quota.js";
import { confirmWrite } from "../parts/write.js";

const profile = { fullname: textField("Full name"), email: textField("Email address") };
const role = (user) => (user.admin ? "Administrator" : "User") + (user.disabled ? " (disabled)" : "");
const admin = {
  type: "boolean",
  pretty: "Cluster administrator",
  description: "Manages users, organizations and the cluster.",
};

function addUser() {
  openForm({
    title: "Add user",
    verb: "Add user",
    fields: {
      username: textField("User name", { required: true }),
      password: newPassword("Password"),
      ...profile,
      admin,
    },
    request: (body) => ({ method: "POST", path: "/users/", body }),
    command: (user) => command("user", "create", user.username, { email: user.email, admin: user.admin }),
  });
}

function actionsOf(name) {
  const path = apiPath("users", name);
  const line = (verb, flags = {}) => command("user", verb, name, flags);
  const setPassword = () =>
    changeLogin({
      title: `Set the password of ${name}`,
      verb: "Set password",
      fields: { password: newPassword("New password") },
      request: (body) => ({ method: "PUT", path: `${path}/password`, body }),
      command: line("password"),
      onDone: () => notify(`The password of ${name} is set.`),
    });
  const link = () =>
    changeLogin({
      title: `Link an identity to ${name}`,
      verb: "Link",
      fields: {
        issuer: textField("Provider's address", { required: true }),
        subject: textField("Subject", { required: true }),
      },
      request: (body) => ({ method: "POST", path: `${path}/identities/`, body }),
      command: line("link", { issuer: "URL", subject: "SUBJECT" }),
    });
  const resetCodes = () =>
    changeLogin({
      title: `Turn off the one-time codes of ${name}`,
      verb: "Turn off",
      request: () => ({ method: "DELETE", path: `${path}/totp` }),
      command: line("reset-mfa"),
      onDone: () => notify(`The one-time codes of ${name} are off.`),
    });
  const setDisabled = (verb, disabled, text) => ({
    label: verb,
    run: () =>
      confirmWrite({
        title: `${verb} ${name}`,
        verb,
        text,
        request: { method: "PUT", path, body: { disabled } },
        command: line(verb.toLowerCase()),
      }),
  });
  return {
    disable: setDisabled(
      "Disable",
      true,
      "This ends their sessions, and stops their API keys, tokens, schedules and webhooks until you enable them.",
    ),
    enable: setDisabled(
      "Enable",
      false,
      "They can log in again, and their API keys, tokens, schedules and webhooks continue.",
    ),
    edit: {
      label: "Edit",
      run: () =>
        editDocument({ title: `Edit ${name}`, path, fields: { ...profile, admin }, command: () => line("edit") }),
    },
    password: {
      label: "Set password",
      run: name === account.value.username ? () => navigate("/account") : setPassword,
    },
    link: { label: "Link identity", run: link },
    codes: { label: "Turn off", danger: true, run: resetCodes },
    signOut: deletion({
      verb: "End all",
      what: `sessions of ${name}`,
      path: `${path}/sessions/`,
      command: line("logout"),
    }),
    remove: deletion({ what: `user ${name}`, path, command: line("delete"), onDone: () => navigate("/users") }),
  };
}

function User({ name }) {
  const path = apiPath("users", name);
  const { data: user, error } = useData(path, { on: ["user"] });
  const actions = actionsOf(name);
  const details = () => html`
    <${Facts} items=${Object.entries({ Name: user.fullname, Mail: user.email, Role: role(user) })} />
    <div class="stack">
      <${Card} title="Sign-in">
        <${Option} title="Password" action=${actions.password}>For a user who has forgotten it.<//>
        <${Option} title="One-time codes" action=${actions.codes}>For a user who has lost the authenticator.<//>
      <//>
      <${Sessions} path=${path} actions=${button(actions.signOut, "s")} />
      <${Identities}
        path=${path}
        unlink=${(id) => command("user", "unlink", name, id)}
        actions=${button(actions.link, "s")}
      />
    </div>
  `;
  return html`
    <${Page} title=${name} command=${command("user", "show", name)}>
      ${
        user && [
          button(actions.remove),
          button(user.disabled ? actions.enable : actions.disable),
          button(actions.edit, "primary"),
        ]
      }
    <//>
    <${ErrorMessage} error=${error} />${user && details()}
  `;
}

function AllUsers() {
  const columns = [
    textColumn("User", "username", { href: (user) => apiPath("users", user.username) }),
    textColumn("Name", "fullname"),
    textColumn("Mail", "email"),
    { title: "Role", value: role, facet: true },
  ];
  return html`
    <${Page} title="Users" command=${command("user", "list")}>
      ${button({ label: "Add user", run: addUser }, "primary")}
    <//>
    <${SiteTabs} current="users" />
    <${List} source=${useData("/users/", { on: ["user"] })} noun="user" columns=${columns} />
  `;
}

/** Users shows the accounts of the site, or one of them. */
export default function Users({ name }) {
  return name ? html`<${User} name=${name} />` : html`<${AllUsers} />`;
}
