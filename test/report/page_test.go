package report

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

//go:generate go test -vet=off -count=1 -run IsInSync . -update

var update = flag.Bool("update", false, "rewrite the tables of the benchmark page")

const (
	pagePath     = "../../docs/develop/benchmarks.md"
	publishedDir = "published"
)

func TestPageIsInSync(t *testing.T) {
	page, err := os.ReadFile(pagePath)
	if err != nil {
		t.Fatal(err)
	}

	isShown := map[string]bool{}
	table := regexp.MustCompile(`(?s)<!-- results: (\w+) -->\n.*?<!-- end of results -->`)
	want := table.ReplaceAllStringFunc(string(page), func(old string) string {
		section := table.FindStringSubmatch(old)[1]
		isShown[section] = true
		published, err := Load(publishedDir, section)
		if err != nil {
			t.Fatal(err)
		}

		if strings.HasSuffix(published.Commit, "-dirty") {
			t.Errorf("%s was measured with uncommitted changes: commit them, and run the benchmark again", section)
		}

		return "<!-- results: " + section + " -->\n\n" + published.Markdown() + "\n<!-- end of results -->"
	})

	files, err := filepath.Glob(filepath.Join(publishedDir, "*.json"))
	if err != nil || len(files) == 0 {
		t.Fatalf("found no published results: %v", err)
	}

	for _, file := range files {
		if section := strings.TrimSuffix(filepath.Base(file), ".json"); !isShown[section] {
			t.Errorf("the page has no place for the results of %s", section)
		}
	}

	if strings.Contains(table.ReplaceAllString(want, ""), "|---") {
		t.Error("the page has a handwritten table: save its figures as a Report instead")
	}

	compareOrUpdate(t, pagePath, string(page), withFigures(t, want))
}

func TestReadmeIsInSync(t *testing.T) {
	const readmePath = "../../README.md"
	page, err := os.ReadFile(readmePath)
	if err != nil {
		t.Fatal(err)
	}

	compareOrUpdate(t, readmePath, string(page), withFigures(t, string(page)))
}

func compareOrUpdate(t *testing.T, path, page, want string) {
	t.Helper()
	switch {
	case *update:
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	case want != page:
		t.Errorf("%s differs from the published results: run go generate ./test/report", path)
	}
}
