import { html } from "../vendor/preact.js";
import { apiPath, send } from "../api.js";
import { useData } from "../live.js";
import { preferences, setPreference } from "../preferences.js";
import { formOf, textField } from "../schema.js";
import { account, loadAccount, loginMethods, signOut } from "../session.js";
import { command } from "../text.js";
import { button, buttonColumn, Option, TableCard, textColumn } from "../parts/admin.js";
import { Copyable, deletion, openDirectForm, showFailure } from "../parts/admin-form.js";
import { changeLogin, Identities, newPassword, Sessions } from "../parts/credentials.js";
import { SchemaForm } from "../parts/form.js";
import { notify } from "../parts/notification.js";
import { Card, Facts, Page } from "../parts/page.js";
import { confirmWrite } from "../parts/write.js";

const codeField = {
  code: textField("One-time code", { required: true, description: "The six digits of your authenticator app." }),
};

function changePassword() {
  const { username } = account.value;
  changeLogin({
    title: "Change password",
    verb: "Change password",
    fields: { password: newPassword("New password") },
    command: command("user", "password", username),
    request: (body) => ({ method: "PUT", path: apiPath("users", username, "password"), body }),
    onDone: () => notify("Your password is changed."),
  });
}

function turnCodesOn() {
  changeLogin({
    title: "Turn on one-time codes",
    verb: "Show secret",
    command: command("account", "mfa", "begin"),
    request: () => ({ method: "POST", path: "/account/totp" }),
    onDone: confirmCodes,
  });
}

/** confirmCodes shows the secret in a response, and asks for its first code. */
export function confirmCodes({ data }) {
  openDirectForm({
    title: "Turn on one-time codes",
    verb: "Turn on",
    children: html`
      <p>Add this secret to your authenticator app, then enter its first code.</p>
      <${Copyable} values=${{ Secret: data.secret, "Address for the app": data.uri }} />
    `,
    fields: codeField,
    command: command("account", "mfa", "confirm"),
    submit: (body) => send({ method: "PUT", path: "/account/totp/_confirm", body }).then(loadAccount),
  });
}

function turnCodesOff() {
  changeLogin({
    title: "Turn off one-time codes",
    verb: "Turn off",
    fields: codeField,
    command: command("account", "mfa", "off"),
    request: ({ code }) => ({ method: "DELETE", path: "/account/totp", headers: { "X-ComodIT-TotpToken": code } }),
    onDone: loadAccount,
  });
}

function linkIdentity() {
  changeLogin({
    title: `Link ${loginMethods.value.oidc}`,
    verb: "Go to the provider",
    request: () => ({ method: "POST", path: "/account/identities/", body: { return: "/account" } }),
    onDone: ({ data }) => /^https?:/.test(data.address) && location.assign(data.address),
  });
}

function endSession({ uuid, current }) {
  if (current) return { label: "Sign out", run: () => signOut().catch(showFailure) };
  return deletion({
    verb: "End",
    what: "session",
    path: apiPath("account", "sessions", uuid),
    command: command("account", "revoke", uuid),
  });
}

function answers({ organization, accepted }) {
  const path = apiPath("account", "invitations", organization);
  const accept = () =>
    confirmWrite({
      title: `Join ${organization}`,
      text: "This accepts all invitations of the organization. Its members will see your name and email address.",
      verb: "Accept",
      request: { method: "PUT", path: `${path}/_accept` },
      command: command("account", "accept", organization),
      onDone: loadAccount,
    });
  return [
    !accepted && { label: "Accept", run: accept },
    deletion({
      verb: "Decline",
      what: `the invitations of ${organization}`,
      path,
      command: command("account", "decline", organization),
    }),
  ];
}

function Invitations() {
  const columns = [
    { title: "To", value: (row) => [row.organization, row.environment, row.host].filter(Boolean).join(" / ") },
    textColumn("Group", "group"),
    textColumn("By", "by"),
    { title: "Waits for", value: (row) => (row.accepted ? "An administrator's confirmation" : "Your answer") },
    buttonColumn(answers),
  ];
  const source = useData("/account/invitations/", { on: ["user"] });
  return html`
    <${TableCard} title="Invitations" source=${source} columns=${columns} empty="You have no open invitation." />
  `;
}

function Appearance() {
  const schema = formOf({
    theme: textField("Theme", { enum: ["system", "light", "dark"], enumNames: ["System", "Light", "Dark"] }),
    density: textField("Density", { enum: ["comfortable", "compact"], enumNames: ["Comfortable", "Compact"] }),
    shortcuts: { type: "boolean", pretty: "Single-letter shortcuts" },
  });
  const change = (values) => Object.entries(values).forEach(([name, value]) => setPreference(name, value));
  return html`
    <${Card} title="This browser">
      <div class="padded"><${SchemaForm} schema=${schema} value=${preferences.value} onChange=${change} /></div>
    <//>
  `;
}

/** Account shows the user's own credentials, invitations and preferences. */
export default function Account() {
  const { username, fullname, email, admin, totp, fromProvider, providerGroups } = account.value;
  const { oidc } = loginMethods.value;
  const codes = totp ? { label: "Turn off", run: turnCodesOff } : { label: "Turn on", run: turnCodesOn };
  const link = oidc && !fromProvider && { label: `Link ${oidc}`, run: linkIdentity };
  return html`
    <${Page} title="Account" command=${command("account", "show")} />
    <${Facts}
      items=${Object.entries({ User: username, Name: fullname, Email: email, Role: admin && "Cluster administrator" })}
    />
    <div class="cols aside">
      <div class="stack">
        <${Card} title="Sign-in">
          <${Option} title="Password" action=${!fromProvider && { label: "Change password", run: changePassword }}>
            ${fromProvider ? "None: you sign in through the identity provider." : "At least 8 characters."}
          <//>
          ${providerGroups && html`<${Option} title="Groups at the provider">${providerGroups.join(", ")}<//>`}
          <${Option} title="One-time codes" action=${codes}>
            ${totp ? "On: each sign-in needs a code." : "Off: the password is enough."}
          <//>
        <//>
        <${Invitations} />
        <${Sessions} path="/account" end=${endSession} />
        <${Identities}
          path="/account"
          unlink=${(id) => command("account", "unlink", id)}
          actions=${button(link, "s")}
        />
      </div>
      <${Appearance} />
    </div>
  `;
}
