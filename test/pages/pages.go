// Package pages extracts the code blocks from the documentation, so that tests can run exactly what readers see.
package pages

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// ServerFile is the File of the blocks that configure a node.
const ServerFile = "/etc/muster/server.yaml"

// Block is a fenced code block.
type Block struct {
	Page string // path below the repository's root
	Line int    // of the opening fence
	Kind string // info string of the fence: sh, yaml, ini
	File string // path in the first line, if that is a comment like "# /etc/muster/server.yaml"
	Text string
}

// String returns the place of the block.
func (b Block) String() string { return fmt.Sprintf("%s:%d", b.Page, b.Line) }

// Path returns the file that a block shows, if its first line is a comment like "# muster.yaml". With "# in
// muster.yaml", the block shows only a part of the file.
func (b Block) Path() (path string, isPart bool) {
	m := regexp.MustCompile(`^# (in )?(\S*[./]\S*\w)\n`).FindStringSubmatch(b.Text)
	if m == nil {
		return "", false
	}

	return m[2], m[1] != ""
}

// Tested returns the pages whose commands test/guides runs: all guides, and every other page that has a comment for
// that test.
func Tested(t testing.TB, root string) []string {
	t.Helper()
	var all []string
	for _, file := range writtenFiles(t, root) {
		text, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			t.Fatal(err)
		}

		if strings.HasPrefix(file, "docs/guides/") || strings.Contains(string(text), "\n<!-- test:") {
			all = append(all, file)
		}
	}

	return all
}

// Written returns the code blocks of all handwritten pages: the README files and docs, except for generated pages. It
// fails the test if a block is not fenced or has no language. root is the path of the repository.
func Written(t testing.TB, root string) []Block {
	t.Helper()
	var all []Block
	for _, file := range writtenFiles(t, root) {
		text, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			t.Fatal(err)
		}

		blocks, err := Parse(string(text))
		if err != nil {
			t.Errorf("%s: %v", file, err)
		}

		for _, b := range blocks {
			b.Page = file
			all = append(all, b)
		}
	}

	return all
}

// writtenFiles returns the paths of the handwritten pages below root.
func writtenFiles(t testing.TB, root string) []string {
	t.Helper()
	var files []string
	for _, pattern := range []string{"*.md", "*/*.md"} {
		found, err := fs.Glob(os.DirFS(root), "docs/"+pattern)
		if err != nil {
			t.Fatal(err)
		}

		files = append(files, found...)
	}

	files = slices.DeleteFunc(files, func(file string) bool {
		text, _ := os.ReadFile(filepath.Join(root, file)) // callers report a file that they cannot read
		return strings.HasPrefix(string(text), "<!-- Generated ")
	})

	if len(files) < 10 {
		t.Fatalf("only %d pages in docs", len(files))
	}

	return append(files, "README.md", "examples/README.md")
}

// Parse returns the fenced code blocks of a Markdown page. The error lists the blocks that have no language, and the
// blocks that are indented instead of fenced.
func Parse(page string) (all []Block, err error) {
	comment := regexp.MustCompile(`^# (?:in )?(/\S+)\n`)
	var errs []error
	opening := "" // the fence of the current block, which is longer than any fence inside the block
	blank := true
	for i, line := range strings.SplitAfter(page, "\n") {
		kind := strings.TrimLeft(strings.TrimSpace(line), "`")
		fence := strings.TrimSuffix(strings.TrimSpace(line), kind)
		switch {
		case opening == "" && len(fence) >= len("```"):
			if kind == "" {
				errs = append(errs, fmt.Errorf("line %d: a code block needs a kind, like ```sh", i+1))
			}

			all = append(all, Block{Line: i + 1, Kind: kind})
			opening = fence
		case opening != "" && len(fence) >= len(opening):
			b := &all[len(all)-1]
			if m := comment.FindStringSubmatch(b.Text); m != nil {
				b.File = m[1]
			}

			opening = ""
		case opening != "":
			all[len(all)-1].Text += line
		case blank && strings.HasPrefix(line, "    ") && strings.TrimSpace(line) != "":
			errs = append(errs, fmt.Errorf("line %d: put a code block between fences, like ```sh", i+1))
		}

		blank = strings.TrimSpace(line) == ""
	}

	return all, errors.Join(errs...)
}
