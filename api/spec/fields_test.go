package spec_test

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// generatedFields separates what people write in docs/applications.md from the tables of fields.
const generatedFields = "<!-- From here on generated from the types in fsm/model: go generate ./api/spec -->\n"

// TestApplicationFieldsAreInSync checks the tables of docs/applications.md, which are made from the comments of the types. With the flag
// -update it writes them.
func TestApplicationFieldsAreInSync(t *testing.T) {
	path := filepath.Join("..", "..", "docs", "applications.md")
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	written, old, found := strings.Cut(string(page), generatedFields)
	if !found {
		t.Fatalf("%s lacks the line %s", path, generatedFields)
	}
	tables := fieldTables(t, "Application")
	if update := flag.Lookup("update"); update != nil && update.Value.String() == "true" {
		if err := os.WriteFile(path, []byte(written+generatedFields+tables), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if old != tables {
		t.Errorf("%s does not match the types: run go generate ./api/spec", path)
	}
}

// fieldTables returns a table of the fields of a type, and of each type that it contains.
func fieldTables(t *testing.T, name string) string {
	t.Helper()
	structs := map[string]*ast.StructType{}
	for _, file := range []string{"application.go", "application_parts.go", "tree.go"} {
		f, err := parser.ParseFile(token.NewFileSet(), filepath.Join("..", "..", "fsm", "model", file), nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(f, func(n ast.Node) bool {
			if spec, ok := n.(*ast.TypeSpec); ok {
				if s, ok := spec.Type.(*ast.StructType); ok {
					structs[spec.Name.Name] = s
				}
			}
			return true
		})
	}
	type part struct{ title, typ string }
	var b strings.Builder
	done := map[string]bool{}
	for todo := []part{{"The application", name}}; len(todo) > 0; todo = todo[1:] {
		if done[todo[0].typ] {
			continue
		}
		done[todo[0].typ] = true
		fmt.Fprintf(&b, "\n## %s\n\n| field | type | default | meaning |\n|---|---|---|---|\n", todo[0].title)
		for _, f := range structs[todo[0].typ].Fields.List {
			if len(f.Names) == 0 || f.Tag == nil || slices.Contains([]string{"UUID", "Version", "Organization", "Locked"}, f.Names[0].Name) && f.Comment == nil {
				continue // the server sets them
			}
			key := reflect.StructTag(strings.Trim(f.Tag.Value, "`")).Get("json")
			if f.Comment == nil {
				t.Fatalf("%s.%s has no comment in its line: say what it means", todo[0].typ, f.Names[0].Name)
			}
			meaning := strings.TrimSpace(f.Comment.Text())
			standard := ""
			if i := strings.LastIndex(meaning, "; default "); i >= 0 {
				meaning, standard = meaning[:i], meaning[i+len("; default "):]
			} else if before, ok := strings.CutSuffix(meaning, "; required"); ok {
				meaning, standard = before, "required"
			}
			kind := strings.TrimPrefix(types.ExprString(f.Type), "*")
			element := strings.TrimPrefix(kind, "[]")
			plain, known := map[string]string{"string": "text", "bool": "true or false", "int": "number", "json.RawMessage": "any"}[element]
			if structs[element] != nil {
				plain, known = "[object](#"+strings.ToLower(key)+")", true
				todo = append(todo, part{"`" + key + "`", element})
			}
			if !known {
				t.Fatalf("%s.%s has the type %s, which has no name for people", todo[0].typ, f.Names[0].Name, kind)
			}
			if element != kind {
				plain = "list of " + plain
			}
			fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", key, plain, standard, strings.ReplaceAll(meaning, "|", "\\|"))
		}
	}
	return b.String()
}
