// Starts the page. Every version of the server serves this module at /ui/boot.js, so it loads during a rolling upgrade,
// when other modules may not. It therefore imports nothing, and must work with the index.html of other versions.

const RELOADS = "muster.reloads";
let reloading = false;

/** Says that the server is being updated, and reloads the page, later with each attempt. */
function reloadLater() {
  if (reloading) return;
  reloading = true;
  const notice = document.createElement("p");
  notice.role = "status";
  notice.textContent = "Being updated. This page reloads by itself and keeps your drafts.";
  // The style sheet may be missing, too.
  Object.assign(notice.style, {
    position: "fixed",
    inset: "0 0 auto",
    zIndex: 1000,
    margin: 0,
    padding: "14px",
    font: "500 13px/20px Inter, system-ui, sans-serif",
    textAlign: "center",
    color: "#fff",
    background: "#3b4fc4",
  });
  document.body.append(notice);
  const reloads = Number(sessionStorage.getItem(RELOADS));
  sessionStorage.setItem(RELOADS, String(reloads + 1));
  setTimeout(reloadWhenServed, Math.min(200 * 1.25 ** reloads, 5000));
}

/** Reloads once a node answers, because the browser's error page would not try again. */
async function reloadWhenServed() {
  const response = await fetch("/", { method: "HEAD" }).catch(() => null);
  if (response?.ok) location.reload();
  else setTimeout(reloadWhenServed, 2000);
}

/** Returns the sign-in code in the address, if any. */
function signInCode() {
  return new URLSearchParams(location.hash.slice(1)).get("code");
}

/** Exchanges the sign-in code for the session cookie, and removes it from the address. */
async function signIn() {
  const code = signInCode();
  if (!code) return;
  history.replaceState(null, "", location.href.split("#")[0]);
  try {
    const response = await fetch("/api/login/code", {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify({ code }),
    });
    if (!response.ok) document.body.dataset.signInError = (await response.json()).error[0];
  } catch {
    document.body.dataset.signInError = "The server did not answer.";
  }
}

/** Reports whether a style sheet has loaded. @param {HTMLLinkElement} link */
function loaded(link) {
  try {
    return link.sheet.cssRules.length > 0;
  } catch {
    return false;
  }
}

addEventListener("muster:outdated", reloadLater);
addEventListener("hashchange", () => signInCode() && location.reload());
await signIn();
try {
  await import(document.body.dataset.main);
  if (![...document.querySelectorAll("link[rel=stylesheet]")].every(loaded)) reloadLater();
  setTimeout(() => reloading || sessionStorage.removeItem(RELOADS), 10_000);
} catch (error) {
  console.error(error);
  reloadLater();
}

export {};
