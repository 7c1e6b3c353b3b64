import { html } from "../vendor/preact.js";

/** SiteTag marks an object or setting that a site owns. */
export const SiteTag = ({ site }) =>
  site &&
  html`<span class="tag" title="The next apply of this site undoes edits that you make here.">Site ${site}</span>`;

/** siteColumn returns a column with the owning site, or false if no site owns any of the rows. */
export const siteColumn = (rows) =>
  rows?.some((row) => row.site) && {
    title: "Site",
    value: (row) => row.site ?? "",
    class: "muted truncate optional",
    width: 120,
  };
