// Translates the pages' links for the site, and checks them after the build.
import { existsSync, readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";

const repository = fileURLToPath(new URL("../..", import.meta.url));

export const docsDirectory = path.join(repository, "docs");
export const repositoryURL = "https://github.com/muster-hq/muster";

const sourceURL = `${repositoryURL}/blob/main/`;

/** Returns the site's version of a link on a page. Links to anything but a page in docs/ lead to the repository. */
export function siteLink(page, href) {
  const isRelative = !/^([a-z]+:|#|\/)/.test(href);
  if (!isRelative) return href;

  const target = path.posix.join("docs", path.posix.dirname(page), href);
  const isPage = /^docs\/.*\.md(#|$)/.test(target);
  return isPage ? target.slice("docs".length).replace("README.md", "index.md") : sourceURL + target;
}

/** Fails the build if a link leads to a missing page, heading or repository file. Other websites are not checked. */
export function checkLinks({ outDir, site }) {
  const pages = new Map();
  for (const name of readdirSync(outDir, { recursive: true })) {
    if (name.endsWith(".html")) pages.set(site.base + name, readFileSync(path.join(outDir, name), "utf8"));
  }

  const broken = new Set();
  for (const [page, html] of pages) {
    for (const [, href] of html.matchAll(/<a\b[^>]* href="([^"]*)"/g)) {
      if (!leadsSomewhere(pages, page, href)) broken.add(`${page}: broken link to ${href}`);
    }
  }

  if (broken.size > 0) throw new Error([...broken].join("\n"));
}

function leadsSomewhere(pages, page, href) {
  const url = new URL(href, `site://${page}`);
  if (href.startsWith(sourceURL)) {
    const [file] = href.slice(sourceURL.length).split("#");
    return existsSync(path.join(repository, decodeURI(file)));
  }

  if (url.protocol !== "site:") return true;

  const html = pages.get(url.pathname.replace(/\/$/, "/index.html"));
  const anchor = decodeURIComponent(url.hash.slice(1));
  return html !== undefined && (anchor === "" || html.includes(` id="${anchor}"`));
}
