package main

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/spec"
)

// descriptions generates descriptions.json, from which the programs know the comments and constants of the types.
func descriptions(repository fs.FS) (files, error) {
	source, err := readDescriptions(repository)
	if err != nil {
		return nil, err
	}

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
				return nil, err
			}

			lines = append(lines, fmt.Sprintf("%q:%s", key, b))
		}
	}

	return files{"api/spec/descriptions.json": "{\n" + strings.Join(lines, ",\n") + "\n}\n"}, nil
}

// readDescriptions describes the types of the packages that have wire types, by spec.TypeKey.
func readDescriptions(repository fs.FS) (map[string]spec.TypeDescription, error) {
	sources, err := parsePackages(repository, "api/spec", "fsm/model", "internal/resourcetype")
	if err != nil {
		return nil, err
	}

	all := map[string]spec.TypeDescription{}
	for _, file := range sources {
		for _, decl := range file.Decls {
			if decl, ok := decl.(*ast.GenDecl); ok {
				describe(all, file.Name.Name, decl)
			}
		}
	}

	return all, nil
}

// parsePackages parses the Go files in some directories with their comments. It skips tests.
func parsePackages(repository fs.FS, dirs ...string) (sources []*ast.File, err error) {
	for _, dir := range dirs {
		entries, err := fs.ReadDir(repository, dir)
		if err != nil {
			return nil, err
		}

		for _, entry := range entries {
			name := path.Join(dir, entry.Name())
			if path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
				continue
			}

			text, err := fs.ReadFile(repository, name)
			if err != nil {
				return nil, err
			}

			file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ParseComments)
			if err != nil {
				return nil, err
			}

			sources = append(sources, file)
		}
	}

	return sources, nil
}

// describe adds the types and the typed string constants of a declaration.
func describe(all map[string]spec.TypeDescription, pkg string, decl *ast.GenDecl) {
	for _, s := range decl.Specs {
		switch s := s.(type) {
		case *ast.TypeSpec:
			d := all[pkg+"."+s.Name.Name]
			d.Doc = sentence(s.Name.Name, decl.Doc)
			if structure, ok := s.Type.(*ast.StructType); ok {
				d.Fields = describeFields(structure)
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

// describeFields returns the comments of a struct's exported fields by their names.
func describeFields(structure *ast.StructType) map[string]string {
	all := map[string]string{}
	for _, f := range structure.Fields.List {
		if len(f.Names) == 0 || !f.Names[0].IsExported() {
			continue
		}

		name := f.Names[0].Name
		comment := f.Comment

		// A comment above a field that doesn't start with its name heads a group of fields.
		if comment == nil && strings.HasPrefix(f.Doc.Text(), name+" ") {
			comment = f.Doc
		}

		if comment != nil {
			all[name] = sentence(name, comment)
		}
	}

	return all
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
