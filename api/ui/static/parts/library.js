// The parts of the library that several screens share.
import { html } from "../vendor/preact.js";
import { orgURL } from "../router.js";
import { brief } from "../schema.js";
import { may } from "../session.js";
import { Tabs } from "./page.js";
import { openScreenDialog } from "./screen.js";

/** Says what a parameter has without a setting. */
export function defaultText({ generate, value }) {
  if (generate === "ssh") return "generated SSH key";
  return generate ? `generated, ${generate} characters` : brief(value);
}

/** The button in a form that adds an application to the organization. onDone gets its name. */
export function AddFromLibrary({ org, onDone }) {
  const open = () => openScreenDialog("application-add", { org, onDone });
  return (
    may("edit", org) &&
    html`<p><button type="button" class="link" onClick=${open}>Add application from the library</button></p>`
  );
}

/** The tabs above the organization's applications and the library. */
export function ApplicationTabs({ org, current }) {
  const tabs = [
    { id: "applications", label: "Applications", href: orgURL(org, "applications") },
    { id: "library", label: "Library", href: orgURL(org, "library") },
  ];
  return html`<${Tabs} tabs=${tabs} current=${current} />`;
}
