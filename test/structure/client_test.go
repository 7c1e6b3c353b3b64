package structure

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// untypedCallers returns the functions that may name a fixed route in a client.Op.
func untypedCallers() []string {
	return []string{
		// These let session.fill take the level, path or query from flags.
		"callForChange", "listRollouts", "namesForWord", "queryView", "revert", "revertToTime", "runHostCommand",
		"runWorkflow", "selectionRequest", "showPromotionDiff",

		// These print the server's JSON, including the fields that this version doesn't know.
		"cloneHost", "fetchClusterStatus", "listChanges", "listUsage", "readTokens",

		// These send only some fields of an object.
		"createSiteOrganization", "discovery", "environmentGates", "hostLabel",

		// This refuses the fields that the typed client would drop.
		"exportSite",

		// This repeats a query parameter.
		"promote",

		// This shares its code with commands that declare the route.
		"warnOverridden",
	}
}

func TestProgramsUseTheTypedClientForFixedRoutes(t *testing.T) {
	positions := token.NewFileSet()
	var found []string
	for _, file := range parseRepository(t, positions, "cmd") {
		for _, declaration := range file.syntax.Decls {
			function, ok := declaration.(*ast.FuncDecl)
			if !ok || strings.HasSuffix(file.path, "_test.go") {
				continue
			}

			if !slices.ContainsFunc(slices.Collect(ast.Preorder(function)), isFixedOperation) {
				continue
			}

			name := function.Name.Name
			found = append(found, name)
			if !slices.Contains(untypedCallers(), name) {
				t.Errorf("%s: %s names a route in a client.Op: call the route's method instead",
					positions.Position(function.Pos()), name)
			}
		}
	}

	for _, name := range untypedCallers() {
		if !slices.Contains(found, name) {
			t.Errorf("%s no longer needs an exception: remove it from untypedCallers", name)
		}
	}
}

// isFixedOperation reports whether a node makes a client.Op whose name and level are known at compile time.
func isFixedOperation(node ast.Node) bool {
	if call, ok := node.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "s.operation" {
		_, isConstant := call.Args[0].(*ast.BasicLit)
		return isConstant
	}

	literal, ok := node.(*ast.CompositeLit)
	if !ok || literal.Type == nil || types.ExprString(literal.Type) != "client.Op" {
		return false
	}

	isConstant := map[string]bool{"Level": true}
	for _, element := range literal.Elts {
		if field, ok := element.(*ast.KeyValueExpr); ok {
			_, isConstant[types.ExprString(field.Key)] = field.Value.(*ast.BasicLit)
		}
	}

	return isConstant["Name"] && isConstant["Level"]
}
