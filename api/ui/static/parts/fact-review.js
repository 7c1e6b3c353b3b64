// The review of a name or facts that would give a host new secrets.
import { html } from "../vendor/preact.js";
import { hostPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { may } from "../session.js";
import { command } from "../text.js";
import { ErrorMessage } from "./error.js";
import { Table } from "./table.js";
import { confirmWrite } from "./write.js";

const columns = [
  { title: "Name", class: "anywhere", value: (claim) => claim.name },
  { title: "Accepted", class: "mono anywhere", value: (claim) => claim.accepted },
  { title: "Reported", class: "mono anywhere", value: (claim) => claim.reported },
];

/** FactReview says that a host ignores what its machine reports, and lets deployers of its environment decide. */
export function FactReview({ org, doc }) {
  const path = `${hostPath(org, doc.environment, doc.name)}/factreview`;
  const { data: review, error } = useData(may("deploy", org, doc.environment) && path, { on: ["host"], every: 10_000 });
  const decide = (verb, label, text) => () =>
    confirmWrite({
      title: `${label} the facts of ${doc.name}`,
      text,
      verb: label,
      danger: verb === "approve",
      request: { method: "PUT", path: withQuery(`${path}/_${verb}`, { review: review.id }) },
      command: command("host", "facts", doc.name, { [verb]: review.id, org, env: doc.environment }),
    });
  const secrets = review?.secrets.join(", ") || "no new secrets";
  const status = doc.factReview === "rejected" ? "They were rejected." : "They are waiting for approval.";
  return html`
    <p class="notice drift">
      The machine reports a name or facts that would give it new secrets. ${status} The host keeps its earlier facts.
    </p>
    <${ErrorMessage} error=${error} />
    ${
      review?.id &&
      html`
        <div class="stack">
          <p>
            It would receive ${secrets}${review.roles.length > 0 && `, and join the roles ${review.roles.join(", ")}`}.
          </p>
          <${Table} label="Reported facts" rows=${review.claims} columns=${columns} />
          <div class="row">
            <button class="btn" onClick=${decide("approve", "Approve", `The machine receives ${secrets}.`)}>
              Approve facts
            </button>
            ${
              review.state === "waiting" &&
              html`
                <button class="btn" onClick=${decide("reject", "Reject", "The host keeps its earlier facts.")}>
                  Reject facts
                </button>
              `
            }
          </div>
        </div>
      `
    }
  `;
}
