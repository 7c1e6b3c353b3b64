import { html, signal, useLayoutEffect, useRef } from "../vendor/preact.js";
import { CommandLine } from "./copy.js";

/** page describes the current screen to the top bar: {title, crumbs, siblings, command}. */
export const page = signal({});

/**
 * usePage names the screen and its equivalent command. It returns the ref for the heading, which gets the focus.
 * A crumb is {label, href, siblings}; siblings is an element that shows the MenuItems of its menu.
 */
export function usePage({ title = "", crumbs = undefined, siblings = undefined, command = "" }) {
  const heading = useRef(null);
  useLayoutEffect(() => {
    page.value = { title, crumbs, siblings, command };
    document.title = `${title} · Muster`;
  }, [title, command, crumbs?.map((crumb) => crumb.label).join()]);
  useLayoutEffect(() => heading.current?.focus({ preventScroll: true }), []);
  return heading;
}

/** Page is the header of a screen. Its children are the actions. */
export function Page({ note, children, ...description }) {
  const heading = usePage(description);
  return html`
    <div class="head">
      <h1 tabindex="-1" ref=${heading}>${description.title}</h1>
      ${typeof note === "string" ? html`<span class="muted">${note}</span>` : note}
      <div class="actions">${children}</div>
    </div>
  `;
}

/** CardHeader is the heading of a card, or of a section within one. */
export const CardHeader = ({ title, note, actions }) => html`
  <header>
    <h2>${title}</h2>
    ${note && html`<span class="muted">${note}</span>`} ${actions && html`<div class="r">${actions}</div>`}
  </header>
`;

/** Card is a section with a border. */
export const Card = ({ class: kind = "", children, ...header }) => html`
  <section class="card ${kind}">${header.title && html`<${CardHeader} ...${header} />`}${children}</section>
`;

/** Tabs links to the parts of a screen. It skips false tabs. */
export function Tabs({ tabs, current, label = "Tabs" }) {
  const link = (tab) => html`
    <a key=${tab.id} href=${tab.href} aria-current=${tab.id === current ? "page" : undefined}>
      ${tab.label}
      ${tab.badge}
    </a>
  `;
  return html`<nav class="tabs" aria-label=${label}>${tabs.filter(Boolean).map(link)}</nav>`;
}

/** Facts shows pairs of name and value in a line. It skips those without a value. */
export function Facts({ items }) {
  const known = items.filter((item) => item && (item[1] || item[1] === 0));
  return html`
    <dl class="facts">
      ${known.map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}
    </dl>
  `;
}

/** EmptyState explains a place where nothing exists yet. Its children are the first step. */
export const EmptyState = ({ title, text, command, children }) => html`
  <div class="empty">
    ${title && html`<h2>${title}</h2>`} ${text && html`<p class="muted">${text}</p>`}
    ${children && html`<div class="row">${children}</div>`} ${command && html`<${CommandLine} text=${command} />`}
  </div>
`;
