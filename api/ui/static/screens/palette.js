// Search, and the command palette.
import { html, useLayoutEffect, useState } from "../vendor/preact.js";
import { orgPath, withQuery } from "../api.js";
import { hostsURL } from "../fleet.js";
import { levelAt } from "../levels.js";
import { useData } from "../live.js";
import { setPreference } from "../preferences.js";
import { term } from "../query.js";
import { hostURL, navigate, orgURL } from "../router.js";
import { organization, sections } from "../routes.js";
import { maySomewhere, organizations, signOut } from "../session.js";
import { sentence } from "../text.js";
import { Dialog } from "../parts/dialog.js";
import { ErrorMessage } from "../parts/error.js";
import { Icon } from "../parts/icon.js";
import { openScreenDialog } from "../parts/screen.js";

/** resultURL returns the screen of an object that the search has found, if it has one. */
export function resultURL({ type, name, path }) {
  const [, , org, ...parts] = path.split("/").map(decodeURIComponent);
  const [collection, owner, below, host] = parts;
  switch (type) {
    case "host":
      return hostURL(org, owner, host);
    case "environment":
    case "hostgroup":
    case "role":
      return hostsURL(org, term(type, name));
    case "setting":
      return withQuery(levelAt(org, ...parts.slice(0, -2)).url, { key: name });
    case "file":
      return withQuery(orgURL(org, collection, owner, "files"), { file: name });
    case "notification":
      return orgURL(org, "notifications", name);
    default:
      return orgURL(org, collection, owner, below);
  }
}

/**
 * commands returns what the user can do now. The actions of the screen are its buttons, so the palette offers nothing
 * else.
 */
function commands(org) {
  const controls = document.querySelectorAll(
    ":is(.selection-bar, .head, .tab-actions, .footer-actions) .btn:not([popovertarget]), main .tabs a",
  );
  const all = [
    ...[...controls].map((control) => ({
      label: control.ariaLabel ?? control.innerText,
      kind: "This screen",
      run: () => control.click(),
    })),
    ...sections(org).map(({ label, href }) => ({ label: `Go to ${label.toLowerCase()}`, href, kind: "Screen" })),
    { label: "Go to account", href: "/account", kind: "Screen" },
    maySomewhere("deploy", org) && { label: "Add hosts", run: () => openScreenDialog("add-hosts", { org }) },
    ...organizations.value.map(
      (name) => name !== org && { label: `Switch to ${name}`, href: orgURL(name), kind: "Organization" },
    ),
    ...["light", "dark", "system"].map((theme) => ({
      label: `Use ${theme} theme`,
      run: () => setPreference("theme", theme),
    })),
    { label: "Show keyboard shortcuts", run: () => openScreenDialog("shortcuts") },
    { label: "Sign out", run: signOut },
  ];
  return all.filter((entry, i) => entry && all.findIndex((other) => other.label === entry.label) === i);
}

/** Palette finds objects, screens and actions by name. */
export default function Palette({ typed, onClose }) {
  const org = organization.value;
  const [text, setText] = useState(typed?.text ?? "");
  const [active, setActive] = useState(0);
  const [entered, setEntered] = useState(false);
  const [known] = useState(() => commands(org));
  const q = text.trim();
  const { data, error, loading } = useData(org && q && withQuery(orgPath(org, "_search"), { q }), {
    on: [],
    keep: true,
  });
  const found = (data?.items ?? []).map((item) => ({
    label: item.name,
    detail: item.detail,
    kind: sentence(item.type),
    href: resultURL(item),
  }));
  const entries = [
    ...known.filter(({ label }) => ` ${label.toLowerCase()}`.includes(` ${q.toLowerCase()}`)),
    ...found.filter((entry) => entry.href),
    ...(org && q ? [{ label: `Hosts that match ${q}`, href: hostsURL(org, q), kind: "Selector" }] : []),
  ];

  function choose({ href, run }) {
    onClose();
    if (href) navigate(href);
    else setTimeout(run); // once the focus has returned
  }
  // Enter waits for the results of what was typed.
  useLayoutEffect(() => void (entered && !loading && entries[active] && choose(entries[active])), [entered, loading]);
  useLayoutEffect(
    () => void document.getElementById(`result-${active}`)?.scrollIntoView({ block: "nearest" }),
    [active],
  );
  function keyDown(event) {
    const step = { ArrowDown: 1, ArrowUp: entries.length - 1 }[event.key];
    if (step) setActive((active + step) % entries.length);
    if (event.key === "Enter") setEntered(true);
    if (step || event.key === "Enter") event.preventDefault();
  }
  function type(event) {
    setText(event.target.value);
    setActive(0);
    setEntered(false);
  }

  const option = (entry, i) => html`
    <li role="option" id="result-${i}" aria-selected=${i === active} onClick=${() => choose(entry)}>
      <span class="truncate grow">${entry.label} <span class="muted">${entry.detail}</span></span>
      <span class="muted small">${entry.kind ?? "Action"}</span>
    </li>
  `;
  return html`
    <${Dialog} title="Search" class="palette" onClose=${onClose}>
      <div class="palette-input">
        <${Icon} name="search" />
        <input
          role="combobox"
          aria-label="Search"
          aria-expanded="true"
          aria-controls="results"
          autocomplete="off"
          spellcheck=${false}
          aria-activedescendant=${entries[active] && `result-${active}`}
          placeholder="Find a host, application or setting, or type an action"
          value=${text}
          onInput=${type}
          onKeyDown=${keyDown}
        />
      </div>
      <${ErrorMessage} error=${error} />
      <ul id="results" role="listbox" aria-label="Results">${entries.map(option)}</ul>
    <//>
  `;
}
