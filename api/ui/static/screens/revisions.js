import { html, useState } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { orgURL, param, urlWith } from "../router.js";
import { command, sentence } from "../text.js";
import { List } from "../parts/list.js";
import { EmptyState } from "../parts/page.js";
import { onRevisions, revisionKind, summaryOf } from "../parts/revisions.js";
import { RolloutsPage } from "../parts/rollout-tabs.js";
import { Status } from "../parts/status.js";
import { Time } from "../parts/time.js";

const maxLimit = 1000;

const columnsOf = (org) => [
  { title: "Number", class: "num", width: 76, value: (revision) => revision.number },
  {
    title: "State",
    width: 116,
    facet: true,
    value: (revision) => sentence(revision.state),
    cell: (revision) => html`<${Status} kind=${revisionKind(revision.state)}>${sentence(revision.state)}<//>`,
  },
  {
    title: "Revision",
    class: "truncate wide",
    value: summaryOf,
    href: (revision) => orgURL(org, "revisions", String(revision.number)),
  },
  { title: "Site", class: "muted truncate optional", width: 100, facet: true, value: (revision) => revision.site },
  { title: "Commit", class: "mono muted optional", width: 84, value: (revision) => revision.commit?.slice(0, 7) },
  {
    title: "By",
    class: "muted truncate optional",
    width: 120,
    facet: true,
    value: (revision) => revision.author ?? revision.actor,
  },
  {
    title: "Age",
    class: "num muted optional",
    width: 76,
    value: (revision) => revision.created,
    cell: (revision) => html`<${Time} value=${revision.created} form="age" />`,
  },
];

/**
 * Revisions lists the history of the desired state, the newest revision first. The parameter host limits it to one
 * host.
 */
export default function Revisions({ org }) {
  const [limit, setLimit] = useState(100);
  const host = param("host");
  const query = { limit: param("q") ? maxLimit : limit, cursor: param("cursor"), host };
  const source = useData(withQuery(orgPath(org, "revisions", ""), query), { ...onRevisions, keep: true });
  const empty = html`
    <${EmptyState}
      title="No revisions yet"
      text="Every change to applications, roles, settings or labels is a numbered revision."
      command=${command("setting", "set", "KEY=VALUE", { org })}
    />
  `;
  const older =
    query.limit < maxLimit
      ? html`<button class="more" onClick=${() => setLimit(maxLimit)}>Show older revisions</button>`
      : html`<a class="more" href=${urlWith({ cursor: source.data?.cursor })}>Go to older revisions</a>`;
  return html`
    <${RolloutsPage}
      org=${org}
      tab="revisions"
      note=${host && `of host ${host}`}
      command=${command("revision", "list", { host, org })}
    />
    <${List}
      source=${source}
      columns=${columnsOf(org)}
      rowKey=${(revision) => revision.number}
      noun="revision"
      empty=${empty}
    >
      ${source.data?.cursor && older}
    <//>
  `;
}
