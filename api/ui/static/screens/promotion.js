import { html, useState } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useData } from "../live.js";
import { navigate, orgURL } from "../router.js";
import { command, count } from "../text.js";
import { openDialog } from "../parts/dialog.js";
import { ErrorMessage } from "../parts/error.js";
import { Field } from "../parts/field.js";
import { Card, EmptyState } from "../parts/page.js";
import { ChangedObjects, onRevisions, RevisionLinks, summaryOf, useTracks, waitingCount } from "../parts/revisions.js";
import { RolloutsPage } from "../parts/rollout-tabs.js";
import { Time } from "../parts/time.js";
import { WriteDialog } from "../parts/write.js";

/**
 * PromoteDialog shows the plan of a promotion. If the server refuses it because of a revision, the user can override
 * that.
 */
function PromoteDialog({ org, track: { environment, promoteFrom }, onClose }) {
  const [refusals, setRefusals] = useState([]);
  const [overrides, setOverrides] = useState([]);
  const noteRefusal = (error) => {
    const number = error.kind === "overridable" && error.subject;
    if (number) setRefusals((known) => (known.includes(number) ? known : [...known, number]));
  };
  const toggle = (number, on) =>
    setOverrides(on ? [...overrides, number] : overrides.filter((other) => other !== number));
  const checkbox = (number) => html`
    <${Field}
      key=${number}
      type="checkbox"
      label="Override revision ${number}"
      value=${overrides.includes(number)}
      onInput=${(on) => toggle(number, on)}
    />
  `;
  const override = overrides.join(",") || undefined;
  return html`
    <${WriteDialog}
      title="Promote to ${environment}"
      verb="Promote"
      onClose=${onClose}
      onError=${noteRefusal}
      request=${{ method: "POST", path: orgPath(org, "environments", environment, "_promote"), query: { override } }}
      command=${command("promote", environment, { override, org })}
      onDone=${({ data }) => data.rollout && navigate(orgURL(org, "rollouts", data.rollout))}
    >
      <p>Delivers what ${promoteFrom} has released to ${environment}, as a new revision.</p>
      ${refusals.map(checkbox)}
    <//>
  `;
}

function RevisionList({ org, title, revisions, remark = (_revision) => "" }) {
  if (revisions.length === 0) return null;
  const item = (revision) => html`
    <li key=${revision.number} class="anywhere">
      <${RevisionLinks} org=${org} numbers=${[revision.number]} /> ${summaryOf(revision)} <span class="muted">
        ${remark(revision)}
      </span>
    </li>
  `;
  return html`<div><h3>${title}</h3><ul>${revisions.map(item)}</ul></div>`;
}

function Track({ org, track }) {
  const { environment, promoteFrom, revision, commit, rollout, waiting, moreWaiting, hotfixes, differences } = track;
  const promote = html`
    <button class="btn primary" onClick=${() => openDialog(PromoteDialog, { org, track })}>
      Promote to ${environment}
    </button>
  `;
  const isCurrent = promoteFrom && waitingCount(track) + differences === 0;
  return html`
    <${Card} title=${environment} note=${promoteFrom ? `from ${promoteFrom}` : "receives changes directly"}>
      <div class="padded stack">
        <div>
          <h3>Runs</h3>
          <p class="anywhere">
            ${
              revision
                ? html`Revision <${RevisionLinks} org=${org} numbers=${[revision.number]} />: ${summaryOf(revision)}`
                : "No revision yet"
            }
          </p>
          <p class="muted">
            ${commit && html`Commit <b class="mono" title=${commit}>${commit.slice(0, 7)}</b>${revision && ", "}`}
            ${revision && html`<${Time} value=${revision.created} />`}
          </p>
        </div>
        ${
          rollout &&
          html`
            <p class="notice">
              A change is being rolled out. <a href=${orgURL(org, "rollouts", rollout)}>View rollout</a>
            </p>
          `
        }
        <${RevisionList} org=${org} title="Hotfixes" revisions=${hotfixes} />
        <${RevisionList}
          org=${org}
          title="Waiting for promotion"
          revisions=${waiting}
          remark=${({ state }) => (state === "open" ? `(not released in ${promoteFrom} yet)` : "")}
        />
        ${moreWaiting && html`<p class="muted">And ${count(moreWaiting, "more revision")}.</p>`}
        ${isCurrent && html`<p class="muted">Has everything that ${promoteFrom} has released.</p>`}
        ${track.blocked && html`<p class="differs">Blocked: ${track.blocked}.</p>`}
        ${track.mayPromote && html`<div>${promote}</div>`}
      </div>
    <//>
  `;
}

function Difference({ org, track: { environment, promoteFrom } }) {
  const { data, error } = useData(orgPath(org, "environments", environment, "promotion", "diff"), onRevisions);
  return html`
    <section class="stack" aria-label="Promotion to ${environment}">
      <h2>What a promotion from ${promoteFrom} changes in ${environment}</h2>
      <${ErrorMessage} error=${error} />
      <${ChangedObjects} diff=${data} />
    </section>
  `;
}

/** Promotion shows the environments side by side, with what each one runs and what is waiting for it. */
export default function Promotion({ org }) {
  const { data, error } = useTracks(org);
  const tracks = data?.items ?? [];
  const empty = html`
    <${EmptyState}
      title="Every environment receives changes directly"
      text="To test changes in one environment before they reach another, promote the second from the first."
      command=${command("env", "edit", "Prod", { "promote-from": "Staging", org })}
    />
  `;
  return html`
    <${RolloutsPage} org=${org} tab="promotion" command=${command("promote", { org })} />
    <${ErrorMessage} error=${error} />
    ${data && tracks.length === 0 && empty}
    <div class="stack">
      <div class="cols tracks">
        ${tracks.map((track) => html`<${Track} key=${track.environment} org=${org} track=${track} />`)}
      </div>
      ${tracks.map(
        (track) => track.differences > 0 && html`<${Difference} key=${track.environment} org=${org} track=${track} />`,
      )}
    </div>
  `;
}
