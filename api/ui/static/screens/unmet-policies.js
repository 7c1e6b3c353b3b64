import { html } from "../vendor/preact.js";
import { confirmLogin, withQuery } from "../api.js";
import { account, loginMethods } from "../session.js";

function remedy(login) {
  if (login === "oidc") {
    const href = withQuery("/api/login/oidc", { return: location.pathname + location.search });
    return html`
      a login at the identity provider. <a class="btn s" href=${href}>Sign in with ${loginMethods.value.oidc}</a>
    `;
  }
  if (!account.value.totp) return "a second factor. Ask an administrator for a link to set up one-time codes.";
  return html`a second factor. <button class="btn s" onClick=${confirmLogin}>Enter a code</button>`;
}

/** UnmetPolicies explains which organizations the current login doesn't open, and what to do about it. */
export default function UnmetPolicies() {
  return account.value.unmetPolicies?.map(
    ({ organization, login }) =>
      html`
        <p class="notice drift" role="status">
          ${organization || "Administering the cluster"} requires ${remedy(login)}
        </p>
      `,
  );
}
