package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// release is the revision that apply, promote or revert has made.
type release struct {
	org      string
	rollout  string   // ID of its rollout, or "" if it changes no host
	awaiting []string // names of the environments that get it only by promotion
}

// releaseRollout returns the ID of the rollout that now delivers the command's revision, or "".
func (s *session) releaseRollout() string {
	if successor := s.rollout.Successors()[s.release.rollout]; successor != "" {
		return successor
	}

	return s.release.rollout
}

// releaseHosts returns the hosts of the rollout that now delivers the command's revision, by environment.
func (s *session) releaseHosts(ctx context.Context) (map[string][]model.RolloutHost, error) {
	id := s.releaseRollout()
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

// noteRelease prints how far the command's revision has come in each environment. It prints nothing in an organization
// without promoteFrom, where the rollout's own result says the same.
func (s *session) noteRelease() {
	if s.release == nil || !s.out.IsTabular() {
		return
	}

	// The wait has already decided the exit status, so a failure here costs only these lines.
	outcomes, err := s.releaseOutcomes(s.ctx)
	if err != nil {
		s.note("%s", output.OneLine("warning: cannot list the result in each environment: "+err.Error()))
	}

	names := slices.Concat(slices.Sorted(maps.Keys(outcomes)), s.release.awaiting)
	width := 0
	for _, name := range names {
		width = max(width, len(output.OneLine(name)))
	}

	for i, name := range names {
		text := "waiting for promotion: muster promote " + model.ShellWord(name)
		if i < len(outcomes) {
			text = outcomes[name]
		}

		s.note("%-*s  %s", width, output.OneLine(name), output.OneLine(text))
	}
}

// releaseOutcomes describes the hosts of the command's revision, by environment. It returns nothing if no environment
// has promoteFrom.
func (s *session) releaseOutcomes(ctx context.Context) (map[string]string, error) {
	tracks, err := s.cl.ListTracks(ctx, s.release.org)
	if err != nil || len(tracks) == 0 {
		return nil, err
	}

	hosts, err := s.releaseHosts(ctx)
	if err != nil || len(hosts) == 0 {
		return nil, err
	}

	progress, err := s.cl.GetRollout(ctx, s.release.org, s.releaseRollout())
	if err != nil {
		return nil, err
	}

	outcomes := map[string]string{}
	for environment, own := range hosts {
		outcomes[environment] = releaseOutcome(own, progress.Released)
	}

	return outcomes, nil
}

// releaseOutcome describes the hosts of a rollout in one environment, such as "released to 11 hosts; web7 will catch
// up".
func releaseOutcome(hosts []model.RolloutHost, isReleased bool) string {
	names := map[model.RolloutState][]string{}
	for _, host := range hosts {
		names[host.State] = append(names[host.State], host.Host)
	}

	succeeded := len(names[model.RolloutSucceeded])
	parts := []string{fmt.Sprintf("not released; applied on %d of %s", succeeded, hostCount(len(hosts)))}
	if isReleased {
		parts[0] = "released to " + hostCount(succeeded)
	}

	add := func(format string, hosts ...[]string) {
		if all := slices.Concat(hosts...); len(all) > 0 {
			parts = append(parts, fmt.Sprintf(format, someHosts(all)))
		}
	}

	add("failed on %s", names[model.RolloutFailed])
	add("no change needed on %s", names[model.RolloutSkipped])
	if isReleased {
		add("%s will catch up", names[model.RolloutRunning], names[model.RolloutPending])
	}

	return strings.Join(parts, "; ")
}

func hostCount(n int) string { return model.Quantity(n, "host") }
