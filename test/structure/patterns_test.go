package structure

import (
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"regexp"
	"testing"
)

// An expression of pattern.Lazy may first be compiled on a rare kind of machine, where a mistake would crash the agent.
func TestLazyPatternsCompile(t *testing.T) {
	positions := token.NewFileSet()
	found := 0
	for _, file := range parseRepository(t, positions, ".") {
		for node := range ast.Preorder(file.syntax) {
			call, ok := node.(*ast.CallExpr)
			if !ok || types.ExprString(call.Fun) != "pattern.Lazy" {
				continue
			}

			found++
			argument, err := types.Eval(token.NewFileSet(), nil, token.NoPos, types.ExprString(call.Args[0]))
			if err != nil {
				t.Errorf("%s: use only literals in the expression: %v", positions.Position(call.Pos()), err)
				continue
			}

			if _, err := regexp.Compile(constant.StringVal(argument.Value)); err != nil {
				t.Errorf("%s: %v", positions.Position(call.Pos()), err)
			}
		}
	}

	if found == 0 {
		t.Error("found no call of pattern.Lazy")
	}
}
