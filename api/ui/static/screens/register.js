import { html, useState } from "../vendor/preact.js";
import { send } from "../api.js";
import { navigate, pathname } from "../router.js";
import { textField } from "../schema.js";
import { loginMethods } from "../session.js";
import { command } from "../text.js";
import { DirectForm } from "../parts/admin-form.js";
import { newPassword } from "../parts/credentials.js";
import { Brand } from "../parts/icon.js";

const post = (path, body) => send({ method: "POST", path, body, anonymous: true });

const Message = ({ title, children }) =>
  html`<div class="form" role="status"><h1>${title}</h1><p>${children}</p></div>`;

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

function Confirmation() {
  const [user, setUser] = useState(null);
  if (user) return html`<${Message} title="Your account is ready">You can now sign in as ${user.username}.<//>`;
  const fields = { token: textField("Token", { required: true, code: true }) };
  const submit = ({ token }) => post("/account/_confirm", { token: token.trim() }).then(({ data }) => setUser(data));
  return html`
    <${DirectForm} fields=${fields} verb="Confirm" submit=${submit} command=${command("account", "confirm")}>
      <h1>Confirm your account</h1>
      <p class="muted">
        Enter the token from your email. If this cluster doesn't send email, ask its administrator for the token.
      </p>
    <//>
  `;
}

/** Register creates an account in two steps. It needs no session. */
export default function Register() {
  return html`
    <main class="gate">
      <${Brand} />
      <section class="card"><${pathname.value === "/confirm" ? Confirmation : Registration} /></section>
      <a class="link" href="/">Sign in</a>
    </main>
  `;
}
