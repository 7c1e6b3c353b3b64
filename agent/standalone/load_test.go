package standalone

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/fsm/model"
)

func TestFolderMustHaveOneApplication(t *testing.T) {
	for want, files := range map[string]fstest.MapFS{
		"has no definition.json":         {"other.json": {}},
		"applications/a/definition.json": {"definition.json": {}, "applications/a/definition.json": {}},
		"has 2 applications":             {"applications/a/definition.json": {}, "applications/b/definition.json": {}},
	} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, files); err != nil {
			t.Fatal(err)
		}

		got, err := findDocument(dir)
		if err != nil {
			got = err.Error()
		}

		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func FuzzParseApplication(f *testing.F) {
	f.Add([]byte(`{"name":"a","files":[{"name":"f","path":"/f"}]}`))
	f.Add([]byte("name: a\nfiles: [{name: ../f, path: /f}]"))
	f.Fuzz(func(t *testing.T, text []byte) {
		input, err := appyaml.ReadFile("-", text, "")
		if err != nil {
			return
		}

		doc, err := parseApplication(model.ToJSON(input.Document))
		if err != nil {
			return
		}

		for _, file := range doc.Files {
			if strings.Contains(doc.Name+file.Name, "/") {
				t.Errorf("%q or %q leads out of its directory", doc.Name, file.Name)
			}
		}
	})
}
