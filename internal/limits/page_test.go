package limits_test

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/limits"
)

//go:generate go test -vet=off -count=1 -run TestPageIsInSync . -args write

const pageHeader = `<!-- Generated from internal/limits/limits.go: go generate ./internal/limits -->

# Node limits

These limits apply to each node, so that one agent, address or organization can't use up what all of them share. When a
limit is reached, the node delays or refuses the work, and logs "a limit is reached". A *shared* limit lets each party use
only as much as remains free. [Server options](cli/muster-server.md) can change the limits on connections and logins.

| Limit | Default | What it limits |
|---|---|---|
`

// fieldComments returns the comment of each field of Limits, without the field's name.
func fieldComments(t *testing.T) map[string]string {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "limits.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}

	all := map[string]string{}
	for node := range ast.Preorder(file) {
		if field, ok := node.(*ast.Field); ok && len(field.Names) > 0 {
			name := field.Names[0].Name
			if text, ok := strings.CutPrefix(field.Doc.Text(), name+" limits "); ok {
				all[name] = strings.Join(strings.Fields(strings.ToUpper(text[:1])+text[1:]), " ")
			}
		}
	}

	return all
}

// With the argument "write", this test writes the page.
func TestPageIsInSync(t *testing.T) {
	const path = "../../docs/reference/limits.md"
	comments := fieldComments(t)
	page := pageHeader
	for field, value := range reflect.ValueOf(limits.Default()).Fields() {
		if comments[field.Name] == "" {
			t.Errorf(`%s needs a comment that starts with "%[1]s limits"`, field.Name)
		}

		amount := fmt.Sprint(value)
		if strings.Contains(field.Name, "Bytes") {
			amount = fmt.Sprintf("%g MiB", float64(value.Int())/(1<<20))
		}

		page += fmt.Sprintf("| `%s` | %s | %s |\n", field.Name, amount, comments[field.Name])
	}

	if slices.Contains(flag.Args(), "write") {
		if err := os.WriteFile(path, []byte(page), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	if got, _ := os.ReadFile(path); string(got) != page {
		t.Errorf("%s does not match the limits: run go generate ./internal/limits", path)
	}
}
