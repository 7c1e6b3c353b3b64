// Connects the live store of this tab to the API and to the event stream that all tabs share.
import { computed, effect, signal, useLayoutEffect, useRef, useState } from "./vendor/preact.js";
import { orgPath, send, signInNeeded, writes } from "./api.js";
import { account, loadAccount, may } from "./session.js";
import { Store } from "./store.js";
import { positionOf, serve } from "./stream.js";

const connectingMs = 2000;
const staleMs = 8000;

const lostSince = signal(0); // when the stream ended
const lostFor = signal(0);
const slowReads = signal(0);
const staleSince = signal(0); // the time of the data, while the node has no leader

/** connection is {status: "live" | "connecting" | "stale", since}. */
export const connection = computed(() => {
  if (staleSince.value || lostFor.value >= staleMs)
    return { status: "stale", since: staleSince.value || lostSince.value };
  return { status: lostFor.value || slowReads.value ? "connecting" : "live" };
});

/** read reads the current state, or what the node has if it finds no leader. */
async function read(path, { as, reveal, etag, signal }) {
  const request = { path, as, reveal, signal, headers: etag ? { "If-None-Match": etag } : {} };
  let answer = staleSince.peek() ? undefined : await readCurrent(request);
  if (!answer) {
    answer = await send({ ...request, query: { consistency: "stale" } });
    const age = Number(answer.headers.get("X-Muster-Age-Ms"));
    staleSince.value = age < staleMs / 2 ? 0 : staleSince.peek() || Date.now() - (age || staleMs);
  }
  return { ...answer, position: positionOf(answer.headers), stale: staleSince.peek() > 0 };
}

/** readCurrent returns undefined if a linearizable read takes too long. */
async function readCurrent(request) {
  const timeout = new AbortController();
  const abort = () => timeout.abort();
  let slow = 0;
  const timers = [setTimeout(abort, staleMs), setTimeout(() => (slowReads.value += ++slow), connectingMs)];
  request.signal.addEventListener("abort", abort);
  try {
    return await send({ ...request, signal: timeout.signal });
  } catch (error) {
    if (request.signal.aborted || !timeout.signal.aborted) throw error;
  } finally {
    request.signal.removeEventListener("abort", abort);
    timers.forEach(clearTimeout);
    slowReads.value -= slow;
  }
}

const store = new Store(read);

/**
 * useData returns the answer of a path, and keeps it current.
 * @param {string | null | false} path nothing is read without one
 * @param {import("./store.js").Options & {keep?: boolean}} [options] on: the types of events that outdate it, by
 *   default all; the user's own writes outdate it too, unless the list is empty;
 *   every: milliseconds between reads of data without events; keep: return the data of the previous path until the
 *   answer comes
 * @returns {import("./store.js").State & {reload: () => void}}
 */
export function useData(path, options = {}) {
  const [known, setKnown] = useState({ path: undefined, state: {} });
  const watch = useRef(undefined);
  useLayoutEffect(() => {
    if (!path) return;
    watch.current = store.watch(path, options, (state) => setKnown({ path, state }));
    return watch.current.stop;
  }, [path]);
  const reload = () => watch.current?.reload();
  if (known.path === path) return { ...known.state, reload };
  return { data: path && options.keep ? known.state.data : undefined, loading: Boolean(path), reload };
}

function openPort() {
  if (!globalThis.SharedWorker) {
    const { port1, port2 } = new MessageChannel();
    serve(port2);
    return port1;
  }
  const url = new URL("stream.js", import.meta.url).href;
  const policy = globalThis.trustedTypes?.createPolicy("muster", { createScriptURL: () => url });
  const worker = new SharedWorker(policy?.createScriptURL("") ?? url, { type: "module" });
  worker.onerror = () => dispatchEvent(new Event("muster:outdated")); // its file has not loaded
  return worker.port;
}

function receive({ data }) {
  lostSince.value = data.status === "live" ? 0 : lostSince.value || Date.now();
  if (data.status === "live") store.outdate(data);
  const rightsChanged = data.types?.some((type) => ["group", "organization", "environment"].includes(type));
  // the connection status shows a failure
  if (rightsChanged || data.status === "refused") loadAccount().catch(() => {});
}

/** startLive follows the organization that the signal names, while the tab is visible. */
export function startLive(organization) {
  const port = openPort();
  const visible = signal(!document.hidden);
  port.onmessage = receive;
  document.addEventListener("visibilitychange", () => (visible.value = !document.hidden));
  visible.subscribe((is) => store.pause(!is));
  writes.subscribe(() => store.outdate());
  const followed = computed(() => visible.value && account.value && !signInNeeded.value && organization.value);
  followed.subscribe((org) => {
    lostSince.value = 0;
    port.postMessage(org ? { path: orgPath(org), mayReadEvents: may("events", org) } : {});
  });
  effect(() => {
    lostFor.value = 0;
    if (!lostSince.value) return;
    const timers = [connectingMs, staleMs].map((ms) => setTimeout(() => (lostFor.value = ms), ms));
    return () => timers.forEach(clearTimeout);
  });
}
