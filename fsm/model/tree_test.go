package model_test

import (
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
