package structure

import (
	"go/types"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

// Many types have a field called Format, so this needs the type checker.
func TestOnlyTheTranslationReadsAnApplicationsFormat(t *testing.T) {
	t.Parallel()
	var candidates []string
	mention := regexp.MustCompile(`\.Format\b[^(]|\bFormat:`)
	for name, content := range sources(t, os.DirFS("../..")) {
		if isProductSource(name) && mention.MatchString(content) {
			candidates = append(candidates, module+path.Dir(name))
		}
	}

	loaded, err := packages.Load(&packages.Config{Mode: packages.LoadSyntax}, candidates...)
	if err != nil || packages.PrintErrors(loaded) > 0 {
		t.Fatalf("loading the packages: %v", err)
	}

	sawTranslation := false
	for _, pkg := range loaded {
		for ident, object := range pkg.TypesInfo.Uses {
			switch {
			case !isApplicationFormat(object):
			case pkg.PkgPath == module+"core/comodit/appformat":
				sawTranslation = true
			default:
				t.Errorf("%s uses the format: use a field of model.Behavior", pkg.Fset.Position(ident.Pos()))
			}
		}
	}

	if !sawTranslation {
		t.Error("the check doesn't even find the uses in appformat")
	}
}

func isApplicationFormat(object types.Object) bool {
	if object.Name() != "Format" || object.Pkg().Path() != module+"fsm/model" {
		return false
	}

	application := object.Pkg().Scope().Lookup("Application").Type()
	field, _, _ := types.LookupFieldOrMethod(application, true, object.Pkg(), "Format")
	return field == object
}

func isProductSource(name string) bool {
	return path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go") && !under(name, "test", "core/coretest")
}
