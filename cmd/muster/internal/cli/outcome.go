package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

func fullHostName(h model.RolloutHost) string { return h.Environment + "/" + h.Host }

// hostOutcome says what a rollout has done on a host, or why it hasn't.
func hostOutcome(h model.RolloutHost) string {
	outcome := workOutcome(h)
	if h.State != model.RolloutSucceeded {
		return outcome
	}

	if len(h.OpenUpdates) > 0 {
		outcome += "; not installed: " + strings.Join(h.OpenUpdates, ", ")
	}

	if h.ServicesUnchecked {
		outcome += "; services not checked (no systemd)"
	}

	return outcome
}

func workOutcome(h model.RolloutHost) string {
	switch {
	case h.State == model.RolloutFailed && h.Failure != nil:
		return h.Failure.Summary + " failed: " + h.ErrorText()
	case h.State == model.RolloutFailed:
		return "failed: " + h.Error
	case h.State.Open():
		return strings.TrimSuffix("waiting: "+h.Reason, ": ")
	case h.State != model.RolloutSucceeded:
		return strings.TrimSuffix(string(h.State)+": "+h.Reason, ": ")
	case h.Reason != "" && (h.Effects == nil || len(h.Effects.Tasks) == 0):
		return h.Reason // such as the result of a retirement, whose changes are deleted with the host
	case h.Effects == nil:
		return "done"
	case len(h.Effects.Tasks) == 0:
		return "unchanged"
	}

	effects := slices.Clone(h.Effects.Tasks)
	if h.Effects.More > 0 {
		effects = append(effects, fmt.Sprintf("and %d more", h.Effects.More))
	}

	if h.Reboot == model.RebootPending {
		effects = append(effects, "needs a reboot")
	}

	return strings.Join(effects, ", ")
}

// hostGroup is a set of hosts with the same outcome.
type hostGroup []model.RolloutHost

// groupHosts groups the hosts that isIncluded accepts by their outcome, with the largest group first. Failures of the
// same resource count as one outcome, because their errors often differ in a time or an address.
func groupHosts(hosts []model.RolloutHost, isIncluded func(model.RolloutHost) bool) (groups []hostGroup) {
	positions := map[string]int{}
	for _, host := range hosts {
		if !isIncluded(host) {
			continue
		}

		key := hostOutcome(host)
		if host.Failure != nil {
			key = host.Failure.Summary
		}

		if _, ok := positions[key]; !ok {
			positions[key] = len(groups)
			groups = append(groups, nil)
		}

		groups[positions[key]] = append(groups[positions[key]], host)
	}

	slices.SortStableFunc(groups, func(a, b hostGroup) int { return len(b) - len(a) })
	return groups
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
