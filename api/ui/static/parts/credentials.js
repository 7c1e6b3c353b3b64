// The parts of an account that both its user and an administrator see.
import { html } from "../vendor/preact.js";
import { send } from "../api.js";
import { useData } from "../live.js";
import { textField } from "../schema.js";
import { buttonColumn, TableCard, textColumn, timeColumn } from "./admin.js";
import { openDirectForm } from "./admin-form.js";

/** newPassword returns the schema of a password that is being chosen. */
export const newPassword = (label) => textField(label, { secret: true, required: true, minLength: 8 });

/**
 * changeLogin asks for fields and the user's own password, and sends the request that changes how an account logs in.
 * request is a function of the fields' values. onDone runs after the dialog has closed.
 */
export function changeLogin({ fields = {}, request, onDone = undefined, ...form }) {
  const own = textField("Your password", {
    secret: true,
    description: "If your account has none, you must have signed in just now.",
  });
  openDirectForm({
    ...form,
    fields: { own, ...fields },
    submit({ own: password = "", ...values }) {
      const { headers, ...rest } = request(values);
      return send({ ...rest, headers: { ...headers, "X-Muster-Password": encodeURIComponent(password) } });
    },
    onDone,
  });
}

const browsers = { "Edg/": "Edge", "Firefox/": "Firefox", "Chrome/": "Chrome", "Safari/": "Safari" };
const systems = { Android: "Android", "like Mac": "iOS", Macintosh: "macOS", Windows: "Windows", Linux: "Linux" };

/** clientName shortens the User-Agent of a browser: "Firefox on Linux". Other descriptions stay. */
export function clientName(description = "") {
  const find = (names) => names[Object.keys(names).find((mark) => description.includes(mark))];
  return find(browsers) && find(systems) ? `${find(browsers)} on ${find(systems)}` : description;
}

/** Sessions lists the sessions below the path of an account. end returns the action that ends one of them. */
export function Sessions({ path, end, actions }) {
  const client = ({ current, description }) => html`
    <span title=${description}>${clientName(description)}</span> ${
      current && html`<span class="tag on">This session</span>`
    }
  `;
  const columns = [
    { title: "Client", cell: client },
    {
      title: "Login",
      value: ({ method, mfa }) => (method === "oidc" ? "Provider" : "Password") + (mfa ? ", second factor" : ""),
    },
    textColumn("Address", "address", { class: "mono nowrap" }),
    timeColumn("Began", "created"),
    timeColumn("Last use", "lastUsed"),
    timeColumn("Expires", "expires"),
    end && buttonColumn((session) => [end(session)]),
  ];
  const source = useData(`${path}/sessions/`, { on: ["user"] });
  return html`
    <${TableCard}
      title="Sessions"
      source=${source}
      columns=${columns}
      actions=${actions}
      empty="Not signed in anywhere."
    />
  `;
}

/**
 * Identities lists the linked logins below the path of an account. unlink returns the command that removes one by its
 * id.
 */
export function Identities({ path, unlink, actions }) {
  const remove = ({ uuid, subject }) => {
    const request = () => ({ method: "DELETE", path: `${path}/identities/${uuid}` });
    const run = () => changeLogin({ title: `Unlink ${subject}`, verb: "Unlink", request, command: unlink(uuid) });
    return [{ label: "Unlink", danger: true, run }];
  };
  const columns = [
    textColumn("Provider", "issuer"),
    textColumn("Subject", "subject"),
    timeColumn("Linked", "created"),
    buttonColumn(remove),
  ];
  const source = useData(`${path}/identities/`, { on: ["user"] });
  return html`
    <${TableCard}
      title="Identities"
      source=${source}
      columns=${columns}
      actions=${actions}
      empty="No identity provider is linked."
    />
  `;
}
