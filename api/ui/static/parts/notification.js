import { html, signal, useEffect, useState } from "../vendor/preact.js";
import { ApiError, orgPath, send } from "../api.js";
import { finished, inWords, onChanges, shownState, useOutcome } from "../fleet.js";
import { useData } from "../live.js";
import { navigate, orgURL, pathname } from "../router.js";
import { count, number, sentence } from "../text.js";
import { Icon } from "./icon.js";
import { ProgressBar } from "./status.js";

const notes = signal([]);
const announcement = signal("");
const unannounced = new Map();
let announceTimer;

/**
 * announce has screen readers read a message, at most every 5 s. Only the last waiting message of each topic is read.
 */
export function announce(topic, text) {
  const flush = () => {
    announcement.value = [...unannounced.values()].join("; ");
    announceTimer = unannounced.size > 0 && setTimeout(flush, 5000);
    unannounced.clear();
  };
  unannounced.set(topic, text);
  if (!announceTimer) flush();
}

/** useProgressAnnouncement announces the progress of a rollout. */
export function useProgressAnnouncement(rollout) {
  const failed = rollout?.counts.failed ? `, ${number(rollout.counts.failed)} failed` : "";
  const text = rollout && `${number(finished(rollout))} of ${count(rollout.hosts, "host")} done${failed}`;
  useEffect(() => void (text && announce(rollout.id, text)), [text]);
}

/** notify shows a short text. With an organization and the id of a rollout it also shows its progress. */
export function notify(text, org = "", id = "") {
  notes.value = [
    ...notes.value.filter((note) => !id || note.id !== id).slice(-2),
    { key: Math.random(), text, org, id },
  ];
  announce("notification", text);
}

/**
 * write sends a request. If it causes a rollout, a notification with the title shows the progress.
 * If the server only stores it, for approval or for later, write opens that request and throws, so that no caller takes
 * it for done.
 */
export async function write(request, title = "") {
  const Prefer = ["respond-async", request.headers?.Prefer].filter(Boolean).join(", ");
  const answer = await send({ ...request, headers: { ...request.headers, Prefer } });
  const org = decodeURIComponent(request.path.split(/[/?]/)[2]);
  if (answer.status === 202 && answer.data?.reasons) {
    navigate(orgURL(org, "approvals", answer.data.id));
    throw new ApiError(202, ["nothing has changed yet"]);
  }
  for (const id of answer.headers.get("X-Muster-Rollout")?.split(",") ?? []) notify(title, org, id);
  const awaitedBy = answer.headers.get("X-Muster-Awaited-By")?.split(/, */).map(decodeURIComponent);
  if (awaitedBy) notify(`This change is waiting for promotion to ${awaitedBy.join(", ")}.`);
  return answer;
}

function Notification({ note }) {
  const { text, org, id } = note;
  const { data: rollout, error } = useData(id && orgPath(org, "rollouts", id), onChanges);
  const state = shownState(rollout, useOutcome(org, id));
  const [inUse, setInUse] = useState(false);
  const url = orgURL(org, "rollouts", id);
  const close = () => void (notes.value = notes.value.filter((other) => other !== note));
  const expires = !inUse && (!id || error?.status === 404 || ["succeeded", "canceled"].includes(state));
  useProgressAnnouncement(rollout);
  const onItsScreen = id && pathname.value.endsWith(`/${id}`); // the rollout, or the run of its workflow
  useEffect(() => {
    if (onItsScreen) return close();
    const timer = expires && setTimeout(close, 8000);
    return () => clearTimeout(timer);
  }, [expires, onItsScreen]);
  const waitsFor = rollout?.state === "running" && rollout.waiting?.find((wait) => wait.offline);
  return html`
    <div
      class="notification"
      onPointerEnter=${() => setInUse(true)}
      onPointerLeave=${() => setInUse(false)}
      onfocusin=${() => setInUse(true)}
    >
      <div class="row">
        <b class="grow">${text || inWords(rollout?.description)}</b>
        <button class="btn quiet s" aria-label="Close" onClick=${close}><${Icon} name="close" /></button>
      </div>
      ${
        rollout &&
        html`
          <${ProgressBar} rollout=${rollout} />
          <div class="row small muted">
            <span>${sentence(state)}: ${number(finished(rollout))} of ${count(rollout.hosts, "host")}</span>
            ${
              rollout.counts.failed > 0 &&
              html`<span class="status error">${number(rollout.counts.failed)} failed</span>`
            }
            <a class="link end" href=${url}>View rollout</a>
          </div>
          ${waitsFor && html`<p class="small muted">Waiting for the agent on ${waitsFor.host}.</p>`}
        `
      }
    </div>
  `;
}

/** Notifications is the place of notifications and announcements in the page. */
export const Notifications = () => html`
  <aside class="notifications" aria-label="Notifications">
    <p class="visually-hidden" id="announcement" role="status">${announcement.value}</p>
    ${notes.value.map((note) => html`<${Notification} key=${note.key} note=${note} />`)}
  </aside>
`;
