// Keyboard shortcuts. One table defines both the handlers and the help.
import { preferences } from "./preferences.js";
import { navigate, pathname } from "./router.js";
import { organization, sections } from "./routes.js";
import { account } from "./session.js";
import { openScreenDialog } from "./parts/screen.js";

const rowSelector = "main [data-row]";
const focusedRow = () => document.activeElement?.closest(rowSelector);
let visitedList = []; // the links of the list from which the user opened an item

/** shortcuts lists {group, keys, text, run}. If run returns false, the browser handles the key. */
export const shortcuts = [
  { group: "Everywhere", keys: ["/", "Ctrl K"], text: "Search, go to or do anything", run: openPalette },
  { group: "Everywhere", keys: ["Escape"], text: "Go back one step", run: back },
  { group: "Everywhere", keys: ["?"], text: "Show all shortcuts", run: () => openScreenDialog("shortcuts") },
  ...["Overview", "Hosts", "Drift", "Rollouts", "Applications", "Settings"].map(goTo),
  { group: "In lists", keys: ["f"], text: "Filter", run: () => focus(document.querySelector(".query input")) },
  { group: "In lists", keys: ["j", "ArrowDown"], text: "Next row; Shift selects", run: (event) => move(1, event) },
  { group: "In lists", keys: ["k", "ArrowUp"], text: "Previous row; Shift selects", run: (event) => move(-1, event) },
  { group: "In lists", keys: ["x", "Space"], text: "Select the row", run: () => click("[type=checkbox]") },
  { group: "In lists", keys: ["Enter"], text: "Open the row", run: () => click("a") },
  { group: "In lists", keys: ["e"], text: "Edit the row", run: edit },
  { group: "In lists", keys: ["["], text: "Open the previous item", run: () => openNeighbor(-1) },
  { group: "In lists", keys: ["]"], text: "Open the next item", run: () => openNeighbor(1) },
];

/** openPalette opens the palette, and keeps for it what the user types while it loads. */
function openPalette() {
  const typed = { text: "" };
  const loading = new AbortController();
  const keep = (event) => {
    if (document.querySelector("dialog[open]") || event.key.length > 1) return;
    typed.text += event.key;
    event.preventDefault();
  };
  addEventListener("keydown", keep, { capture: true, signal: loading.signal });
  addEventListener("focusin", () => loading.abort(), { once: true });
  openScreenDialog("palette", { typed });
}

function goTo(label) {
  const run = () => {
    const section = sections(organization.value).find((entry) => entry.label === label);
    if (section) navigate(section.href);
  };
  return { group: "Go to", keys: [`g ${label[0].toLowerCase()}`], text: label, run };
}

const focus = (element) => (element ? element.focus() : false);

function click(selector) {
  const target = focusedRow()?.querySelector(selector);
  return target ? target.click() : false;
}

function edit() {
  const url = focusedRow()?.getAttribute("data-edit");
  return url ? navigate(url) : click("a");
}

function back() {
  const close = document.querySelector("main [data-escape]");
  if (close) close.click();
  else if (history.state?.hasPrevious) history.back();
}

function move(step, event) {
  const from = /** @type {HTMLElement} */ (focusedRow());
  if (!from && event.key.startsWith("Arrow")) return false;
  const rows = [...document.querySelectorAll(rowSelector)];
  const to = from ? rows[rows.indexOf(from) + step] : rows[0];
  if (event.shiftKey) for (const row of [from, to]) row?.querySelector("[type=checkbox]:not(:checked)")?.click();
  to?.focus({ preventScroll: true });
  to?.scrollIntoView({ block: "nearest" });
}

function openNeighbor(step) {
  const index = visitedList.findIndex((path) => `${pathname.value}/`.startsWith(`${path}/`));
  if (index >= 0 && visitedList[index + step]) navigate(visitedList[index + step], { replace: true });
}

/** keyName returns the name that the table has for a key, or "" if shortcuts must leave it alone. */
function keyName(event) {
  const target = event.composedPath()[0];
  if (event.defaultPrevented || !account.value || document.querySelector("dialog[open], :popover-open")) return "";
  if (event.metaKey || (event.ctrlKey && !event.altKey)) return `Ctrl ${event.key.toUpperCase()}`;
  if (target.isContentEditable || target.matches?.("input:not([type=checkbox]), textarea, select, canvas")) return "";
  if (event.key === " " || event.key === "Enter") return target === focusedRow() ? event.key.replace(" ", "Space") : "";
  if (event.altKey && /^[a-z]/i.test(event.key)) return "";
  if (event.key.length > 1) return event.key;
  return preferences.value.shortcuts ? event.key.toLowerCase() : "";
}

/** startKeyboard installs the shortcuts. */
export function startKeyboard() {
  let previous = "";
  const find = (name) => shortcuts.find((shortcut) => shortcut.keys.includes(name));
  addEventListener("keydown", (event) => {
    const name = keyName(event);
    const shortcut = find(`${previous} ${name}`) ?? find(name);
    previous = name;
    if (shortcut && shortcut.run(event) !== false) event.preventDefault();
  });
  document.addEventListener("click", (event) => {
    const row = /** @type {HTMLElement} */ (event.target).closest?.(rowSelector);
    if (row)
      visitedList = [...row.parentElement.children].map((other) => other.querySelector("a")?.pathname).filter(Boolean);
  });
}
