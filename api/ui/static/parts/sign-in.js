import { html, useEffect, useState } from "../vendor/preact.js";
import { signInNeeded, withQuery } from "../api.js";
import { account, expiresSoon, followSignInLink, loginMethods, signIn, signInLink, signOut } from "../session.js";
import { Dialog } from "./dialog.js";
import { ErrorMessage } from "./error.js";
import { Field } from "./field.js";
import { Brand } from "./icon.js";

/**
 * SignInForm asks for the password, and then for a one-time code if the account needs one. known is the user who signs
 * in again, and suggested only fills in the name.
 */
export function SignInForm({ known, suggested = "", children }) {
  const { oidc } = loginMethods.value;
  const [username, setUsername] = useState(known ?? suggested);
  const [password, setPassword] = useState("");
  const [code, setCode] = useState(account.value?.totp ? "" : null);
  const [error, setError] = useState(known ? "" : signInLink.value.error);
  const [busy, setBusy] = useState(false);
  const [wait, setWait] = useState(0);
  useEffect(() => {
    const timer = wait > 0 && setTimeout(() => setWait(wait - 1), 1000);
    return () => clearTimeout(timer);
  }, [wait]);
  useEffect(() => document.querySelector(".sign-in input:invalid")?.focus(), [code === null]);

  async function submit(event) {
    event.preventDefault();
    if (busy || wait > 0) return;
    setBusy(true);
    setError("");
    try {
      await signIn(username, password, code?.replaceAll(" ", ""));
    } catch (refusal) {
      const aboutCode = refusal.kind === "one_time_code";
      if (refusal.status === 429) setWait(refusal.retryAfter);
      if (refusal.status === 401 && aboutCode && code === null) setCode("");
      else setError(refusal.status === 401 && !aboutCode ? "The user name or the password is wrong." : refusal.message);
    }
    setBusy(false);
  }

  // Over a page, the provider opens in another tab, so that this one keeps its input.
  const provider = withQuery("/api/login/oidc", { return: location.pathname + location.search });
  return html`
    <form class="form sign-in" onSubmit=${submit}>
      ${children}
      <${Field}
        label="User name"
        name="username"
        autocomplete="username"
        autocapitalize="off"
        required
        readonly=${Boolean(known)}
        value=${username}
        onInput=${setUsername}
      />
      <${Field}
        label="Password"
        name="password"
        type="password"
        autocomplete="current-password"
        required
        value=${password}
        onInput=${setPassword}
      />
      ${
        code !== null &&
        html`
          <${Field}
            label="One-time code"
            name="code"
            help="The six digits of your authenticator app."
            inputmode="numeric"
            autocomplete="one-time-code"
            required
            value=${code}
            onInput=${setCode}
          />
        `
      }
      <${ErrorMessage} error=${error} />
      <button class="btn primary" aria-disabled=${busy || wait > 0}>
        ${wait > 0 ? `Try again in ${wait} s` : "Sign in"}
      </button>
      ${oidc && html`<a class="btn" href=${provider} target=${known && "_blank"}>Sign in with ${oidc}</a>`}
      ${
        known &&
        html`<button type="button" class="btn quiet" onClick=${() => signOut().catch(setError)}>Sign out</button>`
      }
    </form>
  `;
}

/** Question asks before a link signs in, because anyone can send a link into their own account. */
const Question = ({ username }) => html`
  <div class="form sign-in">
    <h1>Sign in as ${username}?</h1>
    <p>
      This link leads to the account <strong>${username}</strong>. Continue only if it is yours, because its owner can read everything that you enter.
    </p>
    <button class="btn primary" onClick=${followSignInLink}>Sign in as ${username}</button>
    <button class="btn" onClick=${() => (signInLink.value = {})}>Use another account</button>
  </div>
`;

/** SignIn takes the place of any screen while nobody is signed in, so a shared link leads to its screen afterwards. */
export const SignIn = () => html`
  <main class="gate">
    <${Brand} />
    <section class="card">
      ${
        signInLink.value.username
          ? html`<${Question} username=${signInLink.value.username} />`
          : html`<${SignInForm}><h1>Sign in</h1><//>`
      }
    </section>
    ${loginMethods.value.passwordReset && html`<a class="link" href="/reset-password">Forgot your password?</a>`}
    ${loginMethods.value.registration && html`<a class="link" href="/register">Create an account</a>`}
  </main>
`;

/** SignInDialog asks for the password over the page. */
export function SignInDialog() {
  const ended = signInNeeded.value;
  const later = ended ? undefined : () => (expiresSoon.value = false);
  return html`
    <${Dialog} class="narrow" title=${ended ? "Your session has ended" : "Your session ends soon"} onClose=${later}>
      <${SignInForm} known=${account.value.username}>
        <p class="muted">Sign in again to continue. Nothing that you typed is lost.</p>
      <//>
    <//>
  `;
}
