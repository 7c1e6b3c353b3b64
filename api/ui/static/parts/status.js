import { html } from "../vendor/preact.js";
import { hostStates } from "../fleet.js";

/**
 * Status shows a state with shape, word and color. The kinds are ok, drift, error, running, offline, pending, unapplied
 * and none.
 */
export const Status = ({ kind, children }) => html`<span class="status ${kind}">${children}</span>`;

/** StatusTag is a Status on a soft background, for the header of a page. */
export const StatusTag = ({ kind, children }) =>
  html`<span class="tag ${kind}"><${Status} kind=${kind}>${children}<//></span>`;

/** HostStatus shows the state of a host. */
export const HostStatus = ({ status }) =>
  html`<span class="status ${hostStates[status]?.kind}">${hostStates[status]?.word ?? status}</span>`;

/** ProgressBar shows the shares of a rollout's hosts that succeeded and failed. The numbers must be beside it. */
export function ProgressBar({ rollout: { hosts, counts } }) {
  const share = (n, kind) => n > 0 && html`<i class=${kind} style=${{ width: `${(100 * n) / hosts}%` }}></i>`;
  return html`
    <div class="meter" aria-hidden="true">${share(counts.succeeded, "")}${share(counts.failed, "error")}</div>
  `;
}
