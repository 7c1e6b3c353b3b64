import { html, useEffect, useState } from "../vendor/preact.js";
import { navigate, pathname } from "../router.js";
import { textField } from "../schema.js";
import { account, loginMethods } from "../session.js";
import { command } from "../text.js";
import { DirectForm } from "../parts/admin-form.js";
import { newPassword } from "../parts/credentials.js";
import { GuestPage, Message, post, useLinkToken } from "../parts/guest.js";
import { SignInForm } from "../parts/sign-in.js";

function Registration() {
  if (!loginMethods.value.registration) {
    return html`<${Message} title="Registration is closed">Ask a cluster administrator for an account.<//>`;
  }
  const fields = {
    username: textField("User name", { required: true }),
    fullname: textField("Full name"),
    email: textField("Email address", { required: true }),
    password: newPassword("Password"),
  };
  const submit = (body) => post("/account/_register", body).then(() => navigate("/confirm"));
  return html`
    <${DirectForm}
      fields=${fields}
      verb="Create account"
      submit=${submit}
      command=${command("account", "register", "NAME", { email: "ADDRESS" })}
    >
      <h1>Create an account</h1>
    <//>
  `;
}

/** FirstSignIn follows the confirmation, which proves access to a mailbox but not knowledge of the password. */
function FirstSignIn({ username }) {
  const isSignedIn = account.value?.username === username;
  useEffect(() => void (isSignedIn && navigate("/", { replace: true })), [isSignedIn]);
  return html`
    <${SignInForm} suggested=${username}>
      <h1>Your account is ready</h1>
      <p class="muted">You can now sign in as ${username}.</p>
    <//>
  `;
}

function Confirmation() {
  const linkToken = useLinkToken();
  const [user, setUser] = useState(null);
  if (user) return html`<${FirstSignIn} username=${user.username} />`;
  // Even a link needs a click, because mail filters open links too.
  const fields = linkToken ? {} : { token: textField("Token", { required: true, code: true }) };
  const submit = ({ token }) =>
    post("/account/_confirm", { token: linkToken || token.trim() }).then(({ data }) => setUser(data));
  const help = linkToken
    ? "Confirm only if you have registered this account yourself."
    : "Open the link in your email, or enter its token. If this cluster doesn't send email, ask its administrator for the token.";
  return html`
    <${DirectForm} fields=${fields} verb="Confirm" submit=${submit} command=${command("account", "confirm")}>
      <h1>Confirm your account</h1>
      <p class="muted">${help}</p>
    <//>
  `;
}

/** Register creates an account in two steps. It needs no session. */
export default function Register() {
  return html`<${GuestPage}><${pathname.value === "/confirm" ? Confirmation : Registration} /><//>`;
}
