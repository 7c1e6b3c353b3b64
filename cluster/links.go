package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/internal/sleep"
	"github.com/muster-hq/muster/internal/slicesx"
)

// unreachableVoters handles opLinks. It tests the named voters, and returns the sorted names of any that don't respond.
func (n *Node) unreachableVoters(ctx context.Context, names []string) []string {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Attempt)
	defer cancel()

	var mu sync.Mutex
	var wg sync.WaitGroup
	var unreachable []string
	for _, s := range n.otherVoters() {
		if !slices.Contains(names, nameOf(s.ID)) {
			continue
		}

		wg.Go(func() {
			if _, err := n.rpc.call(ctx, string(s.Address), opTerm, []byte(s.ID)); err != nil {
				mu.Lock()
				defer mu.Unlock()
				unreachable = append(unreachable, nameOf(s.ID))
			}
		})
	}

	wg.Wait()
	slices.Sort(unreachable)
	return unreachable
}

// brokenLinks lists, by the name of a voter, the voters that it can't reach.
type brokenLinks map[string][]string

// testLinks asks each voter named in from whether it reaches the voters named in to. The result has no entry for a
// voter that doesn't respond.
func (n *Node) testLinks(ctx context.Context, from, to []string) brokenLinks {
	ctx, cancel := context.WithTimeout(ctx, 2*n.cfg.Timing.Attempt)
	defer cancel()

	var mu sync.Mutex
	var wg sync.WaitGroup
	links := brokenLinks{}
	for _, s := range n.servers() {
		name := nameOf(s.ID)
		if !slices.Contains(from, name) {
			continue
		}

		wg.Go(func() {
			var unreachable []string
			if s.ID == n.serverID() {
				unreachable = n.unreachableVoters(ctx, to)
			} else {
				response, err := n.rpc.call(ctx, string(s.Address), opLinks, []byte(strings.Join(to, " ")))
				if err != nil {
					return
				}

				unreachable = strings.Fields(string(response))
			}

			mu.Lock()
			defer mu.Unlock()
			links[name] = unreachable
		})
	}

	wg.Wait()
	return links
}

// connected returns the size of a group of voters that all reach each other. It may not find the largest group, which
// errs on the safe side.
func (b brokenLinks) connected() int {
	var group []string
	for _, name := range slices.Sorted(maps.Keys(b)) {
		isCutFrom := func(other string) bool { return slices.Contains(b[name], other) || slices.Contains(b[other], name) }
		if !slices.ContainsFunc(group, isCutFrom) {
			group = append(group, name)
		}
	}

	return len(group)
}

// setFailureTolerance sets s.FailureTolerance, and adds a problem for each broken link between healthy voters.
//
// Followers normally talk only to the leader. Two followers that can't reach each other are therefore healthy, but
// they couldn't elect a new leader, so only one of them counts.
func (n *Node) setFailureTolerance(ctx context.Context, s *Status) {
	var healthy []string
	for _, m := range s.Members {
		if m.Voter && m.Healthy {
			healthy = append(healthy, m.Name)
		}
	}

	links := n.testLinks(ctx, healthy, healthy)
	for _, name := range healthy {
		if unreachable := links[name]; len(unreachable) > 0 {
			s.addProblem(fmt.Sprintf("%s cannot reach %s: check the network and the firewalls between their cluster ports",
				name, strings.Join(unreachable, ", ")))
		}
	}

	quorum := s.Voters/2 + 1
	s.FailureTolerance = max(links.connected()-quorum, -1)
	if s.Leader == "" {
		s.FailureTolerance = min(s.FailureTolerance, 0)
	}
}

// unreachableChecks is how many tests in a row must find the leader unreachable before it gives up its leadership.
const unreachableChecks = 3

// watchOwnLinks is the duty that transfers the leadership if most voters can't connect to this node. Raft would keep
// such a leader, because the leader opens raft's connections, but no follower could forward a read or a write.
func (n *Node) watchOwnLinks(ctx context.Context, _ *Lead) error {
	failures := 0
	for sleep.For(ctx, healthInterval) {
		others := slicesx.Map(n.otherVoters(), func(s raft.Server) string { return nameOf(s.ID) })

		cutOff := 0
		for _, unreachable := range n.testLinks(ctx, others, []string{n.cfg.Name}) {
			if len(unreachable) > 0 {
				cutOff++
			}
		}

		if cutOff < n.quorum() {
			failures = 0
			continue
		}

		failures++
		if failures >= unreachableChecks {
			const reason = "most voters cannot connect to this node"
			n.log.Warn("transferring leadership: " + reason)
			n.tryHandOver(ctx, reason)
		}
	}

	return ctx.Err()
}
