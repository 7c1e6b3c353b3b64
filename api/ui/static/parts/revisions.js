// Parts that show revisions on the pages of revisions, promotion, rollouts and hosts.
import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { orgURL } from "../router.js";
import { may } from "../session.js";
import { command, count, sentence } from "../text.js";
import { CommandLine } from "./copy.js";
import { Diff } from "./diff.js";
import { Card } from "./page.js";

/** The options of useData for revisions. They have no events of their own, and many kinds of objects create them. */
export const onRevisions = {
  on: ["rollout", "change", "presence", "host", "setting", "application", "role", "hostgroup", "context"],
};

/**
 * useTracks returns what each environment runs and what is waiting for it. The list is empty unless one has
 * promoteFrom.
 */
export const useTracks = (org) => useData(orgPath(org, "tracks", ""), { on: [...onRevisions.on, "environment"] });

/** waitingCount returns how many revisions are waiting for promotion to a track. */
export const waitingCount = ({ waiting, moreWaiting = 0 }) => waiting.length + moreWaiting;

/** summaryOf returns the subject of a revision's commit, or else its title. */
export const summaryOf = ({ commit, message, title }) => (commit && message ? message.split("\n")[0] : title);

/**
 * ChangedObjects shows a card for each object in the diff of a revision or a promotion. diff is undefined while it
 * loads.
 */
export function ChangedObjects({ diff }) {
  const change = ({ name, action, diff: text, note }, i) => html`
    <${Card} key=${i} title=${sentence(name)} note=${action}>
      ${text && html`<${Diff} text=${text} label="Difference in ${name}" />`}
      ${note && html`<p class="padded muted">${sentence(note)}.</p>`}
    <//>
  `;
  return html`
    ${diff?.objects.map(change)}
    ${diff?.moreObjects && html`<p class="muted">And ${count(diff.moreObjects, "more change")}.</p>`}
  `;
}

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
    const link = may("view", org) ? html`<a href=${orgURL(org, "revisions", String(revision))}>${name}</a>` : name;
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
