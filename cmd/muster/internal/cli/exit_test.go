package cli

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
)

func TestStatusWithoutLeaderSaysWhatToDo(t *testing.T) {
	t.Parallel()
	st := spec.ClusterStatus{Members: []spec.ClusterMember{
		{Name: "n1", Voter: true},
		{Name: "n2", Voter: true, State: "unreachable"},
	}}

	if err := healthError(st); err == nil || !strings.Contains(err.Error(), "--join") {
		t.Errorf("with a member that does not answer: %v", err)
	}
}
