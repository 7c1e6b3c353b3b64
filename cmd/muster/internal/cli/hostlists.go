package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// listGap is a host that lacks the current members of a host list. It has no name if the user may not see it.
type listGap struct {
	key string // of the list, or "" if the user may not see it
	spec.ListReader
}

func (g listGap) String() string {
	list := "a host list"
	if g.key != "" {
		list = "the host list " + g.key
	}

	if g.Host == "" {
		return output.OneLine(hiddenHost + " lacks " + list)
	}

	line := fmt.Sprintf("%s/%s lacks %s: %s", g.Environment, g.Host, list, g.Reason)
	return output.OneLine(strings.TrimSuffix(line, ": "))
}

// listGaps returns the hosts that lack a host list, if concerns is true for them or for a member of that list.
func (s *session) listGaps(ctx context.Context, org string, concerns func(spec.HostOfList) bool) ([]listGap, error) {
	lists, err := s.cl.ListUndeliveredLists(ctx, org)
	if err != nil {
		return nil, err
	}

	var gaps []listGap
	for _, list := range lists {
		hasMember := slices.ContainsFunc(list.Members, concerns)
		for _, reader := range list.Readers {
			if hasMember || concerns(reader.HostOfList) {
				gaps = append(gaps, listGap{list.Key, reader})
			}
		}

		if hasMember && list.Hidden != "" {
			gaps = append(gaps, listGap{list.Key, spec.ListReader{State: list.Hidden}})
		}
	}

	return gaps, nil
}

// waitForHostLists waits until the host lists that the command may have changed have reached the hosts that read them.
// A host enters its lists only after its own change, so the command's rollouts end earlier.
func (s *session) waitForHostLists(ctx context.Context, r *report) error {
	if s.expected == nil && s.release == nil {
		return nil
	}

	var watch blockedWatch
	return pollUntil(ctx, func() (bool, error) {
		gaps, err := s.ownListGaps(ctx)
		if err != nil || len(gaps) == 0 {
			return err == nil, err
		}

		isOnItsWay := func(g listGap) bool { return g.State == model.RolloutRunning }
		if watch.givesUp(!slices.ContainsFunc(gaps, isOnItsWay)) {
			return true, listGapError(gaps)
		}

		r.showProgress(gaps[0].String())
		return false, nil
	})
}

// ownListGaps returns the gaps in the host lists of the expected hosts, and of the environments that the command's
// revision changes without an expectation for them.
func (s *session) ownListGaps(ctx context.Context) ([]listGap, error) {
	if s.release == nil {
		return s.listGaps(ctx, s.expected.org, s.expected.includes)
	}

	hosts, err := s.releaseHosts(ctx)
	if err != nil {
		return nil, err
	}

	return s.listGaps(ctx, s.release.org, func(host spec.HostOfList) bool {
		if s.expected != nil && (s.expected.promoted == nil || !s.expected.promoted(host.Environment)) {
			return s.expected.includes(host)
		}

		return len(hosts[host.Environment]) > 0
	})
}

// listGapError ends the wait for hosts that have failed to apply a host list, or cannot receive it for now.
func listGapError(gaps []listGap) error {
	if i := slices.IndexFunc(gaps, func(g listGap) bool { return g.State == model.RolloutFailed }); i >= 0 {
		return failedf("%s; see muster host show", gaps[i])
	}

	return unfinishedf("%s; the work continues later", someListGaps(gaps))
}

func someListGaps(gaps []listGap) string {
	if len(gaps) == 1 {
		return gaps[0].String()
	}

	return fmt.Sprintf("%s (and %d more)", gaps[0], len(gaps)-1)
}
