package library_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/library"
)

//go:generate go test -vet=off -count=1 -run TestPagesAreInSync . -args write

const (
	pages     = "../docs/reference/library"
	generated = "<!-- Generated from library/applications: go generate ./library -->\n\n"
)

func cell(text string) string {
	return strings.NewReplacer("|", `\|`, "\n", " ").Replace(strings.TrimSpace(text))
}

// memberOf returns the schema of one host, if schema accepts either that or a list of hosts. Otherwise it returns nil.
func memberOf(schema *ordered.Object) *ordered.Object {
	choices, _ := schema.Get("anyOf").([]any)
	if len(choices) != 2 || !choices[0].(*ordered.Object).Has("required") {
		return nil
	}

	member, _ := choices[1].(*ordered.Object).Get("items").(*ordered.Object)
	return member
}

// typeOf describes the values of a schema in a few words.
func typeOf(schema *ordered.Object) string {
	if values, ok := schema.Get("enum").([]any); ok {
		var words []string
		for _, v := range values {
			words = append(words, fmt.Sprintf("`%v`", cmp.Or[any](map[any]any{"": `""`}[v], v)))
		}

		return strings.Join(words, ", ")
	}

	if member := memberOf(schema); member != nil && member.Get("type") == "object" {
		return "object or host list"
	} else if member != nil {
		return "address or host list"
	}

	if choices, ok := schema.Get("anyOf").([]any); ok {
		var words []string
		for _, choice := range choices {
			words = append(words, typeOf(choice.(*ordered.Object)))
		}

		return strings.Join(words, " or ")
	}

	types, ok := schema.Get("type").([]any)
	if !ok {
		types = []any{schema.Get("type")}
	}

	var words []string
	for _, t := range types {
		word := cmp.Or(map[any]string{
			nil:       "any",
			"array":   "list",
			"boolean": "true or false",
			"integer": "number",
		}[t], fmt.Sprint(t))

		if items, ok := schema.Get("items").(*ordered.Object); ok && t == "array" {
			word += " of " + typeOf(items)
		}

		words = append(words, word)
	}

	if schema.Get("secret") == true {
		return "secret " + strings.Join(words, " or ")
	}

	return strings.Join(words, " or ")
}

// fieldTables returns a table for the fields of the objects in a schema, and for those inside them.
func fieldTables(path string, schema *ordered.Object) string {
	if member := memberOf(schema); member != nil {
		schema = member
	}

	for _, word := range []string{"items", "additionalProperties"} {
		if inner, ok := schema.Get(word).(*ordered.Object); ok && !schema.Has("properties") {
			return fieldTables(path, inner)
		}
	}

	// Only the members of host lists may have additional fields, and nobody writes those members by hand.
	fields, ok := schema.Get("properties").(*ordered.Object)
	if !ok || !schema.Has("additionalProperties") {
		return ""
	}

	required, _ := schema.Get("required").([]any)
	table := "\n### `" + path + "`\n\n| field | type | default | meaning |\n|---|---|---|---|\n"
	below := ""
	for _, name := range fields.Keys() {
		field := fields.Get(name).(*ordered.Object)
		value := ""
		if field.Has("default") {
			value = code(model.ToJSON(field.Get("default")))
		} else if slices.Contains(required, any(name)) {
			value = "required"
		}

		meaning, _ := field.Get("description").(string)
		table += fmt.Sprintf("| `%s` | %s | %s | %s |\n", name, typeOf(field), value, cell(meaning))
		below += fieldTables(path+"."+name, field)
	}

	return table + below
}

func code(value json.RawMessage) string {
	return "`" + cell(strings.NewReplacer(`\u003c`, "<", `\u003e`, ">", `\u0026`, "&").Replace(string(value))) + "`"
}

func page(t *testing.T, name string) string {
	app, doc := get(t, name)
	text := fmt.Sprintf("%s# %s\n\n%s. Assign it to a [role](../../guides/roles.md), "+
		"and configure it with settings like these:\n\n%s\n"+
		"Tested on %s. Expected to work on %s. See [supported systems](../applications.md#supported-systems).\n\n"+
		"## Parameters\n\n| key | type | default | meaning |\n|---|---|---|---|\n",
		generated, name, strings.TrimSuffix(doc.Description, "."), app.Guide(),
		strings.Join(library.Systems(&doc, systems.Tested), ", "), strings.Join(library.Systems(&doc, systems.Expected), ", "))
	var tables string
	for _, p := range doc.Parameters {
		schema, err := ordered.DecodeObject(p.Schema)
		if err != nil {
			t.Fatalf("%s: the schema of %s: %v", name, p.Key, err)
		}

		value := ""
		switch {
		case p.Generate != 0:
			value = "generated"
		case strings.Contains(string(p.Value), "_facts.os"):
			value = "depends on the system"
		case len(p.Value) > 0:
			value = code(p.Value)
		}

		text += fmt.Sprintf("| `%s` | %s | %s | %s |\n", p.Key, typeOf(schema), value, cell(p.Description))
		tables += fieldTables(p.Key, schema)
	}

	return text + tables
}

// With the argument "write" the test writes the pages.
func TestPagesAreInSync(t *testing.T) {
	want := map[string]string{"README.md": generated + "# The library\n\nThese applications come with Muster. " +
		"The [application reference](../applications.md#library-applications) explains how to update them.\n\n" +
		"A parameter with other hosts' addresses accepts a [host list](../settings.md#host-lists), either as its value " +
		"or as an item, as in `[192.0.2.1, !ref web_hosts]`.\n\n" +
		"Several roles can extend a list or a map with `!add`. That drops repeated items, so in a setting with `extra` " +
		"in its name, write a block of several lines as one item.\n\n" +
		"| application | what it does |\n|---|---|\n"}
	for _, name := range library.Names() {
		_, doc := get(t, name)
		want[name+".md"] = page(t, name)
		want["README.md"] += fmt.Sprintf("| [%s](%[1]s.md) | %s |\n", name, cell(doc.Description))
	}

	if slices.Contains(flag.Args(), "write") {
		err := errors.Join(os.RemoveAll(pages), os.MkdirAll(pages, 0o755))
		for name, text := range want {
			err = errors.Join(err, os.WriteFile(filepath.Join(pages, name), []byte(text), 0o644))
		}

		if err != nil {
			t.Fatal(err)
		}
	}

	have, _ := os.ReadDir(pages) // a missing directory is a difference
	for name, text := range want {
		if got, _ := os.ReadFile(filepath.Join(pages, name)); string(got) != text || len(have) != len(want) {
			t.Fatalf("docs/reference/library does not match the applications, as of %s: run go generate ./library", name)
		}
	}
}
