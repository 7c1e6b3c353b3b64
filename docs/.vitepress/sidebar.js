// Derives the navigation from docs/README.md, so that GitHub and the site show the same table of contents.
import { readFileSync } from "node:fs";
import path from "node:path";
import { docsDirectory, siteLink } from "./links.js";

const longSections = ["Integrations", "Reference", "Contributing"];

/** Returns a group for each section of the index, with an entry for each of the section's links. */
export function sidebar() {
  const index = readFileSync(path.join(docsDirectory, "README.md"), "utf8");
  const [, ...sections] = index.split(/^## /m);
  return sections.map((section) => {
    const [title] = section.split("\n");
    const links = [...section.matchAll(/^\* \[(.+?)\]\((.+?)\)/gm)];
    const items = links.map(([, text, href]) => ({ text, link: siteLink("README.md", href).replace(/index\.md$/, "") }));
    return { text: title, collapsed: longSections.includes(title), items };
  });
}
