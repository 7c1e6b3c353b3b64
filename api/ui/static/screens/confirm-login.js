import { html } from "../vendor/preact.js";
import { confirmation, send, withQuery } from "../api.js";
import { textField } from "../schema.js";
import { account, loginMethods, signedIn } from "../session.js";
import { command } from "../text.js";
import { DirectForm } from "../parts/admin-form.js";
import { Dialog } from "../parts/dialog.js";
import { SignInForm } from "../parts/sign-in.js";

function CodeForm() {
  const fields = {
    code: textField("One-time code", { required: true, description: "The six digits of your authenticator app." }),
  };
  const submit = ({ code }) =>
    send({
      method: "POST",
      path: "/account/totp/_verify",
      body: { code: code.replaceAll(" ", "") },
      anonymous: true,
    }).then(signedIn);
  return html`
    <${DirectForm} fields=${fields} verb="Confirm" submit=${submit} command=${command("account", "mfa", "verify")} />
  `;
}

/** The provider opens in another tab, so that this one keeps its input. */
const ProviderLink = () => html`
  <div class="form">
    <a class="btn primary" target="_blank" href=${withQuery("/api/login/oidc", { return: "/account", recent: true })}>
      Confirm with ${loginMethods.value.oidc}
    </a>
    ${
      !account.value.totp &&
      html`
        <p class="muted">
          If this keeps coming back, your provider doesn't report when you signed in. Ask an administrator for a link to set up one-time codes.
        </p>
      `
    }
  </div>
`;

/** ConfirmLogin asks the user to authenticate again. Requests that wait for that are then repeated. */
export default function ConfirmLogin() {
  const { confirmWith, totp, username } = account.value;
  return html`
    <${Dialog} class="narrow" title="Confirm your login" onClose=${() => confirmation.value?.settle(false)}>
      <div class="form"><p class="muted">Confirm that it's you to continue. Nothing that you typed is lost.</p></div>
      ${confirmWith === "provider" && html`<${ProviderLink} />`}
      ${totp && html`<${CodeForm} />`}
      ${confirmWith === "password" && html`<${SignInForm} known=${username} />`}
    <//>
  `;
}
