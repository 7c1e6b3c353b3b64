package cli

import (
	"context"

	"github.com/muster-hq/muster/fsm/model"
)

// release is the revision that apply, promote or revert has made.
type release struct {
	org     string
	rollout string // ID of its rollout, or "" if it changes no host
}

// releaseHosts returns the hosts of the rollout that now delivers the command's revision, by environment.
func (s *session) releaseHosts(ctx context.Context) (map[string][]model.RolloutHost, error) {
	id := s.release.rollout
	if successor := s.rollout.Successors()[id]; successor != "" {
		id = successor
	}

	if id == "" {
		return nil, nil
	}

	// The rollout is not found if the user may read none of its hosts.
	hosts, err := s.cl.ListRolloutHosts(ctx, s.release.org, id)
	if err != nil && model.CodeOf(err) != model.NotFound {
		return nil, err
	}

	byEnvironment := map[string][]model.RolloutHost{}
	for _, host := range hosts {
		byEnvironment[host.Environment] = append(byEnvironment[host.Environment], host)
	}

	return byEnvironment, nil
}
