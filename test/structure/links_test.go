package structure

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// sources returns the content of the text files that may refer to documentation, by path.
func sources(t *testing.T, root fs.FS) map[string]string {
	t.Helper()
	skipped := []string{".git", ".cache", "bin", "dist", "node_modules", ".temp", "vendor", "testdata"}
	extensions := []string{"", ".md", ".go", ".js", ".html", ".sh", ".yaml", ".yml", ".service"}
	files := map[string]string{}
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains(skipped, entry.Name()):
			return fs.SkipDir
		case !entry.Type().IsRegular() || !slices.Contains(extensions, path.Ext(name)):
			return nil
		}

		content, err := fs.ReadFile(root, name)
		if !slices.Contains(content, 0) {
			files[name] = string(content)
		}

		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	return files
}

// withoutBlocks removes the fenced code blocks of a page.
func withoutBlocks(page string) string {
	return regexp.MustCompile("(?ms)^ *```.*?^ *```$").ReplaceAllString(page, "")
}

// anchors returns the anchors that GitHub derives from the headings of a page.
func anchors(page string) (all []string) {
	punctuation := regexp.MustCompile(`[^\pL\pN _-]`)
	seen := map[string]int{}
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)$`).FindAllStringSubmatch(withoutBlocks(page), -1) {
		anchor := strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		seen[anchor]++
		if seen[anchor] > 1 {
			anchor = fmt.Sprintf("%s-%d", anchor, seen[anchor]-1)
		}

		all = append(all, anchor)
	}

	return all
}

// references returns what a file refers to, as paths below the root with optional anchors: the relative links of a
// Markdown page, and in any file the pages that it names by their path.
func references(name, content string) (all []string) {
	for line := range strings.Lines(content) {
		if strings.Contains(line, "docs/") {
			all = append(all, regexp.MustCompile(`\bdocs/[\w/-]+\.md(#[\w-]+)?`).FindAllString(line, -1)...)
		}
	}

	if path.Ext(name) != ".md" {
		return all
	}

	prose := regexp.MustCompile("`[^`\n]*`").ReplaceAllString(withoutBlocks(content), "")
	for _, m := range regexp.MustCompile(`\]\(([^):\s]+)\)`).FindAllStringSubmatch(prose, -1) {
		if strings.HasPrefix(m[1], "#") {
			all = append(all, name+m[1])
		} else {
			all = append(all, path.Join(path.Dir(name), m[1]))
		}
	}

	return all
}

// brokenLinks returns the references to files or headings that do not exist.
func brokenLinks(t *testing.T, root fs.FS) (broken []string) {
	t.Helper()
	files := sources(t, root)
	for name, content := range files {
		for _, reference := range references(name, content) {
			target, anchor, _ := strings.Cut(reference, "#")
			if _, err := fs.Stat(root, target); err != nil ||
				(anchor != "" && !slices.Contains(anchors(files[target]), anchor)) {
				broken = append(broken, name+" -> "+reference)
			}
		}
	}

	slices.Sort(broken)
	return slices.Compact(broken)
}

func TestLinksLeadToFilesAndHeadings(t *testing.T) {
	for _, link := range brokenLinks(t, os.DirFS("../..")) {
		t.Errorf("broken link: %s", link)
	}
}

func TestLinkCheckFindsMissingFilesAndHeadings(t *testing.T) {
	const missing = "docs/" + "missing.md" // in two parts, since this file is checked too
	got := brokenLinks(t, fstest.MapFS{
		"a/one.md": {Data: []byte("# One\n[ok](../two.md#the-x-flag) [ok](#one) [ok](https://example.org) `[code](no.md)`\n" +
			"[file](two.md) [heading](../two.md#comment)\n")},
		"two.md":  {Data: []byte("## The `x` flag?\n```sh\n# comment\n```\n")},
		"main.go": {Data: []byte("// See " + missing + ".\n")},
	})

	want := []string{"a/one.md -> a/two.md", "a/one.md -> two.md#comment", "main.go -> " + missing}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestIndexLeadsToEveryPage(t *testing.T) {
	files := sources(t, os.DirFS("../.."))

	// Only indexes are followed: a link from another page does not make a page easy to find.
	listed := []string{"docs/README.md"}
	for i := 0; i < len(listed); i++ {
		if path.Base(listed[i]) != "README.md" {
			continue
		}

		for _, reference := range references(listed[i], files[listed[i]]) {
			if page, _, _ := strings.Cut(reference, "#"); !slices.Contains(listed, page) {
				listed = append(listed, page)
			}
		}
	}

	for name := range files {
		if strings.HasPrefix(name, "docs/") && path.Ext(name) == ".md" && !slices.Contains(listed, name) {
			t.Errorf("docs/README.md does not lead to %s", name)
		}
	}
}
