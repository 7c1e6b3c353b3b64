import { html } from "../vendor/preact.js";
import { useData } from "../live.js";
import { textField } from "../schema.js";
import { button, buttonColumn, TableCard, textColumn, timeColumn } from "./admin.js";
import { deletion, openForm } from "./admin-form.js";

/**
 * Tokens lists, creates and revokes the tokens at a path, for agents or for nodes. create and revoke return command
 * lines. fields and extra are additional fields of the form and columns of the list.
 */
export function Tokens({
  path,
  expires,
  verb = "Create token",
  create,
  revoke,
  onCreated,
  fields = {},
  extra = [],
  ...card
}) {
  const run = () =>
    openForm({
      title: verb,
      verb: "Create token",
      fields: {
        uses: {
          type: "integer",
          minimum: 0,
          required: true,
          pretty: "Uses",
          description: "How many machines may use it. Enter 0 for no limit.",
        },
        expires: textField("Valid for", { required: true, description: "For example 30m or 24h." }),
        ...fields,
      },
      initial: { uses: 1, expires },
      request: (body) => ({ method: "POST", path, body }),
      command: create,
      onDone: onCreated,
    });
  const revocation = ({ id }) => [
    deletion({ verb: "Revoke", what: `token ${id}`, path: path.replace(/\/?$/, `/${id}`), command: revoke(id) }),
  ];
  const columns = [
    textColumn("Token", "id", { class: "mono" }),
    { title: "Used", value: (token) => `${token.used} of ${token.uses || "any number"}` },
    timeColumn("Expires", "expires", "Never"),
    ...extra,
    buttonColumn(revocation),
  ];
  const source = useData(path, { on: ["enrolltoken"] });
  const rows = source.data?.items.filter((token) => !token.revoked);
  return html`
    <${TableCard}
      ...${card}
      source=${source}
      rows=${rows}
      columns=${columns}
      actions=${button({ label: verb, run }, "s")}
    />
  `;
}
