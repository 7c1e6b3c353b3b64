import { html, useLayoutEffect, useRef, useState } from "../vendor/preact.js";
import { Icon } from "./icon.js";

let popovers = 0;

/** Popover is a button that opens its children beside it. name is the accessible name of a label without words. */
export function Popover({ label, name, class: buttonClass = "btn", children }) {
  const [id] = useState(() => `popover-${++popovers}`);
  const [open, setOpen] = useState(false);
  const panel = useRef(null);
  useLayoutEffect(() => void (open && place(panel.current)), [open]);
  const toggle = (event) => setOpen(event.newState === "open");
  return html`
    <button type="button" class=${buttonClass} popovertarget=${id} aria-label=${name}>${label}</button>
    <div class="popover" popover="auto" id=${id} ref=${panel} ontoggle=${toggle} onKeyDown=${moveFocus}>
      ${open && children}
    </div>
  `;
}

function place(panel) {
  const button = panel.previousElementSibling.getBoundingClientRect();
  const { width, height } = panel.getBoundingClientRect();
  const left = button.left + width > innerWidth - 16 ? button.right - width : button.left;
  const top = button.bottom + height > innerHeight - 8 ? button.top - height - 4 : button.bottom + 4;
  Object.assign(panel.style, { left: `${Math.max(left, 8)}px`, top: `${Math.max(top, 8)}px` });
  panel.querySelector("a, button")?.focus();
}

function moveFocus(event) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step) return;
  event.preventDefault();
  const items = [...event.currentTarget.querySelectorAll("a, button")];
  items.at((items.indexOf(event.target) + step) % items.length)?.focus();
}

/**
 * MenuItems lists {label, href, run, danger, current, refused} in a Popover. refused says why an item cannot be chosen.
 */
export function MenuItems({ items }) {
  const choose = (item) => (event) => {
    if (item.refused) return;
    event.currentTarget.closest("[popover]").hidePopover();
    item.run?.();
  };
  const link = (item) =>
    html`<a href=${item.href} aria-current=${item.current || undefined} onClick=${choose(item)}>${item.label}</a>`;
  const button = (item) => html`
    <button
      type="button"
      class=${item.danger ? "danger" : ""}
      aria-disabled=${Boolean(item.refused)}
      onClick=${choose(item)}
    >
      ${item.label}${item.refused && html`<small>${item.refused}</small>`}
    </button>
  `;
  return html`<ul class="menu">${items.map((item) => html`<li>${item.href ? link(item) : button(item)}</li>`)}</ul>`;
}

/** Menu is a button with a list of actions or links. It skips false items, and is absent without any. */
export function Menu({ items, label, name = label ? undefined : "More actions", ...rest }) {
  items = items.filter(Boolean);
  if (items.length === 0) return null;
  return html`
    <${Popover} label=${label ?? html`<${Icon} name="more" />`} name=${name} ...${rest}>
      <${MenuItems} items=${items} />
    <//>
  `;
}
