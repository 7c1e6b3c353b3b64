import { html, useState } from "../vendor/preact.js";
import { send, withQuery } from "../api.js";
import { param } from "../router.js";
import { account } from "../session.js";
import { Copyable, DirectForm } from "../parts/admin-form.js";
import { Card, Page } from "../parts/page.js";

/** CommandLineLogin approves "muster login". The code goes only to a port on this computer, or to the user's eyes. */
export default function CommandLineLogin() {
  const [code, setCode] = useState("");
  const { username } = account.value;
  const port = /^\d{1,5}$/.test(param("port")) && param("port");
  async function submit() {
    const body = { challenge: param("challenge"), recent: param("recent") === "true" };
    const { data } = await send({ method: "POST", path: "/account/_cli_code", body });
    if (port) location.assign(withQuery(`http://127.0.0.1:${port}/`, { code: data.code, state: param("state") }));
    else setCode(data.code);
  }
  const question = html`
    <${DirectForm} verb="Approve" submit=${submit}>
      <p>
        The command line will be able to do everything that <strong>${username}</strong> can. Approve only if you have just started this command yourself.
      </p>
    <//>
  `;
  const answer = html`
    <div class="form">
      <p>Paste this code into your own terminal within 5 minutes. Never send it to anyone.</p>
      <${Copyable} values=${{ Code: code }} />
    </div>
  `;
  return html`
    <${Page} title="Command line login" command="muster login" />
    <${Card} class="guide" title="Log in as ${username}?">${code ? answer : question}<//>
  `;
}
