// Builds the documentation site from docs/. The pages are written for GitHub, and this configuration adapts them.
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { slug } from "github-slugger";
import { defineConfig } from "vitepress";
import { checkLinks, repositoryURL, siteLink } from "./links.js";
import { sidebar } from "./sidebar.js";

const localPath = (name) => fileURLToPath(new URL(name, import.meta.url));
const icon = `data:image/svg+xml;base64,${readFileSync(localPath("../../api/ui/static/icon.svg"), "base64")}`;

export default defineConfig({
  title: "Muster",
  description: "Configuration management for Linux servers",
  base: process.env.DOCS_BASE ?? "/",
  rewrites: (page) => page.replace(/README\.md$/, "index.md"),
  head: [["link", { rel: "icon", href: icon }]],
  metaChunk: true,

  // checkLinks replaces the built-in check, which ignores anchors and links into the repository.
  ignoreDeadLinks: true,
  buildEnd: checkLinks,

  markdown: {
    anchor: { slugify: (heading) => slug(heading) },
    attrs: { disable: true }, // GitHub shows braces as they are
    languageAlias: { haproxy: "ini" },
    config(markdown) {
      markdown.use(rewriteLinks).use(adaptInlineCode).use(drawDiagrams);
    },
  },

  vite: {
    build: { chunkSizeWarningLimit: 3000 },
  },

  themeConfig: {
    logo: { src: icon, alt: "" },
    sidebar: sidebar(),
    outline: [2, 3],
    socialLinks: [{ icon: "github", link: repositoryURL }],
    editLink: { pattern: `${repositoryURL}/edit/main/docs/:path` },
    search: {
      provider: "local",
      options: {
        detailedView: true,
        // VitePress sends the source of these functions to the browser, so they can't use anything else in this file.
        miniSearch: {
          options: { processTerm: searchTerm },
          searchOptions: { combineWith: "AND", boostDocument: searchWeight },
        },
      },
    },
  },
});

/** Removes a plural's "s", so that a search for "permission" ranks "permissions" just as high. */
function searchTerm(word) {
  return word.toLowerCase().replace(/(\w{3})s$/, "$1");
}

/**
 * Returns how much a section counts in search results. Without weights, the long generated reference and the headings
 * that quote error messages would crowd out the guides' steps.
 */
function searchWeight(url, term, section) {
  if (section.titles.includes("Troubleshooting")) return 1;
  if (/\/(guides|explanation)\//.test(url)) return 3;
  if (/\/(develop\/|reference\/(cli\/|library\/|api))/.test(url)) return 0.3;
  return 1;
}

function rewriteLinks(markdown) {
  const render = markdown.renderer.rules.link_open;
  markdown.renderer.rules.link_open = (tokens, index, options, page, renderer) => {
    const link = tokens[index];
    link.attrSet("href", siteLink(page.relativePath, link.attrGet("href")));
    return render(tokens, index, options, page, renderer);
  };
}

/** Keeps Vue from evaluating {{ }} in inline code, and marks code that is too long to stay on one line. */
function adaptInlineCode(markdown) {
  const render = markdown.renderer.rules.code_inline;
  markdown.renderer.rules.code_inline = (tokens, index, ...rest) => {
    const code = tokens[index];
    code.attrSet("v-pre", "");
    if (/\S{30}/.test(code.content)) code.attrSet("class", "long");
    return render(tokens, index, ...rest);
  };
}

/** Replaces Mermaid code blocks with the theme's Diagram component. */
function drawDiagrams(markdown) {
  const render = markdown.renderer.rules.fence;
  markdown.renderer.rules.fence = (tokens, index, ...rest) => {
    const { info, content } = tokens[index];
    return info === "mermaid" ? `<Diagram source="${encodeURIComponent(content)}" />` : render(tokens, index, ...rest);
  };
}
