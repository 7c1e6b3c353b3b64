// Who is signed in, and what they may do. The session itself is a cookie that scripts cannot read.
import { computed, signal } from "./vendor/preact.js";
import { confirmation, send, signInNeeded } from "./api.js";

const warningMs = 10 * 60_000;

/** account is the answer of GET /account; null if nobody is signed in, undefined until that is known. */
export const account = signal(undefined);

/** loginMethods is the answer of GET /login. */
export const loginMethods = signal({});

/** expiresSoon is true in the last ten minutes of the session. */
export const expiresSoon = signal(false);

/** signInLink is the account that the opened link leads to, with the link's code, or the error of that link. */
export const signInLink = signal(/** @type {{username?: string, code?: string, error?: string}} */ ({}));

/** organizations are the names of the user's organizations. */
export const organizations = computed(() => [...new Set(account.value?.rights.map((right) => right.organization))]);

const tabs = new BroadcastChannel("session");
let warning;

/**
 * may reports whether the user may do something at an organization, environment or host. The innermost level decides.
 * @param {"view" | "edit" | "operate" | "deploy" | "shell" | "secrets" | "admin" | "events"} action
 */
export function may(action, org, env = "", host = "") {
  const at = (e, h) => rightsIn(org).find((right) => (right.environment ?? "") === e && (right.host ?? "") === h);
  return (at(env, host) ?? at(env, "") ?? at("", ""))?.may.includes(action) ?? false;
}

/** maySomewhere reports whether the user may do something in any part of an organization. */
export const maySomewhere = (action, org) => rightsIn(org).some((right) => right.may.includes(action));

const rightsIn = (org) => account.value?.rights.filter((right) => right.organization === org) ?? [];

/**
 * readEvenStale reads what the node has if it finds no leader, so that the page also opens while the cluster is in
 * trouble.
 */
async function readEvenStale(request) {
  try {
    return await send({ ...request, signal: AbortSignal.timeout(4000) });
  } catch {
    return send({ ...request, query: { consistency: "stale" } });
  }
}

/** leave loads the start page for another user, in whose name no waiting request may be repeated. */
function leave() {
  confirmation.peek()?.settle(false);
  location.assign("/"); // nothing of the previous user stays on the page
}

/** loadAccount reads the account and its permissions again. */
export async function loadAccount() {
  const { data, headers } = await readEvenStale({ path: "/account" });
  const before = account.peek();
  if (before && before.uuid !== data.uuid) return leave();
  signInNeeded.value = false;
  account.value = data;
  if (before?.sessionExpires === data.sessionExpires) return;
  const left = Date.parse(data.sessionExpires) - Date.parse(headers.get("Date")) - warningMs;
  expiresSoon.value = false;
  clearTimeout(warning);
  if (left < 2 ** 31) warning = setTimeout(() => (expiresSoon.value = true), left);
}

const codeInAddress = () => new URLSearchParams(location.hash.slice(1)).get("code");

/** takeSignInLink removes a sign-in code from the address, and finds out whose it is. It signs nobody in. */
export async function takeSignInLink() {
  addEventListener("hashchange", () => codeInAddress() && location.reload());
  const code = codeInAddress();
  if (!code) return;
  history.replaceState(null, "", location.href.split("#")[0]);
  signInLink.value = await send({
    method: "POST",
    path: "/login/code",
    body: { code, preview: true },
    anonymous: true,
  }).then(
    ({ data }) => ({ username: data.username, code }),
    (refusal) => ({ error: refusal.message }),
  );
}

/** followSignInLink signs in with the link's code, once the user has agreed to its account. */
export async function followSignInLink() {
  try {
    await send({ method: "POST", path: "/login/code", body: { code: signInLink.value.code }, anonymous: true });
    await loadAccount();
    tabs.postMessage("in");
    signInLink.value = {};
  } catch (refusal) {
    signInLink.value = { error: refusal.message };
  }
}

/** startSession finds out who is signed in. */
export async function startSession() {
  tabs.onmessage = ({ data }) => (data === "out" ? location.assign("/") : resume());
  const { data } = await readEvenStale({ path: "/login", anonymous: true });
  loginMethods.value = data;
  if (!data.session) return void (account.value = null);
  await loadAccount();
  tabs.postMessage("in"); // other tabs may wait for a sign-in at the identity provider
}

/** signIn begins a session in all tabs. Requests that waited for one go on. */
export async function signIn(username, password, code) {
  const credentials = String.fromCharCode(...new TextEncoder().encode(`${username}:${password}`));
  const headers = { Authorization: `Basic ${btoa(credentials)}` };
  if (code) headers["X-ComodIT-TotpToken"] = code;
  await send({ method: "POST", path: "/account/sessions/", body: { cookie: true }, headers, anonymous: true });
  await signedIn();
}

/** signedIn lets all tabs go on after the user has authenticated. */
export async function signedIn() {
  await resume();
  tabs.postMessage("in");
}

const resume = () => loadAccount().then(() => confirmation.peek()?.settle(true));

/** storageKey returns the name of one of the user's drafts in localStorage. */
export const storageKey = (key) => `muster.draft:${account.peek()?.uuid}:${key}`;

/** signOut ends the session on the server and in all tabs. It leaves no draft for the next person at this browser. */
export async function signOut() {
  try {
    await send({ method: "DELETE", path: "/account/sessions/current", anonymous: true });
  } catch (error) {
    if (error.status !== 401) throw error;
  }
  tabs.postMessage("out");
  location.assign("/");
  for (const name of Object.keys(localStorage)) {
    if (name.startsWith(storageKey(""))) localStorage.removeItem(name);
  }
}
