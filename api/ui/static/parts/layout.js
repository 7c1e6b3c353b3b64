import { html, useEffect, useRef } from "../vendor/preact.js";
import { orgPath } from "../api.js";
import { useFleet, useOpenRollouts, useWaitingApprovals } from "../fleet.js";
import { connection, useData } from "../live.js";
import { orgURL } from "../router.js";
import { organization, route, sections } from "../routes.js";
import { account, organizations, signOut } from "../session.js";
import { clock, count, number } from "../text.js";
import { CommandLine } from "./copy.js";
import { Dialog, openDialog } from "./dialog.js";
import { Brand, Icon } from "./icon.js";
import { Menu, Popover } from "./menu.js";
import { announce, notify } from "./notification.js";
import { page } from "./page.js";
import { openScreenDialog } from "./screen.js";

/** useStateAnnouncement announces changes in the number of hosts that need attention. */
function useStateAnnouncement({ total, states }) {
  const exceptions = ["failed", "drifted", "offline"].filter((state) => states[state]);
  const text =
    total &&
    (exceptions.map((state) => `${count(states[state], "host")} ${state}`).join(", ") || "No host needs attention");
  const said = useRef(undefined);
  useEffect(() => {
    if (text && said.current) announce("fleet", text);
    said.current = text;
  }, [text]);
}

function Sidebar({ onClose }) {
  const org = organization.value;
  const fleet = useFleet(org);
  const drift = useData(org && orgPath(org, "drift", "") + "?limit=1", { on: ["drift", "group"] }).data;
  const counts = {
    Hosts: fleet.total,
    Drift: drift?.hosts,
    Rollouts: useOpenRollouts(org).data?.count,
    Approvals: useWaitingApprovals(org).length,
  };
  const needsAttention = (label) => label === "Drift" || label === "Approvals";
  const groups = Object.groupBy(sections(org), (section) => section.group);
  useStateAnnouncement(fleet);
  const link = ({ label, href }) => html`
    <a key=${label} href=${href} aria-current=${label === route.value.section ? "page" : undefined} onClick=${onClose}>
      <${Icon} name=${label.toLowerCase()} />${label}
      ${
        counts[label] > 0 &&
        html`<span class="count ${needsAttention(label) ? "drift" : ""}">${number(counts[label])}</span>`
      }
    </a>
  `;
  return html`
    <nav class="sidebar" aria-label="Main">
      <${Brand} />${groups.Fleet?.map(link)}
      ${["Configure", "Operate", "Provision"].map(
        (name) => groups[name] && html`<h2>${name}</h2>${groups[name].map(link)}`,
      )}
      ${groups.Administer && html`<div class="foot">${groups.Administer.map(link)}</div>`}
    </nav>
  `;
}

const Drawer = ({ onClose }) =>
  html`<${Dialog} class="drawer" title="Menu" onClose=${onClose}><${Sidebar} onClose=${onClose} /><//>`;

/** Breadcrumbs opens the siblings of each part: organizations, screens, and what the screen offers. */
function Breadcrumbs() {
  const { section, params } = route.value;
  const { title, crumbs = [], siblings } = page.value;
  const menu = (label, items) => {
    if (items.length === 0) return null; // as in a suspended organization
    const marked = items.map((item) => ({ ...item, current: item.label === label }));
    return html`<${Menu} class="crumb" label=${label} items=${marked} />`;
  };
  const crumb = ({ label, href, siblings }) => {
    if (siblings) return html`<${Popover} class="crumb" label=${label}>${siblings}<//>`;
    return href ? html`<a class="crumb" href=${href}>${label}</a>` : html`<span class="crumb">${label}</span>`;
  };
  const others = organizations.value.map((name) => ({ label: name, href: orgURL(name) }));
  if (account.value.mayCreateOrganization) others.push({ label: "New organization", href: "/organizations/new" });
  const parts = [
    params.org && menu(params.org, others),
    section && menu(section, sections(organization.value)),
    ...[...crumbs, { label: title, siblings }].filter((part) => part?.label && part.label !== section).map(crumb),
  ];
  return html`
    <nav aria-label="Breadcrumbs">
      <ol class="crumbs">${parts.filter(Boolean).map((part) => html`<li>${part}</li>`)}</ol>
    </nav>
  `;
}

function Topbar() {
  const { username } = account.value;
  const { status, since } = connection.value;
  const { command } = page.value;
  const accountItems = [
    { label: "Account", href: "/account" },
    { label: "Keyboard shortcuts", run: () => openScreenDialog("shortcuts") },
    { label: "API documentation", href: "/api/docs" },
    { label: "Sign out", run: () => signOut().catch((error) => notify(`You are still signed in: ${error.message}`)) },
  ];
  return html`
    <header class="topbar">
      <button class="btn skip" onClick=${() => document.querySelector("h1")?.focus()}>Skip to content</button>
      <button class="btn open-drawer" onClick=${() => openDialog(Drawer)}>Menu</button>
      <${Breadcrumbs} />
      ${
        command &&
        html`
          <${Popover} class="btn quiet" label="Show as command">
            <p class="small muted">To get this page in a terminal, run:</p>
            <${CommandLine} text=${command} />
          <//>
        `
      }
      <button class="search" onClick=${() => openScreenDialog("palette")}>
        <${Icon} name="search" />Search<kbd aria-hidden="true">/</kbd>
      </button>
      <span class="live ${status}" role="status">
        ${{ live: "Live", connecting: "Connecting" }[status] ?? `Stale: as of ${clock(since)}`}
      </span>
      <${Menu}
        class="avatar"
        label=${html`<span data-initials=${username.slice(0, 2)}></span>`}
        name="Signed in as ${username}"
        items=${accountItems}
      />
    </header>
  `;
}

function StaleNotice() {
  const { status, since } = connection.value;
  if (status !== "stale") return null;
  return html`
    <p class="notice drift">
      The cluster is not responding. The data below is from ${clock(since)}. The page keeps trying.
    </p>
  `;
}

function CopyNotice() {
  if (!account.value.clusterIsCopy) return null;
  return html`
    <p class="notice drift">
      This cluster is a restored copy. Changes reach no machines, and hosts appear offline because no agent reports here.
    </p>
  `;
}

/** Layout puts the navigation around a screen. */
export const Layout = ({ children }) => html`
  <div class="app">
    <${Topbar} />
    <${Sidebar} />
    <main><${CopyNotice} /><${StaleNotice} />${children}</main>
  </div>
`;
