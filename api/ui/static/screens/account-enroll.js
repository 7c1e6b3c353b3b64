import { html } from "../vendor/preact.js";
import { send } from "../api.js";
import { account } from "../session.js";
import { command } from "../text.js";
import { DirectForm } from "../parts/admin-form.js";
import { Card, EmptyState, Page } from "../parts/page.js";
import { confirmCodes } from "./account.js";

/**
 * Enrollment sets up one-time codes with an administrator's link. The token is in the fragment, which no server logs.
 */
export default function Enrollment() {
  const { username, totp } = account.value;
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  const submit = () => send({ method: "POST", path: "/account/totp/_enroll", body: { token } }).then(confirmCodes);
  const line = command("account", "mfa", "enroll");
  let content = html`
    <${DirectForm} verb="Show secret" submit=${submit} command=${line}>
      <p>Have your authenticator app ready: the link works only once.</p>
    <//>
  `;
  if (!token)
    content = html`<${EmptyState} title="The link is incomplete" text="Open your administrator's link again." />`;
  if (totp) {
    content = html`
      <${EmptyState} title="One-time codes are on" text="Each sign-in needs a code.">
        <a class="btn primary" href="/">Continue</a>
      <//>
    `;
  }
  return html`
    <${Page} title="Set up one-time codes" command=${line} />
    <${Card} class="guide" title=${username}>${content}<//>
  `;
}
