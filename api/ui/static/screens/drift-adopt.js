import { html, useState } from "../vendor/preact.js";
import { hostPath } from "../api.js";
import { inWords } from "../fleet.js";
import { command, sentence } from "../text.js";
import { DiffBox } from "../parts/diff.js";
import { ErrorMessage } from "../parts/error.js";
import { usePlan } from "../parts/plan.js";
import { WriteDialog } from "../parts/write.js";

function Proposal({ adoption }) {
  const diffs = adoption.diff.split(/^(?=--- .* \(described\)\n\+\+\+ .* \(adopted\)\n@@ )/m).filter(Boolean);
  return html`
    ${adoption.edits.map((edit) => html`<p class="anywhere">${sentence(edit)}.</p>`)}
    ${diffs.map(
      (diff) => html`<${DiffBox} text=${diff} label="Change to the desired state" from="desired" to="adopted" />`,
    )}
  `;
}

function Review({ org, env, host, resource, onAgain, onClose }) {
  const asked = { method: "PUT", path: hostPath(org, env, host, "drift", "_adopt"), body: { resource } };
  const { plan, error } = usePlan(asked);
  const [outdated, setOutdated] = useState(false);
  const proposal = plan?.adoption.proposal;
  return html`
    <${WriteDialog}
      wide
      title=${inWords(`adopt ${resource} from ${host}`)}
      verb="Adopt"
      onClose=${onClose}
      request=${plan ? { ...asked, body: { resource, proposal } } : null}
      onError=${(refusal) => setOutdated(refusal.status === 409)}
      command=${command("drift", "adopt", host, resource, { accept: proposal, org, env })}
      buttons=${outdated && html`<button type="button" class="btn" onClick=${onAgain}>Review again</button>`}
    >
      ${!plan && !error && html`<p class="muted">Asking the agent for the actual state</p>`}
      ${plan && html`<${Proposal} adoption=${plan.adoption} />`}
      <${ErrorMessage} error=${error} />
    <//>
  `;
}

/**
 * DriftAdopt shows the proposal that makes the actual state of a resource its desired state, and accepts exactly that
 * proposal.
 */
export default function DriftAdopt(props) {
  const [round, setRound] = useState(0);
  return html`<${Review} key=${round} ...${props} onAgain=${() => setRound(round + 1)} />`;
}
