// The SSH sessions of an organization's hosts.
import { html } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { useData } from "../live.js";
import { orgURL } from "../router.js";
import { may } from "../session.js";
import { bytes, command, duration, sentence } from "../text.js";
import { textColumn, timeColumn } from "../parts/admin.js";
import { List } from "../parts/list.js";
import { EmptyState, Page } from "../parts/page.js";
import { Status } from "../parts/status.js";
import { confirmWrite } from "../parts/write.js";

const limit = 1000;

/** EndSession is the button that ends an open session. Users see only sessions that they may end. */
export function EndSession({ org, session: { id, user, account, host, ended }, class: size = "" }) {
  const confirm = () =>
    confirmWrite({
      title: `End the session of ${user} on ${host}`,
      text: `Hangs up the terminal of ${account}. Its programs stop, unless they ignore that.`,
      verb: "End session",
      danger: true,
      request: { method: "POST", path: orgPath(org, "sessions", id, "_kill") },
      command: command("session", "kill", id, { org }),
    });
  return (
    !ended &&
    html`
      <button class="btn danger ${size}" aria-label="End session of ${user} on ${host}" onClick=${confirm}>
        End session
      </button>
    `
  );
}

/** DeleteRecording is the button with which an administrator of the organization frees the space of a recording. */
function DeleteRecording({ org, session: { id, user, host, ended, deletedBy } }) {
  const confirm = () =>
    confirmWrite({
      title: `Delete the recording of ${user} on ${host}`,
      text: "Nobody can play it afterward. The session stays listed, and the audit log records the deletion.",
      verb: "Delete recording",
      danger: true,
      request: { method: "DELETE", path: orgPath(org, "sessions", id, "recording") },
      command: command("session", "delete", id, { org }),
    });
  if (!ended || deletedBy || !may("admin", org)) return null;
  return html`
    <button class="btn s" aria-label="Delete recording of ${user} on ${host}" onClick=${confirm}>Delete</button>
  `;
}

/** Sessions lists who had a shell where. */
export default function Sessions({ org }) {
  const source = useData(withQuery(orgPath(org, "sessions", ""), { limit }));
  const length = (row) => (row.ended ? Date.parse(row.ended) - Date.parse(row.began) : undefined);
  const state = (row) => (row.ended ? "ended" : "open");
  const actions = (row) => html`
    <div class="row">
      ${
        row.mayPlay &&
        html`
          <a
            class="btn s"
            href=${orgURL(org, "sessions", row.id)}
            aria-label="Play session of ${row.user} on ${row.host}"
          >
            Play
          </a>
        `
      }
      <${EndSession} org=${org} session=${row} class="s" />
      <${DeleteRecording} org=${org} session=${row} />
    </div>
  `;
  const columns = [
    textColumn("Host", "host", { class: "name" }),
    textColumn("Environment", "environment", { class: "muted optional" }),
    textColumn("Account", "account", { class: "mono" }),
    textColumn("User", "user", { facet: true }),
    {
      title: "State",
      value: state,
      facet: true,
      cell: (row) => html`<${Status} kind=${row.ended ? "none" : "ok"}>${sentence(state(row))}<//>`,
    },
    timeColumn("Began", "began"),
    {
      title: "Duration",
      class: "num muted optional",
      value: length,
      cell: (row) => row.ended && duration(length(row)),
    },
    {
      title: "Recording",
      class: "num muted optional",
      value: (row) => (row.deletedBy ? 0 : row.size),
      cell: (row) => (row.deletedBy ? `Deleted by ${row.deletedBy}` : row.ended && bytes(row.size)),
    },
    { title: "Reason", class: "muted truncate optional", value: (row) => sentence(row.reason) },
    { title: "", width: 56, cell: actions },
  ];
  const empty = html`
    <${EmptyState}
      title="No sessions"
      text="A session is SSH through the agent, without an open port. Choose Terminal on a host's page."
      command=${command("ssh", "root@HOST", { org })}
    />
  `;
  return html`
    <${Page}
      title="Sessions"
      note=${source.data?.items.length === limit && "the newest 1,000"}
      command=${command("session", "list", { org })}
    />
    <${List} source=${source} columns=${columns} noun="session" empty=${empty} />
  `;
}
