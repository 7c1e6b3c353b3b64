package cluster

import (
	"io"
	"testing"

	"github.com/hashicorp/raft"
)

func TestLastEntryTermComesFromSnapshotWhenLogHasNothingNewer(t *testing.T) {
	for name, test := range map[string]struct {
		log  []*raft.Log
		want uint64
	}{
		"empty log":                {want: 3},
		"log behind the snapshot":  {log: []*raft.Log{{Index: 9, Term: 2, Type: raft.LogNoop}}, want: 3},
		"entry after the snapshot": {log: []*raft.Log{{Index: 11, Term: 4, Type: raft.LogNoop}}, want: 4},
	} {
		t.Run(name, func(t *testing.T) {
			store := raft.NewInmemStore()
			if err := store.StoreLogs(test.log); err != nil {
				t.Fatal(err)
			}

			_, transport := raft.NewInmemTransport("")
			snapshots := raft.NewInmemSnapshotStore()
			sink, err := snapshots.Create(raft.SnapshotVersionMax, 10, 3, raft.Configuration{}, 1, transport)
			if err != nil {
				t.Fatal(err)
			}

			if err := sink.Close(); err != nil {
				t.Fatal(err)
			}

			config := raft.DefaultConfig()
			config.LocalID = "node"
			config.LogOutput = io.Discard
			config.NoSnapshotRestoreOnStart = true
			node, err := raft.NewRaft(config, &raft.MockFSM{}, store, store, snapshots, transport)
			if err != nil {
				t.Fatal(err)
			}
			defer node.Shutdown()

			if got := lastEntryTerm(node.Stats()); got != test.want {
				t.Errorf("term %d, want %d", got, test.want)
			}
		})
	}
}
