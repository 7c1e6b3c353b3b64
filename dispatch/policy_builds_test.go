package dispatch

import (
	"slices"
	"testing"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/slicesx"
)

func TestPolicyListsBuildsBeforeTheServices(t *testing.T) {
	t.Parallel()
	groups := withReactions([]wire.RuleGroup{{Type: "git"}, {Type: "services"}},
		[]plan.Reaction{{Handles: "reload"}, {Handles: "build", Builds: true}})
	order := slicesx.Map(groups, func(group wire.RuleGroup) string { return group.Type + group.Handles })
	if !slices.Equal(order, []string{"git", "build", "services", "reload"}) || !groups[1].Builds {
		t.Errorf("the groups are %+v", groups)
	}
}
