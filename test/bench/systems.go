package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/internal/poll"
)

// system is three nodes, each in a process of its own. The clients run in the leader's process, so that only
// commits are measured.
type system struct {
	name  string
	nodes []*child
}

// startLimit bounds how long a system may take to elect a leader or to add a voter.
const startLimit = time.Minute

// startCluster starts three nodes of Muster as child processes. The first creates the cluster, and each of the others
// joins with a token and becomes a voter before the next starts.
func startCluster(ctx context.Context, r *run) (_ *system, err error) {
	s := &system{name: "muster"}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.stop())
		}
	}()

	a := memberArgs{Store: r.store}
	for i := range 3 {
		a.Name = fmt.Sprintf("node-%d", i)
		a.Dir = filepath.Join(r.dir, a.Name)
		if i > 0 {
			if err := s.nodes[0].call(ctx, "token", nil, &a.Token); err != nil {
				return nil, err
			}
		}

		c, err := spawn(ctx, "member", a.Name, a)
		if err != nil {
			return nil, err
		}

		s.nodes = append(s.nodes, c)
		err = poll.Wait(ctx, fmt.Sprintf("%d voters", i+1), startLimit, func(context.Context) (bool, error) {
			var st nodeState
			if err := s.nodes[0].call(ctx, "state", nil, &st); err != nil {
				return false, poll.Permanent(err)
			}

			return st.Voters == i+1, nil
		})
		if err != nil {
			return nil, err
		}
	}

	return s, nil
}

// startBare starts three nodes of plain Raft as child processes, and bootstraps a cluster with all of them as voters.
func startBare(ctx context.Context, r *run) (_ *system, err error) {
	s := &system{name: "hashicorp/raft"}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.stop())
		}
	}()

	var servers raft.Configuration
	for i := range 3 {
		name := fmt.Sprintf("bare-%d", i)
		c, err := spawn(ctx, "bare", name, bareArgs{Name: name, Dir: filepath.Join(r.dir, name), Store: r.store})
		if err != nil {
			return nil, err
		}

		s.nodes = append(s.nodes, c)
		var addr raft.ServerAddress
		if err := c.call(ctx, "addr", nil, &addr); err != nil {
			return nil, err
		}

		servers.Servers = append(servers.Servers, raft.Server{ID: raft.ServerID(name), Address: addr})
	}

	return s, s.nodes[0].call(ctx, "bootstrap", servers, nil)
}

// load lets clients commit on the leader.
func (s *system) load(ctx context.Context, a loadArgs) (res loadResult, err error) {
	leader := -1
	err = poll.Wait(ctx, "a leader of "+s.name, startLimit, func(context.Context) (bool, error) {
		for i, c := range s.nodes {
			var st nodeState
			if err := c.call(ctx, "state", nil, &st); err != nil {
				return false, poll.Permanent(err)
			}

			if st.Leader {
				leader = i
			}
		}

		return leader >= 0, nil
	})
	if err != nil {
		return res, err
	}

	return res, s.nodes[leader].call(ctx, "load", a, &res)
}

func (s *system) stop() error {
	var errs []error
	for _, c := range s.nodes {
		errs = append(errs, c.end())
	}

	return errors.Join(errs...)
}
