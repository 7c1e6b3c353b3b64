package drivers_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// seenSection returns the documentation of what was seen to work, and the cells of its tables' rows.
func seenSection(t *testing.T) (text string, rows [][]string) {
	page, err := os.ReadFile("DESIGN.md")
	_, text, found := strings.Cut(string(page), "\n## What was seen to work\n")
	if !found {
		t.Fatalf("the section is missing (%v)", err)
	}

	for line := range strings.Lines(text) {
		if cells := strings.Split(line, "|"); len(cells) == 6 && cells[1] != "---" && cells[3] != " tests " {
			rows = append(rows, cells[1:5])
		}
	}

	return text, rows
}

// inSources calls visit with each Go file below a directory.
func inSources(t *testing.T, dir string, visit func(path, text string)) {
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") {
			return err
		}

		text, err := os.ReadFile(path)
		visit(path, string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestWhatWasSeenNamesTestsThatExist(t *testing.T) {
	t.Parallel()
	text, rows := seenSection(t)
	name := regexp.MustCompile(`Test[A-Z]\w+`)
	for _, row := range rows {
		if !name.MatchString(row[2]) {
			t.Errorf("the row %q names no test", row[0])
		}
	}

	missing := name.FindAllString(text, -1)
	for _, dir := range []string{".", "../test", "../cmd"} {
		inSources(t, dir, func(_, source string) {
			missing = slices.DeleteFunc(missing, func(test string) bool { return strings.Contains(source, "\nfunc "+test+"(") })
		})
	}

	if len(missing) > 0 {
		t.Errorf("these tests do not exist: %v", missing)
	}
}

func TestWhatWasSeenHasEachDriverAndFlavor(t *testing.T) {
	t.Parallel()
	_, rows := seenSection(t)
	want := []string{"BIOS", "UEFI", "IPMI", "Redfish"}
	inSources(t, ".", func(path, source string) { // a driver has the name of its file
		if !strings.HasSuffix(path, "_test.go") && strings.Contains(source, ") Describe() drivers.Description {") {
			want = append(want, "`"+strings.TrimSuffix(filepath.Base(path), ".go")+"`")
		}
	})

	if !slices.Contains(want, "`libvirt`") {
		t.Fatalf("the drivers were not found: %v", want)
	}

	for _, f := range model.Flavors() {
		want = append(want, "`"+f.Name+"`")
	}

	for _, name := range want {
		if !slices.ContainsFunc(rows, func(row []string) bool { return strings.Contains(row[0], name) }) {
			t.Errorf("%s has no row", name)
		}
	}
}
