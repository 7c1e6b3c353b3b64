// Parts that show revisions on the pages of revisions, rollouts and hosts.
import { html } from "../vendor/preact.js";
import { orgURL } from "../router.js";
import { may } from "../session.js";
import { command } from "../text.js";
import { CommandLine } from "./copy.js";

/** The options of useData for revisions. They have no events of their own, and many kinds of objects create them. */
export const onRevisions = { on: ["rollout", "change", "presence", "host", "setting", "application", "role", "hostgroup", "context"] };

/** revisionKind returns the kind of Status that shows the state of a revision. */
export const revisionKind = (state) => ({ released: "ok", open: "running" })[state] ?? "none";

/** RevisionLinks links to the revisions with the given numbers. */
export const RevisionLinks = ({ org, numbers }) =>
  numbers.map((n, i) => [i > 0 && ", ", html`<a class="link" href=${orgURL(org, "revisions", String(n))}>${n}</a>`]);

/** HostRevisions says by which revisions a host is ahead or behind, and why. */
export function HostRevisions({ org, revisions }) {
  const notice = (direction) => (item) => {
    const { revision, state, rollout, reason } = item;
    const name = `revision ${revision}`;
    // Someone who may read only this host may not be allowed to open the revision.
    const link = may("read", org) ? html`<a href=${orgURL(org, "revisions", String(revision))}>${name}</a>` : name;
    const canceled = state === "canceled";
    return html`
      <div key=${revision} class="notice ${canceled ? "drift" : ""}">
        <p>
          This host is ${direction} ${link}: ${reason}. <a href=${orgURL(org, "rollouts", rollout)}>View rollout</a>
          ${canceled && " To return it to the released state, revert the revision."}
        </p>
        ${canceled && html`<${CommandLine} text=${command("revert", String(revision), { org })} />`}
      </div>
    `;
  };
  return [revisions?.ahead.map(notice("ahead with")), revisions?.behind.map(notice("behind by"))];
}
