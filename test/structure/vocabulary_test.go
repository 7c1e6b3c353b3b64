package structure

import (
	"go/ast"
	"go/token"
	"regexp"
	"strings"
	"testing"
)

// TestMessagesAvoidInternalWords checks the packages that describe changes, tasks, results and reasons for waiting.
func TestMessagesAvoidInternalWords(t *testing.T) {
	replacements := map[*regexp.Regexp]string{
		regexp.MustCompile(`\b(a|its|their|host's) turn\b`):                       "say what the host waits for",
		regexp.MustCompile(`\bExpand |\bbe expanded\b`):                           "write render",
		regexp.MustCompile(`\bExecute |\bat work\b`):                              "write run",
		regexp.MustCompile(`\b[Rr]ebuild `):                                       "write reapply",
		regexp.MustCompile(` complian(t|ce)\b`):                                   "write drift, or in sync",
		regexp.MustCompile(`\b(an order|no orders)\b`):                            "write change",
		regexp.MustCompile(`\bits description\b`):                                 "write desired state",
		regexp.MustCompile(`\breaches the bus\b`):                                 "write connects",
		regexp.MustCompile(`\b(Update resources|Apply command|Switch services) `): "say what happens on the host",
	}

	positions := token.NewFileSet()
	for _, dir := range []string{"core/change", "core/host", "core/document", "fsm/model", "cmd/muster/internal/cli"} {
		for _, file := range parseRepository(t, positions, dir) {
			if strings.HasSuffix(file.path, "_test.go") {
				continue
			}

			for node := range ast.Preorder(file.syntax) {
				literal, ok := node.(*ast.BasicLit)
				if !ok {
					continue
				}

				for pattern, advice := range replacements {
					if word := pattern.FindString(literal.Value); word != "" {
						t.Errorf("%s: users don't know %q: %s", positions.Position(literal.Pos()), word, advice)
					}
				}
			}
		}
	}
}
