package structure

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"testing"
)

// cmp.Or(err, f()) looks like a guard, but Go evaluates all arguments first, so f runs even after an error.
func TestCmpOrDoesNotGuardACall(t *testing.T) {
	positions := token.NewFileSet()
	for _, file := range parseRepository(t, positions, ".") {
		for node := range ast.Preorder(file.syntax) {
			if isOrOfErrors(node) {
				t.Errorf("%s: check errors one at a time or use errors.Join, because cmp.Or runs the call even after an error",
					positions.Position(node.Pos()))
			}
		}
	}
}

func TestCmpOrCheckTellsErrorsFromDefaults(t *testing.T) {
	for source, want := range map[string]bool{
		"cmp.Or(err, file.Close())":     true,
		"cmp.Or(err, fs.SkipDir)":       false,
		"cmp.Or(name, defaultName(id))": false,
	} {
		expr, err := parser.ParseExpr(source)
		if err != nil {
			t.Fatal(err)
		}

		if got := isOrOfErrors(expr); got != want {
			t.Errorf("%s: got %t, want %t", source, got, want)
		}
	}
}

// isOrOfErrors recognizes cmp.Or(err, f()). Without type information, it goes by the name of the first argument.
func isOrOfErrors(node ast.Node) bool {
	call, ok := node.(*ast.CallExpr)
	if !ok || types.ExprString(call.Fun) != "cmp.Or" || len(call.Args) < 2 {
		return false
	}

	_, isCall := call.Args[1].(*ast.CallExpr)
	return isCall && types.ExprString(call.Args[0]) == "err"
}
