package sitedir

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

func TestSchemaAcceptsTheExampleAndRefusesAMisspeltKey(t *testing.T) {
	t.Parallel()
	for file, of := range map[string]string{
		"shop/" + SiteFile:         "site",
		"applications/basics.yaml": "application",
		"applications/proxy.yaml":  "application",
	} {
		text, err := os.ReadFile(filepath.Join("..", "..", "..", "examples", file))
		if err != nil {
			t.Fatal(err)
		}

		if lines := bytes.Count(text, []byte("\n")); lines > 80 {
			t.Errorf("%s has %d lines", file, lines)
		}

		text = bytes.ReplaceAll(text, []byte("!hosts "), nil) // an editor knows the tags
		if err := validateWithSchema(t, of, text); err != nil {
			t.Errorf("%s: %v", file, err)
		}

		if validateWithSchema(t, of, append(text, "descripton: x\n"...)) == nil {
			t.Errorf("%s: the schema accepts an unknown key", file)
		}
	}
}

func TestMistakeInAResourceNamesItsLine(t *testing.T) {
	t.Parallel()
	var m mistakes
	doc := m.parse("a.yaml",
		[]byte("format: 2\nresources:\n  - {collection: links, name: x}\n  - {collection: lines, name: x}\n"))
	if got := doc.locate(`resource "lines/x": path is missing`).at(); got != "a.yaml:4" {
		t.Errorf("the mistake is at %s", got)
	}
}

func validateWithSchema(t *testing.T, of string, text []byte) error {
	t.Helper()
	must := func(v any, err error) any {
		if err != nil {
			t.Fatal(err)
		}

		return v
	}

	c := jsonschema.NewCompiler()
	must(nil, c.AddResource("schema.json", must(jsonschema.UnmarshalJSON(bytes.NewReader(must(Schema(of)).([]byte))))))
	doc := must(jsonschema.UnmarshalJSON(bytes.NewReader(model.ToJSON(must(ordered.DecodeYAML(text))))))
	return must(c.Compile("schema.json")).(*jsonschema.Schema).Validate(doc)
}

// FuzzReadSite reads a site with a random muster.yaml.
func FuzzReadSite(f *testing.F) {
	for _, rest := range []string{
		"", "a: &a [*a]", "a: &a {<<: *a, b: *a, c: *a}", "settings: {a: !setting {value: !env X}, b: !setting x, c: .inf}",
		"applications: {a: {files: [null, {content: x}], parameters: [{}]}}",
		"environments: {E: }\nhosts: {E/h: {platform: {settings: {a: 1}}, applications: [null]}}",
		"roles: {r: {hosts: '('}}", "hosts: {/: }", "---\nb: *c",
		"webhooks: {w: {token: !file x, headers: [{name: a, value: !env B}]}}",
		"applications: {a: {format: 2, files: '${x}', services: ['${x}']}}",
	} {
		f.Add([]byte("site: s\n" + rest))
	}

	f.Fuzz(func(t *testing.T, content []byte) {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, SiteFile), content, 0o600); err != nil {
			t.Fatal(err)
		}

		tree, err := ReadSite(dir, SiteOptions{})
		if err != nil {
			if model.CodeOf(err) != model.Invalid || !bytes.Contains([]byte(err.Error()), []byte(SiteFile+":")) {
				t.Fatal(err)
			}

			return
		}

		if got := CompareSite(tree, tree, Owners{}).Differences; len(got) > 0 {
			t.Fatalf("a site differs from itself: %+v", got)
		}
	})
}
