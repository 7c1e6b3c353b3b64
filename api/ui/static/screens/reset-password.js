import { html, useState } from "../vendor/preact.js";
import { textField } from "../schema.js";
import { loginMethods } from "../session.js";
import { command } from "../text.js";
import { DirectForm } from "../parts/admin-form.js";
import { newPassword } from "../parts/credentials.js";
import { GuestPage, Message, post, useLinkToken } from "../parts/guest.js";

function LinkRequest() {
  const [sent, setSent] = useState(false);
  if (sent) {
    return html`
      <${Message} title="Check your email">
        If an account matches and allows it, a link is on its way. The link works once, for 30 minutes.
      <//>
    `;
  }
  const fields = { account: textField("User name or email address", { required: true }) };
  const submit = (body) => post("/account/password/_forgot", body).then(() => setSent(true));
  return html`
    <${DirectForm}
      fields=${fields}
      verb="Send link"
      submit=${submit}
      command=${command("account", "forgot-password", "NAME")}
    >
      <h1>Reset your password</h1>
    <//>
  `;
}

function NewPassword({ token }) {
  const [user, setUser] = useState(null);
  if (user) {
    return html`
      <${Message} title="Your password has changed">
        All your sessions have ended. You can now sign in as ${user.username}.
      <//>
    `;
  }
  const fields = { password: newPassword("New password"), repeated: newPassword("Repeat the password") };
  async function submit({ password, repeated }) {
    if (password !== repeated) throw new Error("The passwords differ. Type both again.");
    const { data } = await post("/account/password/_reset", { token, password });
    setUser(data);
  }
  return html`
    <${DirectForm} fields=${fields} verb="Set password" submit=${submit} command=${command("account", "reset-password")}>
      <h1>Choose a new password</h1>
    <//>
  `;
}

/** ResetPassword emails a link, and asks for the new password when that link is opened. It needs no session. */
export default function ResetPassword() {
  const token = useLinkToken();
  let content = token ? html`<${NewPassword} key=${token} token=${token} />` : html`<${LinkRequest} />`;
  if (!loginMethods.value.passwordReset) {
    content = html`<${Message} title="Ask for a new password">A cluster administrator can set one for you.<//>`;
  }
  return html`<${GuestPage}>${content}<//>`;
}
