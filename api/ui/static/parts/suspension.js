import { apiPath, orgPath } from "../api.js";
import { textField } from "../schema.js";
import { loadAccount } from "../session.js";
import { command } from "../text.js";
import { deletion, openForm } from "./admin-form.js";
import { confirmWrite } from "./write.js";

/** suspension returns the item of a menu that suspends an organization. */
export function suspension(name) {
  const description = "Its users and keys are refused with this reason. Its work waits, and its machines keep running.";
  const run = () =>
    openForm({
      title: `Suspend ${name}`,
      verb: "Suspend organization",
      danger: true,
      fields: { reason: textField("Reason", { required: true, description }) },
      request: (body) => ({ method: "PUT", path: apiPath("suspensions", name), body }),
      command: ({ reason }) => command("org", "suspend", name, { reason }),
      onDone: loadAccount,
    });
  return { label: "Suspend", danger: true, run };
}

/** resumption returns the item of a menu that ends the suspension of an organization. */
export function resumption(name) {
  const run = () =>
    confirmWrite({
      title: `Resume ${name}`,
      text: "Its users and keys work again, and the changes, commands and workflows that were waiting will start.",
      verb: "Resume organization",
      request: { method: "DELETE", path: apiPath("suspensions", name) },
      command: command("org", "resume", name),
      onDone: loadAccount,
    });
  return { label: "Resume", run };
}

/** organizationDeletion returns the item of a menu that deletes an organization, and leaves its machines running. */
export function organizationDeletion(name, onDone) {
  return deletion({
    what: `organization ${name}`,
    text: "Its configuration, secrets and history are deleted permanently, and its agents are disconnected. Nothing changes on its hosts, and its machines keep running.",
    request: { method: "DELETE", path: orgPath(name), query: { keep_machines: true } },
    typeName: name,
    command: command("org", "delete", name, { "keep-machines": true }),
    onDone,
  });
}
