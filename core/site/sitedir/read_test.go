package sitedir

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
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

		text = bytes.ReplaceAll(text, []byte("!hosts "), nil) // an editor knows the tags
		if err := validateWithSchema(t, of, text); err != nil {
			t.Errorf("%s: %v", file, err)
		}

		if validateWithSchema(t, of, append(text, "descripton: x\n"...)) == nil {
			t.Errorf("%s: the schema accepts an unknown key", file)
		}
	}
}

func TestSchemaAcceptsTheLibraryAndAllExampleApplications(t *testing.T) {
	t.Parallel()
	schema := compileSchema(t, "application")
	var files []string
	for _, pattern := range []string{"library/applications/*", "examples/applications", "examples/*/applications"} {
		found, _ := filepath.Glob(filepath.Join("..", "..", "..", pattern, "*.yaml"))
		if len(found) == 0 {
			t.Fatalf("there are no applications in %s", pattern)
		}

		files = append(files, found...)
	}

	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}

		if err := schema.Validate(asEditorReads(t, text)); err != nil {
			t.Errorf("%s: %v", file, err)
		}

		// A handler for the uninstallation has no short form.
		text = bytes.Replace(text, []byte("handlers:\n  - on: [_uninstall]"), nil, 1)
		longForm := regexp.MustCompile(`(?m)^(format|name|handlers):|collection: [a-z]+$|enabled: true`)
		if found := longForm.Find(text); found != nil {
			t.Errorf("%s has %q: use the short form", file, found)
		}
	}

	for text, isValid := range map[string]bool{
		"defaults: {a: 1}\nfiles: [{path: /a, mode: 0644, notify: [reload a]}]\netcHosts: [{name: a}]": true,
		"cron: [{name: a, shedule: x}]":     false,
		"links: [{path: /a, type: soft}]":   false,
		"users: [{name: a, notify: run x}]": false,
	} {
		if err := schema.Validate(asEditorReads(t, []byte(text))); (err == nil) != isValid {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// asEditorReads decodes YAML without Muster's rules for numbers.
func asEditorReads(t *testing.T, text []byte) any {
	t.Helper()
	var doc any
	if err := yaml.Unmarshal(text, &doc); err != nil {
		t.Fatal(err)
	}

	value, err := jsonschema.UnmarshalJSON(bytes.NewReader(model.ToJSON(doc)))
	if err != nil {
		t.Fatal(err)
	}

	return value
}

func validateWithSchema(t *testing.T, of string, text []byte) error {
	t.Helper()
	return compileSchema(t, of).Validate(asEditorReads(t, text))
}

func compileSchema(t *testing.T, of string) *jsonschema.Schema {
	t.Helper()
	must := func(v any, err error) any {
		if err != nil {
			t.Fatal(err)
		}

		return v
	}

	c := jsonschema.NewCompiler()
	must(nil, c.AddResource("schema.json", must(jsonschema.UnmarshalJSON(bytes.NewReader(must(Schema(of)).([]byte))))))
	return must(c.Compile("schema.json")).(*jsonschema.Schema)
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
		"applications: {a: {defaults: {b: 1}, links: [{path: /a, target: b, notify: run c}], files: [{source: d}]}}",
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

		if got := site.Compare(tree.Tree, tree.Tree); len(got) > 0 {
			t.Fatalf("a site differs from itself: %+v", got)
		}
	})
}
