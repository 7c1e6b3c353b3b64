// The header that rollouts share with revisions and promotion.
import { html } from "../vendor/preact.js";
import { orgURL } from "../router.js";
import { sentence } from "../text.js";
import { Page, Tabs } from "./page.js";
import { useTracks } from "./revisions.js";

/** RolloutsPage is the header of a tab. */
export function RolloutsPage({ org, tab, ...page }) {
  const hasTracks = useTracks(org).data?.items.length > 0 || tab === "promotion";
  const ids = ["rollouts", "revisions", ...(hasTracks ? ["promotion"] : [])];
  const tabs = ids.map((id) => ({ id, label: sentence(id), href: orgURL(org, id) }));
  return html`<${Page} title=${sentence(tab)} ...${page} /><${Tabs} tabs=${tabs} current=${tab} />`;
}
