package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/heap"
)

// The log stores of Raft.
const (
	storeBolt = storage.Bolt
	storeWAL  = storage.WAL
)

// memberArgs configures a node of Muster.
type memberArgs struct {
	Name, Dir, Store, Token string
}

// timing returns long election timeouts for both systems, since six nodes share the machine and elections are
// not measured here. They do not slow down commits.
func timing() cluster.Timing {
	return cluster.Timing{Heartbeat: 2 * time.Second, LeaderLease: time.Second}
}

// member is a node of Muster with clients in the same process.
type member struct {
	node  *cluster.Node
	value string
	count []int64 // number of acknowledged commits of each client
}

// newMember starts a node of Muster's cluster layer, without API or agents, from JSON-encoded memberArgs. Its only
// table holds the benchmark's rows.
func newMember(ctx context.Context, raw json.RawMessage) (part, error) {
	a, err := decode[memberArgs](raw)
	if err != nil {
		return nil, err
	}

	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("opening a port: %w", err)
	}

	cfg := cluster.Config{
		Name:      a.Name,
		DataDir:   a.Dir,
		Listener:  ln,
		Timing:    timing(),
		RaftStore: a.Store,
		Tables:    []state.TableDef{state.Define[benchRow](state.TableOptions[benchRow]{})},
		Log: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})).With("node",
			a.Name),
	}

	cfg.Bootstrap.Token = a.Token
	defer heap.Loading()() // as muster server does

	n, err := cluster.Open(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("starting a node: %w", err)
	}

	return &member{node: n, value: text()}, nil
}

// nodeState is the state that a node of either system reports.
type nodeState struct {
	Leader bool
	Voters int
}

func (m *member) do(ctx context.Context, what string, raw json.RawMessage) (any, error) {
	switch what {
	case "token":
		return m.node.CreateJoinToken(ctx, time.Hour)
	case "state":
		s, err := m.node.Status(ctx)
		return nodeState{Leader: m.node.IsLeader(), Voters: s.Voters}, err
	case "load":
		a, err := decode[loadArgs](raw)
		if err != nil {
			return nil, err
		}

		m.count = append(m.count, make([]int64, max(0, a.Clients-len(m.count)))...)
		return drive(ctx, a, m.commit)
	}

	return nil, fmt.Errorf("a node has no operation %s", what)
}

// commit reads a row and writes it with its version increased. The version must match the number of this
// client's acknowledged commits: a lost commit, or one that took effect twice, ends the benchmark.
func (m *member) commit(ctx context.Context, client int) (bool, error) {
	err := m.node.Update(ctx, func(tx *state.Tx) error {
		next := newRow(client, m.value)
		if before, ok := state.Get[benchRow](tx, next.Key()); ok {
			next.Version = before.Version
		}

		if int64(next.Version) != m.count[client] {
			return fmt.Errorf("client %d has %d acknowledged commits, and its row has %d", client, m.count[client], next.Version)
		}

		next.Version++
		return state.Put(tx, next)
	})
	if model.CodeOf(err) == model.Unavailable {
		return false, nil
	}

	if err == nil {
		m.count[client]++
	}

	return err == nil, err
}

func (m *member) close() error { return m.node.Abort() }
