package structure

import (
	"go/token"
	"strings"
	"testing"
)

// Every other package may import the packages in internal, so they must not import any of them in turn. The rule
// includes their tests.
func TestInternalImportsNothingAboveIt(t *testing.T) {
	for _, file := range parseRepository(t, token.NewFileSet(), "internal") {
		for _, spec := range file.syntax.Imports {
			imported, isOurs := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module)
			if isOurs && !strings.HasPrefix(imported, "internal/") {
				t.Errorf("%s imports %s: move the package out of internal, or pass in what it needs", file.path, imported)
			}
		}
	}
}
