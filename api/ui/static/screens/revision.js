import { html } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { hostURL, navigate, orgURL } from "../router.js";
import { clock, command, count, sentence } from "../text.js";
import { ErrorMessage } from "../parts/error.js";
import { Card, Page } from "../parts/page.js";
import { ChangedObjects, onRevisions, revisionKind, RevisionLinks } from "../parts/revisions.js";
import { StatusTag } from "../parts/status.js";
import { Table } from "../parts/table.js";
import { Time } from "../parts/time.js";
import { confirmWrite } from "../parts/write.js";

/** confirmRevert shows the plan for reverting a revision, and then opens the rollout of the revert. */
function confirmRevert(org, { number, state }) {
  confirmWrite({
    verb: "Revert",
    title: `Revert revision ${number}`,
    text:
      state === "canceled"
        ? "Returns the hosts that still have this revision to the released state."
        : "Restores the values from before this revision, as a new revision.",
    request: { method: "POST", path: orgPath(org, "revisions", String(number), "_revert") },
    command: command("revert", String(number), { org }),
    onDone: ({ data }) => data.id && navigate(orgURL(org, "rollouts", data.id)),
  });
}

function Origin({ org, revision }) {
  const { actor, author, commit, created, environment, kind, promotes, reverts, revertedBy, rollout, site } = revision;
  return html`
    <div class="meta">
      ${actor && html`<span>by <b>${actor}</b></span>`}
      <span>made <b>${clock(created)}</b>, <${Time} value=${created} /></span>
      ${site && html`<span>site <b>${site}</b></span>`}
      ${commit && html`<span>commit <b class="mono" title=${commit}>${commit.slice(0, 7)}</b></span>`}
      ${author && html`<span>written by <b>${author}</b></span>`}
      ${environment && html`<span>${kind === "hotfix" ? "hotfix of" : "only in"} <b>${environment}</b></span>`}
      ${promotes && html`<span>promotes <${RevisionLinks} org=${org} numbers=${promotes} /></span>`}
      ${reverts && html`<span>reverts revision <${RevisionLinks} org=${org} numbers=${[reverts]} /></span>`}
      ${revertedBy && html`<span>reverted by revision <${RevisionLinks} org=${org} numbers=${[revertedBy]} /></span>`}
      ${rollout && html`<a class="link" href=${orgURL(org, "rollouts", rollout)}>View rollout</a>`}
    </div>
  `;
}

function Hosts({ org, title, hosts }) {
  if (hosts.count === 0) return null;
  const columns = [
    {
      title: "Host",
      class: "truncate",
      width: 200,
      value: (row) => row.host,
      href: (row) => hostURL(org, row.environment, row.host),
    },
    { title: "Environment", class: "muted truncate optional", width: 140, value: (row) => row.environment },
    {
      title: "Remark",
      class: "muted anywhere",
      value: (row) => (row.failed ? "Failed to apply it" : sentence(row.reason)),
    },
  ];
  const more = hosts.count - hosts.items.length;
  return html`
    <${Card} title=${title} note=${count(hosts.count, "host")}>
      <${Table}
        label=${title}
        rows=${hosts.items}
        columns=${columns}
        rowKey=${(row) => `${row.environment}/${row.host}`}
      />
      ${more > 0 && html`<p class="padded muted">And ${count(more, "more host")}.</p>`}
    <//>
  `;
}

function Changes({ org, number }) {
  const { data, error } = useData(orgPath(org, "revisions", number, "diff"), { on: [] });
  return html`<${ErrorMessage} error=${error} /><${ChangedObjects} diff=${data} />`;
}

/** Revision shows what one revision changes, and which hosts have it. */
export default function Revision({ org, revision: number }) {
  const { data: revision, error } = useData(orgPath(org, "revisions", number), onRevisions);
  const note =
    revision &&
    html`
      <span class="row" role="status">
        <${StatusTag} kind=${revisionKind(revision.state)}>${sentence(revision.state)}<//>
      </span>
    `;
  const stranded = revision?.state === "canceled" && revision.have.count > 0;
  return html`
    <${Page}
      title="Revision ${number}"
      note=${note}
      crumbs=${[{ label: "Revisions", href: orgURL(org, "revisions") }]}
      command=${command("revision", "show", number, { org })}
    >
      ${revision?.mayRevert && html`<button class="btn" onClick=${() => confirmRevert(org, revision)}>Revert</button>`}
    <//>
    ${revision && html`<${Origin} org=${org} revision=${revision} />`}
    <${ErrorMessage} error=${error} />
    ${
      revision?.awaitedBy &&
      html`
        <p class="notice">
          This revision is <a href=${orgURL(org, "promotion")}>
            waiting for promotion
          </a> to ${revision.awaitedBy.join(", ")}.
        </p>
      `
    }
    ${
      stranded &&
      html`
        <p class="notice drift">
          This revision was canceled, but some hosts still have it. Revert it to return them to the released state.
        </p>
      `
    }
    ${
      revision &&
      html`
        <div class="stack">
          <${Card} title=${revision.title}>
            ${revision.message?.split(/\n\s*\n/).map((paragraph) => html`<p class="padded anywhere">${paragraph}</p>`)}
          <//>
          <${Changes} org=${org} number=${number} />
          <${Hosts} org=${org} title="Hosts that have it" hosts=${revision.have} />
          <${Hosts} org=${org} title="Hosts that are waiting for it" hosts=${revision.lack} />
        </div>
      `
    }
  `;
}
