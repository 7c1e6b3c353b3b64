// Starts the page. Every version of the server serves this module at /ui/boot.js, so it loads during a rolling upgrade,
// when other modules may not. It therefore imports nothing, and must work with the index.html of other versions.

const RELOADS = "muster.reloads";
let reloading = false;

/** Says that the server is being updated, and reloads the page, later with each attempt. */
async function reloadLater() {
  if (reloading) return;
  reloading = true;
  const notice = document.createElement("p");
  notice.role = "status";
  notice.textContent = "Muster is being upgraded. This page reloads automatically and keeps your drafts.";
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
  const list = await fetchOwn("files.txt");
  if (list) await Promise.all(list.split("\n").map(fetchOwn));
  setTimeout(reloadWhenServed, Math.min(250 * 2 ** reloads, 15_000));
}

/**
 * Asks for a file of this version until the load balancer picks a node that has it. Once all files are in the browser's
 * cache, the page works whichever node answers.
 */
async function fetchOwn(name) {
  for (let attempt = 0; attempt < 16; attempt++) {
    const response = await fetch(new URL(name, location.origin + document.body.dataset.main)).catch(() => null);
    if (response?.ok) return response.text().catch(() => "");
  }
  return "";
}

/** Reloads once a node answers, because the browser's error page would not try again. */
async function reloadWhenServed() {
  const response = await fetch("/", { method: "HEAD" }).catch(() => null);
  if (response?.ok) location.reload();
  else setTimeout(reloadWhenServed, 2000);
}

/**
 * Reports whether a style sheet has loaded.
 * @param {HTMLLinkElement} link
 */
function loaded(link) {
  try {
    return link.sheet.cssRules.length > 0;
  } catch {
    return false;
  }
}

addEventListener("muster:outdated", reloadLater);
try {
  await import(document.body.dataset.main);
  if (![...document.querySelectorAll("link[rel=stylesheet]")].every(loaded)) reloadLater();
  setTimeout(() => reloading || sessionStorage.removeItem(RELOADS), 10_000);
} catch (error) {
  console.error(error);
  reloadLater();
}

export {};
