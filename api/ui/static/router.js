// The URL is the state of a screen.
import { computed, signal } from "./vendor/preact.js";
import { apiPath, withQuery } from "./api.js";

const here = () => location.pathname + location.search;
const url = signal(here());
const query = computed(() => new URL(location.origin + url.value).searchParams);

/** pathname is the path of the current URL. */
export const pathname = computed(() => url.value.split("?")[0]);

/** orgURL returns the URL of a screen of an organization. */
export const orgURL = (org, ...parts) => apiPath("o", org, ...parts.filter(Boolean));

/** hostURL returns the URL of a host, or of one of its tabs. */
export const hostURL = (org, env, host, tab = "") => orgURL(org, "hosts", env, host, tab);

/** param returns a parameter of the URL, or "". A component that calls it follows changes. */
export const param = (name) => query.value.get(name) ?? "";

/** urlWith returns the current URL with other parameters. */
export const urlWith = (values) => withQuery(url.value, values);

/** setParams changes parameters of the URL without a new entry in the history. */
export const setParams = (values) => navigate(urlWith(values), { replace: true });

/** hasTerminal reports whether the server gives a page the policy that a terminal needs. ui.go has the same rule. */
const hasTerminal = (path) => /^\/o\/[^/]+\/(terminal|sessions)\/[^/?]/.test(path);

/**
 * navigate shows another URL. A policy lasts as long as its document, so the way to and from a terminal loads a new
 * one.
 */
export function navigate(to, { replace = false } = {}) {
  if (to.split("?")[0] !== location.pathname && [to, here()].some(hasTerminal)) return location.assign(to);
  if (replace || to === here()) history.replaceState(history.state, "", to);
  else history.pushState({ hasPrevious: true }, "", to);
  url.value = here();
}

/** remember stores values with the current entry of the history, for Back and reload. */
export const remember = (values) => history.replaceState({ ...history.state, ...values }, "");

/**
 * match returns the decoded parameters of a path, or null. In the pattern, ":name" is a parameter and ":name?" an
 * optional one.
 */
export function match(pattern, path) {
  const wanted = pattern.split("/").filter(Boolean);
  const parts = path.split("/").filter(Boolean);
  if (parts.length > wanted.length) return null;
  const params = {};
  for (const [i, word] of wanted.entries()) {
    if (i >= parts.length) return word.endsWith("?") ? params : null;
    try {
      if (word.startsWith(":")) params[word.replace(/[:?]/g, "")] = decodeURIComponent(parts[i]);
      else if (word !== parts[i]) return null;
    } catch {
      return null; // not percent-encoded UTF-8
    }
  }
  return params;
}

/** startRouter handles Back, and clicks on links to screens. */
export function startRouter() {
  history.scrollRestoration = "manual"; // the rows come later than the browser would scroll
  addEventListener("popstate", () => (url.value = here()));
  addEventListener("click", (event) => {
    const link = /** @type {Element} */ (event.target).closest?.("a");
    if (!link || event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    if (link.origin !== location.origin || link.target || link.hash || link.hasAttribute("download")) return;
    if (link.pathname.startsWith("/api/")) return;
    event.preventDefault();
    navigate(link.pathname + link.search, { replace: "replace" in link.dataset });
  });
}
