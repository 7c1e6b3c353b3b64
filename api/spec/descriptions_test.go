package spec_test

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
)

//go:generate go test -vet=off -run TestDescriptionsAreInSync . -update

// TestDescriptionsAreInSync checks descriptions.json, which brings the comments and constants of the types into the
// OpenAPI document.
func TestDescriptionsAreInSync(t *testing.T) {
	source := readDescriptions(t)
	used := map[string]bool{}
	for _, typ := range spec.WireTypes() {
		used[spec.TypeKey(typ)] = true
		for f := range typ.Fields() {
			inner := f.Type
			if inner.Kind() == reflect.Slice || inner.Kind() == reflect.Pointer {
				inner = inner.Elem()
			}

			if key := spec.TypeKey(inner); source[key].Values != nil {
				used[key] = true
			}
		}
	}

	var lines []string
	for _, key := range slices.Sorted(maps.Keys(used)) {
		if d, ok := source[key]; ok {
			b, err := json.Marshal(d)
			if err != nil {
				t.Fatal(err)
			}

			lines = append(lines, fmt.Sprintf("%q:%s", key, b))
		}
	}

	checkGenerated(t, "descriptions.json", "{\n"+strings.Join(lines, ",\n")+"\n}\n")
}

// readDescriptions describes the types of the packages that have wire types, by spec.TypeKey.
func readDescriptions(t *testing.T) map[string]spec.TypeDescription {
	t.Helper()
	all := map[string]spec.TypeDescription{}
	for _, dir := range []string{".", "../../fsm/model", "../../internal/resourcetype"} {
		files, _ := filepath.Glob(dir + "/*.go")
		for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}

			for _, decl := range file.Decls {
				if decl, ok := decl.(*ast.GenDecl); ok {
					describe(all, file.Name.Name, decl)
				}
			}
		}
	}

	return all
}

// describe adds the types and the typed string constants of a declaration.
func describe(all map[string]spec.TypeDescription, pkg string, decl *ast.GenDecl) {
	for _, s := range decl.Specs {
		switch s := s.(type) {
		case *ast.TypeSpec:
			d := all[pkg+"."+s.Name.Name]
			d.Doc = sentence(s.Name.Name, decl.Doc)
			d.Fields = map[string]string{}
			if fields, ok := s.Type.(*ast.StructType); ok {
				for _, f := range fields.Fields.List {
					comment := f.Comment

					// Else it heads a group of fields.
					if comment == nil && len(f.Names) > 0 && strings.HasPrefix(f.Doc.Text(), f.Names[0].Name+" ") {
						comment = f.Doc
					}

					if comment != nil && len(f.Names) > 0 && f.Names[0].IsExported() {
						d.Fields[f.Names[0].Name] = sentence(f.Names[0].Name, comment)
					}
				}
			}

			all[pkg+"."+s.Name.Name] = d
		case *ast.ValueSpec:
			typ, typed := s.Type.(*ast.Ident)
			if decl.Tok != token.CONST || !typed || len(s.Values) != 1 {
				continue
			}

			if literal, ok := s.Values[0].(*ast.BasicLit); ok && literal.Kind == token.STRING {
				value, _ := strconv.Unquote(literal.Value) // the parser has checked it
				d := all[pkg+"."+typ.Name]
				d.Values = append(d.Values, value)
				all[pkg+"."+typ.Name] = d
			}
		}
	}
}

// sentence returns a comment as a sentence without the Go name that it begins with.
func sentence(name string, comment *ast.CommentGroup) string {
	s := strings.Join(strings.Fields(comment.Text()), " ")
	if rest, ok := strings.CutPrefix(s, name+" "); ok && !strings.HasPrefix(rest, "and ") {
		s = strings.TrimPrefix(strings.TrimPrefix(rest, "is "), "are ")
	}

	if s == "" {
		return ""
	}

	return strings.ToUpper(s[:1]) + strings.TrimSuffix(s[1:], ".") + "."
}
