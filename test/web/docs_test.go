//go:build lab

package web

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// makeDocs runs make docs in a repository. It builds the site for a subdirectory, as GitHub Pages serves it.
func makeDocs(t *testing.T, dir string) (output string, err error) {
	t.Helper()
	if _, err := exec.LookPath("npm"); err != nil {
		t.Skip("npm is missing: install Node.js")
	}

	printed, err := exec.CommandContext(t.Context(), "make", "-C", dir, "docs", "DOCS_BASE=/muster/").CombinedOutput()
	return string(printed), err
}

func TestDocumentationSiteFailsToBuildWithBrokenLinks(t *testing.T) {
	dir := t.TempDir()
	copyTools := exec.CommandContext(t.Context(), "cp", "-a", "--parents", "Makefile", "docs/.vitepress",
		"docs/.npmrc", "docs/package.json", "docs/package-lock.json", "api/ui/static/icon.svg", dir)
	copyTools.Dir = repository
	must(t, copyTools.Run())

	const index = "# Index\n\n## 1. The `--x` flag\n\n" +
		"[page](README.md) [heading](#1-the---x-flag) [file](../Makefile) [website](https://example.org)\n\n" +
		"[page](no-page.md) [heading](README.md#no-heading) [file](../no-file.go)\n"
	must(t, os.WriteFile(filepath.Join(dir, "docs", "README.md"), []byte(index), 0o644))

	output, err := makeDocs(t, dir)
	if err == nil {
		t.Fatalf("the build succeeded:\n%s", output)
	}

	// The error may be printed more than once.
	var reported []string
	for line := range strings.Lines(output) {
		if _, target, ok := strings.Cut(strings.TrimSpace(line), "broken link to "); ok {
			reported = append(reported, filepath.Base(target))
		}
	}

	slices.Sort(reported)
	want := []string{"#no-heading", "no-file.go", "no-page.html"}
	if !slices.Equal(slices.Compact(reported), want) {
		t.Errorf("the build should report exactly %q:\n%s", want, output)
	}
}

func TestDocumentationSiteInBrowser(t *testing.T) {
	if _, err := findChromium(); err != nil {
		t.Skip(err)
	}

	if output, err := makeDocs(t, repository); err != nil {
		t.Fatalf("make docs: %v\n%s", err, output)
	}

	site := httptest.NewServer(http.StripPrefix("/muster", http.FileServer(http.Dir(repository+"/docs/.vitepress/dist"))))
	t.Cleanup(site.Close)
	p := (&Server{URL: site.URL, t: t, lab: lab}).Browser()

	for query, page := range map[string]string{
		"rollback":      "guides/rollouts",
		"secret":        "guides/deploy-application",
		"permission":    "guides/people",
		"desired state": "explanation/desired-state",
		"offboard":      "guides/people",
	} {
		results := searchDocs(p, query)
		t.Logf("%q finds %q", query, results)
		if !slices.Contains(results, "/muster/"+page+".html") {
			t.Errorf("%s is not among the first three results for %q", page, query)
		}
	}

	diagrams := pagesWithDiagrams(t)
	if len(diagrams) < 5 {
		t.Errorf("only these pages have a diagram: %q", diagrams)
	}

	for _, page := range diagrams {
		p.Go("/muster/" + strings.TrimSuffix(page, ".md") + ".html")
		p.Wait(`[...document.querySelectorAll(".diagram")].map((d) => d.querySelector("svg .node")).every(Boolean)`)
		p.Wait(`document.querySelector(".diagram")`)
	}
}

// searchDocs types a query into the site's search box, and returns the paths of the first three results.
func searchDocs(p *Page, query string) []string {
	p.t.Helper()
	p.Go("/muster/")
	p.Eval("sessionStorage.clear()") // it has the previous query

	// The button does nothing until the page's scripts have loaded.
	p.Wait(`document.querySelector("#localsearch-input") || document.querySelector("#local-search button").click()`)
	p.Fill("css:#localsearch-input", query)
	p.Wait(`document.querySelector("a.result")`)
	return strings.Fields(p.Eval(`[...document.querySelectorAll("a.result")].slice(0, 3).map((a) => a.pathname).join(" ")`))
}

func pagesWithDiagrams(t *testing.T) (pages []string) {
	t.Helper()
	docs := os.DirFS(filepath.Join(repository, "docs"))
	names, err := fs.Glob(docs, "*/*.md")
	must(t, err)
	for _, name := range names {
		text, err := fs.ReadFile(docs, name)
		must(t, err)
		if strings.Contains(string(text), "```mermaid") {
			pages = append(pages, name)
		}
	}

	return pages
}
