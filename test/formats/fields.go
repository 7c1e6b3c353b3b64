package formats

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/constant"
	"go/types"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/tools/go/packages"
)

const module = "github.com/muster-hq/muster/"

// enumValue is the Type of a Field that stands for one of the constants that another field can have.
const enumValue = "value"

// Field is one JSON path in a format.
type Field struct {
	// Path starts with the format's name, as in row/host.labels{}. It has [] for the elements of a list, {} for the values
	// of an object with arbitrary keys, and =VALUE for a constant.
	Path   string
	Type   string // such as string, integer or list
	Schema int    // the schema that introduced it

	isAlwaysWritten bool // it has a since tag, but neither omitempty nor omitzero
}

// String returns the field's line in fields.txt.
func (f Field) String() string { return fmt.Sprintf("%s\t%s\t%d", f.Path, f.Type, f.Schema) }

// Source is the type-checked code of the packages that define formats.
type Source struct {
	packages map[string]*packages.Package // by their paths in the module
	fields   []Field
	reached  map[*types.TypeName]bool
}

// Load reads today's formats from the source code. Reflection isn't enough, because many of the types are not exported.
func Load() (*Source, error) {
	var patterns []string
	for _, dir := range slices.Concat(sharedPackages(), formatPackages()) {
		patterns = append(patterns, module+dir)
	}

	loaded, err := packages.Load(&packages.Config{Mode: packages.LoadSyntax}, patterns...)
	if err != nil {
		return nil, err
	}

	if packages.PrintErrors(loaded) > 0 {
		return nil, errors.New("the packages that define formats don't compile")
	}

	s := &Source{packages: map[string]*packages.Package{}, reached: map[*types.TypeName]bool{}}
	for _, pkg := range loaded {
		s.packages[strings.TrimPrefix(pkg.PkgPath, module)] = pkg
	}

	roots := namedFormats()
	maps.Copy(roots, s.rows())
	for name, typeName := range roots {
		dir, identifier, _ := strings.Cut(typeName, ".")
		pkg := s.packages[dir]
		if pkg == nil || pkg.Types.Scope().Lookup(identifier) == nil {
			return nil, fmt.Errorf("type %s of the format %s not found: update test/formats/roots.go", typeName, name)
		}

		s.addParts(Field{Path: name, Schema: 1}, pkg.Types.Scope().Lookup(identifier).Type(), nil)
	}

	slices.SortFunc(s.fields, func(a, b Field) int { return cmp.Compare(a.Path, b.Path) })
	s.fields = slices.Compact(s.fields) // two constants may have the same value
	return s, nil
}

// Fields returns all fields, sorted by their paths.
func (s *Source) Fields() []Field { return s.fields }

// rows returns the types that have a Table method, in the form of namedFormats.
func (s *Source) rows() map[string]string {
	rows := map[string]string{}
	for dir, pkg := range s.packages {
		for _, file := range pkg.Syntax {
			for _, declaration := range file.Decls {
				method, ok := declaration.(*ast.FuncDecl)
				if !ok || method.Recv == nil || method.Name.Name != "Table" {
					continue
				}

				result := method.Body.List[0].(*ast.ReturnStmt).Results[0]
				table := constant.StringVal(pkg.TypesInfo.Types[result].Value)
				rows["row/"+table] = dir + "." + strings.TrimPrefix(types.ExprString(method.Recv.List[0].Type), "*")
			}
		}
	}

	return rows
}

// add adds a field and its parts. outer has the types that contain it.
func (s *Source) add(field Field, t types.Type, outer []types.Type) {
	field.Type = jsonType(t)
	s.fields = append(s.fields, field)
	s.addParts(field, t, outer)
}

// addParts adds the elements, members or constants of a field with the type t.
func (s *Source) addParts(field Field, t types.Type, outer []types.Type) {
	t = withoutPointer(t)
	if slices.Contains(outer, t) { // a recursive type
		return
	}

	if named, ok := t.(*types.Named); ok {
		s.reached[named.Obj()] = true
		outer = append(outer, t)
	}

	part := func(suffix string) Field { return Field{Path: field.Path + suffix, Schema: field.Schema} }
	switch jsonType(t) {
	case "list":
		s.add(part("[]"), t.Underlying().(interface{ Elem() types.Type }).Elem(), outer)
	case "map":
		s.add(part("{}"), t.Underlying().(*types.Map).Elem(), outer)
	case "object":
		s.addMembers(field, t.Underlying().(*types.Struct), outer)
	case "string", "integer":
		for _, value := range constantsOf(t) {
			s.fields = append(s.fields, Field{Path: field.Path + "=" + value, Type: enumValue, Schema: field.Schema})
		}
	}
}

// addMembers adds the fields of a struct as encoding/json names them.
func (s *Source) addMembers(parent Field, t *types.Struct, outer []types.Type) {
	for i := range t.NumFields() {
		member := t.Field(i)
		tag := reflect.StructTag(t.Tag(i))
		name, options, _ := strings.Cut(tag.Get("json"), ",")
		switch {
		case name == "-":
		case member.Embedded() && name == "" && jsonType(member.Type()) == "object":
			s.addParts(parent, member.Type(), outer)
		case member.Exported():
			since, _ := strconv.Atoi(tag.Get("since")) // 0 without the tag
			s.add(Field{
				Path:            parent.Path + "." + cmp.Or(name, member.Name()),
				Schema:          max(parent.Schema, since),
				isAlwaysWritten: since > 0 && !strings.Contains(options, "omit"),
			}, member.Type(), outer)
		}
	}
}

func withoutPointer(t types.Type) types.Type {
	if pointer, ok := types.Unalias(t).(*types.Pointer); ok {
		t = pointer.Elem()
	}

	return types.Unalias(t)
}

// jsonType returns the name for the encoding of a Go type.
func jsonType(t types.Type) string {
	t = withoutPointer(t)
	switch t.String() {
	case "time.Time":
		return "time"
	case "time.Duration":
		return "nanoseconds"
	case "encoding/json.RawMessage":
		return "any"
	}

	switch t := t.Underlying().(type) {
	case *types.Basic:
		switch {
		case t.Info()&types.IsInteger != 0:
			return "integer"
		case t.Info()&types.IsFloat != 0:
			return "number"
		}

		return t.Name()
	case *types.Slice:
		if types.Identical(t.Elem(), types.Typ[types.Byte]) {
			return "base64"
		}

		return "list"
	case *types.Array:
		return "list"
	case *types.Map:
		return "map"
	case *types.Struct:
		return "object"
	}

	return "any"
}

// constantsOf returns the values of the exported constants that one of Muster's own types has.
func constantsOf(t types.Type) (values []string) {
	named, ok := t.(*types.Named)
	if !ok || !strings.HasPrefix(named.String(), module) {
		return nil
	}

	scope := named.Obj().Pkg().Scope()
	for _, name := range scope.Names() {
		if c, ok := scope.Lookup(name).(*types.Const); ok && c.Exported() && types.Identical(c.Type(), t) {
			values = append(values, c.Val().ExactString())
		}
	}

	return values
}

// typeName returns the name of the type that a pointer points to, in the form of namedFormats.
func typeName(pointer any) string {
	t := reflect.TypeOf(pointer).Elem()
	return strings.TrimPrefix(t.PkgPath(), module) + "." + t.Name()
}
