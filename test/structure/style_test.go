package structure

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// The advice that is printed for each construct that we avoid.
const (
	packedAssignment = "write one assignment per statement"
	hiddenAssignment = "move the assignment out of the if statement, because the condition does not test it"
	mixedCondition   = "put parentheses around && inside ||"
	longCondition    = "name the parts of a condition that has more than four operands"
	orOfErrors       = "check errors one at a time or use errors.Join, because cmp.Or runs the call even after an error"
	continuedChain   = "return on the first error, and move steps that share their error handling into a function"
)

// maxOperands is the number of && and || operands that the condition of an if statement may have outside of tests.
const maxOperands = 4

func TestCodeAvoidsCompressedConstructs(t *testing.T) {
	positions := token.NewFileSet()
	for _, file := range parseRepository(t, positions, ".") {
		for _, problem := range findStyleProblems(file.syntax) {
			// A test often compares many fields of one result in a single condition, and checks a series of steps once.
			isAllowedInTests := problem.advice == longCondition || problem.advice == continuedChain
			if isAllowedInTests && strings.HasSuffix(file.path, "_test.go") {
				continue
			}

			t.Errorf("%s: %s", positions.Position(problem.pos), problem.advice)
		}
	}
}

func TestStyleCheckRecognizesEachConstruct(t *testing.T) {
	for statement, want := range map[string][]string{
		"a, b = x, y":                          {packedAssignment},
		"a, b = b, a":                          nil,
		"a, b = f()":                           nil,
		"for i, j := 0, n; i < j; i++ {}":      nil,
		"if a = f(); b {}":                     {hiddenAssignment},
		"if err = f(); err != nil {}":          nil,
		"_ = a && b || c":                      {mixedCondition},
		"_ = (a && b) || c":                    nil,
		"if a && b && (c || d || e) {}":        {longCondition},
		"if a && b && c && d {}":               nil,
		"return cmp.Or(err, file.Close())":     {orOfErrors},
		"return cmp.Or(name, defaultName(id))": nil,

		"if err == nil { err = f() }":              {continuedChain},
		"if err == nil { g(); a, err = f() }":      {continuedChain},
		"if err = f(); err == nil { err = g() }":   {continuedChain},
		"if err == nil { err = f() } else { g() }": nil,
		"if err == nil && a { err = f() }":         nil,
		"if err == nil { err := f() }":             nil,
		"if err == nil { a = f() }":                nil,
		"if err != nil { err = f() }":              nil,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p; func _() {"+statement+"}", 0)
		if err != nil {
			t.Fatal(err)
		}

		var got []string
		for _, problem := range findStyleProblems(file) {
			got = append(got, problem.advice)
		}

		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", statement, got, want)
		}
	}
}

type styleProblem struct {
	pos    token.Pos
	advice string
}

func findStyleProblems(file *ast.File) []styleProblem {
	var problems []styleProblem
	report := func(found bool, node ast.Node, advice string) {
		if found {
			problems = append(problems, styleProblem{pos: node.Pos(), advice: advice})
		}
	}

	// The header of a for loop has room for only one statement in each position.
	inLoopHeader := map[ast.Stmt]bool{}
	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.ForStmt:
			inLoopHeader[node.Init] = true
			inLoopHeader[node.Post] = true
		case *ast.AssignStmt:
			report(len(node.Rhs) > 1 && !isSwap(node) && !inLoopHeader[node], node, packedAssignment)
		case *ast.IfStmt:
			report(hasHiddenAssignment(node), node, hiddenAssignment)
			report(countOperands(node.Cond) > maxOperands, node, longCondition)
			report(continuesOnSuccess(node), node, continuedChain)
		case *ast.BinaryExpr:
			report(node.Op == token.LOR && (isAnd(node.X) || isAnd(node.Y)), node, mixedCondition)
		case *ast.CallExpr:
			report(isOrOfErrors(node), node, orOfErrors)
		}
	}

	return problems
}

func isSwap(assignment *ast.AssignStmt) bool {
	if len(assignment.Lhs) != 2 {
		return false
	}

	return types.ExprString(assignment.Lhs[0]) == types.ExprString(assignment.Rhs[1]) &&
		types.ExprString(assignment.Lhs[1]) == types.ExprString(assignment.Rhs[0])
}

// hasHiddenAssignment reports whether the initializer of an if statement assigns only to variables that the condition
// does not read.
func hasHiddenAssignment(statement *ast.IfStmt) bool {
	assignment, ok := statement.Init.(*ast.AssignStmt)
	if !ok || assignment.Tok == token.DEFINE {
		return false
	}

	for node := range ast.Preorder(statement.Cond) {
		read, ok := node.(ast.Expr)
		if !ok {
			continue
		}

		for _, target := range assignment.Lhs {
			if types.ExprString(target) == types.ExprString(read) {
				return false
			}
		}
	}

	return true
}

// continuesOnSuccess recognizes if err == nil { err = f() } without an else branch.
func continuesOnSuccess(statement *ast.IfStmt) bool {
	if statement.Else != nil || types.ExprString(statement.Cond) != "err == nil" {
		return false
	}

	isErr := func(target ast.Expr) bool { return types.ExprString(target) == "err" }
	return slices.ContainsFunc(statement.Body.List, func(step ast.Stmt) bool {
		assignment, ok := step.(*ast.AssignStmt)
		return ok && assignment.Tok == token.ASSIGN && slices.ContainsFunc(assignment.Lhs, isErr)
	})
}

func isAnd(expr ast.Expr) bool {
	binary, ok := expr.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}

func countOperands(expr ast.Expr) int {
	binary, ok := ast.Unparen(expr).(*ast.BinaryExpr)
	if !ok || (binary.Op != token.LAND && binary.Op != token.LOR) {
		return 1
	}

	return countOperands(binary.X) + countOperands(binary.Y)
}

// isOrOfErrors recognizes cmp.Or(err, f()). Without type information, it goes by the name of the first argument.
func isOrOfErrors(call *ast.CallExpr) bool {
	if types.ExprString(call.Fun) != "cmp.Or" || len(call.Args) < 2 || types.ExprString(call.Args[0]) != "err" {
		return false
	}

	_, isCall := call.Args[1].(*ast.CallExpr)
	return isCall
}
