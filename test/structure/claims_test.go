package structure

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestPagesNameExistingTests checks the pages that support their claims with tests. Each row of a table with a column
// for tests must name one, and each name must exist. A name that ends in dots stands for all tests with that prefix.
func TestPagesNameExistingTests(t *testing.T) {
	tests := testNames(t)
	name := regexp.MustCompile(`\bTest[A-Z]\w*(\.\.\.)?`)
	for _, page := range []string{"docs/explanation/faults.md", "docs/explanation/security.md"} {
		doc, err := os.ReadFile(filepath.Join("../..", page))
		if err != nil {
			t.Fatal(err)
		}

		needsTest := false
		lines := strings.Split(string(doc), "\n")
		for i, line := range lines {
			names := name.FindAllString(line, -1)
			switch {
			case strings.HasPrefix(line, "|---"):
				needsTest = strings.Contains(strings.ToLower(lines[i-1]), "test")
			case !strings.HasPrefix(line, "| "):
				needsTest = false
			case needsTest && len(names) == 0:
				t.Errorf("%s names no test in %q", page, line)
			}

			for _, wanted := range names {
				prefix, isPrefix := strings.CutSuffix(wanted, "...")
				matches := func(test string) bool { return test == wanted || (isPrefix && strings.HasPrefix(test, prefix)) }
				if !slices.ContainsFunc(tests, matches) {
					t.Errorf("%s names %s, which does not exist", page, wanted)
				}
			}
		}
	}
}

// In the tour, each name in backticks must be declared in one of the files that the page links to.
func TestTourNamesExistingFunctions(t *testing.T) {
	const name = "docs/develop/tour.md"
	files := sources(t, os.DirFS("../.."))
	var code strings.Builder
	for _, file := range references(name, files[name]) {
		code.WriteString(files[file])
	}

	functions := regexp.MustCompile("`(\\w+)`").FindAllStringSubmatch(withoutBlocks(files[name]), -1)
	if len(functions) < 10 {
		t.Errorf("%s names only %d functions", name, len(functions))
	}

	for _, function := range functions {
		if !regexp.MustCompile(`(?m)^func (\(.*?\) )?` + function[1] + `\(`).MatchString(code.String()) {
			t.Errorf("%s names %s, which is not in the files that it links to", name, function[1])
		}
	}
}

// testNames returns the names of all tests in the repository.
func testNames(t *testing.T) (names []string) {
	head := regexp.MustCompile(`(?m)^func (Test\w+)\(t \*testing\.T\)`)
	err := filepath.WalkDir("../..", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || !strings.HasSuffix(path, "_test.go") {
			return err
		}

		source, err := os.ReadFile(path)
		for _, match := range head.FindAllStringSubmatch(string(source), -1) {
			names = append(names, match[1])
		}

		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	return names
}
