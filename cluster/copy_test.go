package cluster_test

import (
	"bytes"
	"testing"

	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
)

func TestCopyKeepsItsOwnIdentityUntilAPlainRestore(t *testing.T) {
	t.Parallel()
	production := clustertest.New(t, 1)
	spare := clustertest.New(t, 1)
	original := production.Node(0)
	keys := exportedKeys(t, production)
	pin := busPin(t, original)
	update(t, original, increment("data"))
	snapshot := saveSnapshot(t, original)

	err := original.RestoreAsCopy(t.Context(), bytes.NewReader(snapshot), nil)
	if model.CodeOf(err) != model.Conflict || original.IsCopy() {
		t.Fatalf("turning a cluster into a copy of itself: %v", err)
	}

	waitKey(t, spare)
	id := spare.Node(0).ClusterID()
	for range 2 { // a copy can be restored again
		must(t, spare.Node(0).RestoreAsCopy(t.Context(), bytes.NewReader(snapshot), keys))
	}

	spare.Kill(0)
	spare.Restart(0)
	n := spare.Node(0)
	view, err := n.View(t.Context())
	must(t, err)
	if count(view, "data") != 1 || n.ClusterID() != id || n.CopyOf() != original.ClusterID() {
		t.Errorf("the cluster %s has the ID %s, is a copy of %q and has the value %d",
			id, n.ClusterID(), n.CopyOf(), count(view, "data"))
	}

	if err := dialBus(n, busPin(t, n)); err != nil || dialBus(n, pin) == nil {
		t.Errorf("the copy's bus must work, but not for the original's agents: %v", err)
	}

	must(t, n.RestoreSealed(t.Context(), bytes.NewReader(snapshot), keys))
	poll.Until(t, "the bus to accept the original's agents", func() bool { return dialBus(n, pin) == nil })
	if n.IsCopy() || n.ClusterID() != original.ClusterID() {
		t.Errorf("after a plain restore, the cluster has the ID %s and is a copy of %q", n.ClusterID(), n.CopyOf())
	}
}
