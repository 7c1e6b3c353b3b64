package structure

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestDesignNotesNameExistingCode(t *testing.T) {
	for _, name := range staleNames(t, os.DirFS("../..")) {
		t.Errorf("%s does not exist", name)
	}
}

func TestNoteCheckFindsMissingIdentifiersAndFiles(t *testing.T) {
	got := staleNames(t, fstest.MapFS{
		"a/a.go": {Data: []byte("package a\n// oldName is gone.\ntype Row struct{ Key int }\nfunc (*Row) Save() {}\n")},
		"b/b.go": {Data: []byte("package b\n")},
		"a/DESIGN.md": {Data: []byte("`a.Row.Key` `Row.Save` `a.go` `b/b.go` `b/NAME.go` `sudo` `net/http` `/etc/x`\n" +
			"`oldName` `b.Row` `Key.Save` `old.go` `b/old`\n")},
	})

	want := []string{"a: Key.Save", "a: b.Row", "a: b/old", "a: old.go", "a: oldName"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// staleNames returns the identifiers, source files and directories that design notes name in backticks, but that don't
// exist. Only names in mixed case count as identifiers, because the others may be programs or keywords.
func staleNames(t *testing.T, root fs.FS) (stale []string) {
	t.Helper()
	files := sources(t, root)
	known := knownNames(t, files)
	exists := func(name string) bool {
		_, err := fs.Stat(root, path.Clean(name))
		return err == nil
	}

	quoted := regexp.MustCompile("`([\\w.][\\w./-]*)`")
	sourceName := regexp.MustCompile(`\w\.(go|js|md|py|sh|txt)$`)
	identifier := regexp.MustCompile(`^[\w.]*([a-z]\.?[A-Z]|[A-Z][a-z])[\w.]*$`)
	for file, note := range files {
		if path.Base(file) != "DESIGN.md" {
			continue
		}

		dir := path.Dir(file)
		for _, match := range quoted.FindAllStringSubmatch(withoutBlocks(note), -1) {
			name := match[1]
			top, _, hasSlash := strings.Cut(name, "/")
			isPath := hasSlash && (exists(top) || exists(path.Join(dir, top)))

			found := true
			switch {
			case strings.Contains(name, "NAME"): // a placeholder
			case isPath || sourceName.MatchString(name):
				found = known[name] || exists(name) || exists(path.Join(dir, name))
			case identifier.MatchString(name):
				found = known.hasIdentifier(name)
			}

			if !found {
				stale = append(stale, dir+": "+name)
			}
		}
	}

	slices.Sort(stale)
	return stale
}

// nameSet holds file names, identifiers, and pairs of the form PACKAGE.NAME or TYPE.MEMBER.
type nameSet map[string]bool

func knownNames(t *testing.T, files map[string]string) nameSet {
	t.Helper()
	known := nameSet{}
	exported := regexp.MustCompile(`(?m)^export (?:\w+ )*(?:function|const|class) (\w+)`)
	for name, content := range files {
		known[path.Base(name)] = true
		switch path.Ext(name) {
		case ".js":
			for _, match := range exported.FindAllStringSubmatch(content, -1) {
				known[match[1]] = true
			}
		case ".go":
			file, err := parser.ParseFile(token.NewFileSet(), name, content, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}

			known.addFile(file)
		}
	}

	return known
}

func (s nameSet) addFile(file *ast.File) {
	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.Ident:
			s[node.Name] = true
		case *ast.SelectorExpr: // covers the names of other modules
			if pkg, ok := node.X.(*ast.Ident); ok {
				s.addPairs(pkg, node.Sel)
			}
		case *ast.ValueSpec:
			for _, name := range node.Names {
				s.addPairs(file.Name, name)
			}
		case *ast.TypeSpec:
			s.addPairs(file.Name, node.Name)
			s.addPairs(node.Name, node.Type)
		case *ast.FuncDecl:
			s.addPairs(file.Name, node.Name)
			if node.Recv != nil {
				s.addPairs(node.Recv, node.Name)
			}

		case *ast.BasicLit: // a JSON key looks like an identifier
			if key, ok := strings.CutPrefix(node.Value, "`json:\""); ok {
				key, _, _ = strings.Cut(key, `"`)
				key, _, _ = strings.Cut(key, ",")
				s[key] = true
			}
		}
	}
}

// addPairs adds each identifier in members, qualified by each identifier in owners.
func (s nameSet) addPairs(owners, members ast.Node) {
	for node := range ast.Preorder(owners) {
		owner, ok := node.(*ast.Ident)
		if !ok {
			continue
		}

		for node := range ast.Preorder(members) {
			if member, ok := node.(*ast.Ident); ok {
				s[owner.Name+"."+member.Name] = true
			}
		}
	}
}

func (s nameSet) hasIdentifier(name string) bool {
	parts := strings.Split(name, ".")
	for i := 1; i < len(parts); i++ {
		if !s[parts[i-1]+"."+parts[i]] {
			return false
		}
	}

	return s[parts[0]]
}
