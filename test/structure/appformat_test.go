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
		if isProductSource(name) && path.Ext(name) == ".go" && mention.MatchString(content) {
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
	isCode := path.Ext(name) == ".go" || path.Ext(name) == ".js"
	return isCode && !strings.HasSuffix(name, "_test.go") && !under(name, "test", "core/coretest", "api/ui/static/vendor")
}

func TestOnlyTheTranslationNamesTheFormats(t *testing.T) {
	t.Parallel()
	inCode := regexp.MustCompile(`(?i)format"?:? ?[12]\b|\("format"|== "format"|\.format [!=]== \d`)
	inText := regexp.MustCompile(`(?i)format"?:? ?2\b`)
	for name, content := range sources(t, os.DirFS("../..")) {
		found := ""
		switch {
		case under(name, "core/comodit", "api/ui/static/comodit.js"):
		case isProductSource(name):
			found = inCode.FindString(content)
		case path.Ext(name) == ".md", under(name, "examples", "library/applications"):
			found = inText.FindString(content)
		}

		if found != "" {
			t.Errorf("%s has %q", name, found)
		}
	}
}
