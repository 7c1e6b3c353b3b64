// Package structure checks rules that apply to all Go source files of the repository and that no linter covers.
package structure

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"
)

// sourceFile is a parsed Go file. Its path is relative to the root of the repository.
type sourceFile struct {
	path   string
	syntax *ast.File
}

// parseRepository parses the hand-written Go files below dir, whatever their build tags or module.
func parseRepository(t *testing.T, positions *token.FileSet, dir string) []sourceFile {
	t.Helper()
	repository := os.DirFS("../..")

	var files []sourceFile
	err := fs.WalkDir(repository, dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		if entry.IsDir() && isIgnoredDirectory(name) {
			return fs.SkipDir
		}

		if path.Ext(name) != ".go" {
			return nil
		}

		source, err := fs.ReadFile(repository, name)
		if err != nil {
			return err
		}

		syntax, err := parser.ParseFile(positions, name, source, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}

		if !ast.IsGenerated(syntax) {
			files = append(files, sourceFile{path: name, syntax: syntax})
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	if len(files) == 0 {
		t.Fatalf("found no Go files in %s", dir)
	}

	return files
}

func isIgnoredDirectory(dir string) bool {
	name := path.Base(dir)
	isHidden := name != "." && strings.HasPrefix(name, ".")
	return isHidden || name == "testdata" || name == "node_modules"
}
