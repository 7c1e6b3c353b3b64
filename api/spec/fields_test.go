package spec_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// generatedFields separates what people write in docs/reference/applications.md from the tables of fields.
const generatedFields = "<!-- From here on generated from the types in fsm/model: go generate ./api/spec -->\n"

// TestApplicationFieldsAreInSync checks the tables of docs/reference/applications.md, which are made from the comments
// of the types. With the flag -update it writes them.
func TestApplicationFieldsAreInSync(t *testing.T) {
	path := filepath.Join("..", "..", "docs", "reference", "applications.md")
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	written, _, found := strings.Cut(string(page), generatedFields)
	if !found {
		t.Fatalf("%s lacks the line %s", path, generatedFields)
	}

	checkGenerated(t, path, written+generatedFields+fieldTables(t))
}

// fieldTables returns a table of the fields of an application, and of each type that it contains.
func fieldTables(t *testing.T) string {
	t.Helper()
	var b strings.Builder
	c := readComments(t)
	top := reflect.TypeFor[model.Application]()
	titles := map[reflect.Type]string{top: "The application"}
	for todo := []reflect.Type{top}; len(todo) > 0; todo = todo[1:] {
		fmt.Fprintf(&b, "\n## %s\n\n| field | type | default | meaning |\n|---|---|---|---|\n", titles[todo[0]])
		for _, f := range c.fields(t, todo[0]) {
			meaning, standard, _ := strings.Cut(f.meaning, "; default ")
			if before, ok := strings.CutSuffix(meaning, "; required"); ok {
				meaning = before
				standard = "required"
			}

			element := f.Type
			plain := ""
			switch {
			case element == reflect.TypeFor[json.RawMessage]():
				plain = "any"
			case element.Kind() == reflect.Slice:
				element = element.Elem()
				plain = "list of "
			case element.Kind() == reflect.Pointer:
				element = element.Elem()
			}

			plain += map[reflect.Kind]string{
				reflect.String: "string",
				reflect.Bool:   "true or false",
				reflect.Int:    "number",
				reflect.Map:    "object",
			}[element.Kind()]

			if element.Kind() == reflect.Struct {
				if titles[element] == "" {
					titles[element] = "`" + f.key + "`"
					todo = append(todo, element)
				}

				plain += "[object](#" + strings.ToLower(strings.Trim(titles[element], "`")) + ")"
			}

			fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", f.key, plain, standard, strings.ReplaceAll(meaning, "|", "\\|"))
		}
	}

	return b.String()
}
