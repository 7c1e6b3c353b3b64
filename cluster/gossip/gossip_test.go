package gossip_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/muster-hq/muster/cluster/gossip"
)

func TestMembersFollowJoinAndLeave(t *testing.T) {
	a := start(t, "alfa", "c1", 1)
	b := start(t, "bravo", "c1", 1)
	if err := b.Join([]string{a.Addr()}); err != nil {
		t.Fatal(err)
	}

	waitMembers(t, a, "alfa:8001 alfa:8000", "bravo:8001 bravo:8000")
	if err := b.Close(5 * time.Second); err != nil {
		t.Fatal(err)
	}

	waitMembers(t, a, "alfa:8001 alfa:8000")
}

func TestOtherClustersAreIgnored(t *testing.T) {
	a := start(t, "alfa", "c1", 1)
	for name, b := range map[string]*started{"key": start(t, "bravo", "c1", 2), "label": start(t, "carol", "c2", 1)} {
		if err := b.Join([]string{a.Addr()}); err == nil {
			t.Errorf("another %s: joined", name)
		}
	}

	// A node that gets in nevertheless, for example over a version without labels, is not listed.
	for name, meta := range map[string]string{
		"dave":  `{"c":"c2","a":"dave:8001"}`,
		"erin":  `{"a":"erin:8001"}`,
		"frank": `{"c":"c1","a":"nowhere"}`,
	} {
		a.NotifyJoin(&memberlist.Node{Name: name, Meta: []byte(meta)})
	}

	if m := a.Members(); len(m) != 1 {
		t.Errorf("members %+v", m)
	}
}

func TestAddressInUseIsRefused(t *testing.T) {
	a := start(t, "alfa", "c1", 1)
	_, err := gossip.Start(gossip.Config{
		Name: "x",
		Bind: a.Addr(),
		Key:  make([]byte, 32),
		Meta: gossip.Meta{ClusterAddr: "x:1"},
	})
	if err == nil {
		t.Error("two on one port")
	}

	if _, err := gossip.Start(gossip.Config{Name: "x", Bind: "nonsense"}); err == nil {
		t.Error("took an address without port")
	}
}

type started struct {
	*gossip.Gossip
	changed chan struct{}
}

func start(t *testing.T, name, cluster string, key byte) *started {
	t.Helper()
	changed := make(chan struct{}, 100)
	g, err := gossip.Start(gossip.Config{
		Name:    name,
		Bind:    "127.0.0.1:0",
		Key:     bytes.Repeat([]byte{key}, 32),
		Changed: func() { changed <- struct{}{} },
		Meta:    gossip.Meta{Cluster: cluster, ClusterAddr: name + ":8001", APIAddr: name + ":8000"},
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = g.Close(0) })
	return &started{g, changed}
}

// waitMembers waits until a node lists exactly the members with these addresses. Each change must be reported.
func waitMembers(t *testing.T, g *started, want ...string) {
	t.Helper()
	deadline := time.After(60 * time.Second)
	for {
		var got []string
		for _, m := range g.Members() {
			got = append(got, m.ClusterAddr+" "+m.APIAddr)
		}

		if slices.Equal(got, want) {
			return
		}

		select {
		case <-g.changed:
		case <-deadline:
			t.Fatalf("members %q, want %q", got, want)
		}
	}
}
