package model_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestOnlyValidEntriesAreNamedAfterTheirTree(t *testing.T) {
	if got := model.DeclaredName("t/d/50% a"); got != "t" {
		t.Errorf("got %q, want t", got)
	}

	for _, name := range []string{"plain", "/a", "t/", "t/../a", "t/a\nb", "t/\u202ea", "t/" + strings.Repeat("a", 5000)} {
		if got := model.DeclaredName(name); got != name {
			t.Errorf("%.20q counts as an entry of %q", name, got)
		}
	}
}

func TestExpensiveTemplatePatternsAreRefused(t *testing.T) {
	for name, c := range map[string]struct {
		patterns []string
		isValid  bool
	}{
		"some wildcards": {slices.Repeat([]string{"*.conf"}, 20), true},
		"many paths":     {slices.Repeat([]string{"etc/nginx/site.conf"}, 500), true},
		"many wildcards": {slices.Repeat([]string{"*b"}, 10_000), false},
		"a long pattern": {[]string{"*[" + strings.Repeat("b", 10_000) + "]"}, false},
	} {
		trees := []model.Tree{{Name: "t", Path: "/t", Templates: c.patterns}}
		app := model.ApplicationRow{Document: model.Application{Name: "a", Trees: trees}}
		app.ExpandTree(&trees[0], []model.TreeEntry{{Path: strings.Repeat("a", 100), Mode: 0o644, Digest: "d"}})

		err := app.Document.Validate()
		if (err == nil) != c.isValid || (err != nil && !strings.Contains(err.Error(), "comparisons")) {
			t.Errorf("%s: %.200v", name, err)
		}
	}
}
