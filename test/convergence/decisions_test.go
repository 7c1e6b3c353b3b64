package convergence

import (
	"maps"
	"regexp"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// failure is a version of the site that a host should have had while it was failing.
type failure struct {
	hostID string
	config config
}

func (h *history) noteFailures() {
	hosts, err := h.api.SelectHosts(h.t.Context(), h.name)
	h.must(err)
	for _, host := range hosts.Items {
		if host.Status != model.StatusFailed {
			continue
		}

		for _, c := range h.possibleVersions(host.Environment) {
			h.failures = append(h.failures, failure{host.Environment + "/" + host.Name, c})
		}
	}
}

// possibleVersions returns the saved site of an environment, and that site without each revision that is not released.
// A host that is waiting for one rollout can fail another.
func (h *history) possibleVersions(env string) []config {
	versions := []config{h.saved[env]}
	for _, r := range h.listRevisions() {
		if r.State == model.RevisionOpen {
			versions = append(versions, h.saved[env].with(h.revisions[r.Number].reversed()))
		}
	}

	return versions
}

// isSparedIn reports whether a site still has a value or an application with which the host has failed, but no longer
// for that host.
func (f failure) isSparedIn(c config) bool {
	hasLostValue := slices.ContainsFunc(settingKeys(), func(key string) bool {
		value := f.config.effectiveValue(f.hostID, key)
		isEffective := func(hostID string) bool { return c.effectiveValue(hostID, key) == value }
		isDeclared := slices.ContainsFunc(c.hostIDs(), isEffective) || slices.Contains(slices.Collect(maps.Values(c)), value)
		return isDeclared && !isEffective(f.hostID)
	})

	return hasLostValue || slices.ContainsFunc(f.config.appsOn(f.hostID), func(app string) bool {
		isAssigned := func(hostID string) bool { return slices.Contains(c.appsOn(hostID), app) }
		return slices.ContainsFunc(c.hostIDs(), isAssigned) && !isAssigned(f.hostID)
	})
}

// acceptUntriedValue lets a value go that no host has passed, and reports whether the last command asked for that.
// If a host has failed with a harmless value and has then lost it, Muster can't know that the value is harmless.
//
// Docs: "A stopped rollout doesn't continue with values that have failed until"
// Docs: "Giving the failed host its own value doesn't lift this refusal."
func (h *history) acceptUntriedValue() bool {
	asked := regexp.MustCompile(`no host has passed .*(muster revert|--override) (\w+)`).FindStringSubmatch(h.lastOutput)
	isSpared := slices.ContainsFunc(h.failures, func(f failure) bool { return f.isSparedIn(h.config) })
	if asked == nil || !isSpared || slices.Contains(h.accepted, asked[2]) {
		return false
	}

	h.t.Log("a person accepts a harmless value that a failed host was spared")
	h.accepted = append(h.accepted, asked[2])
	if asked[1] == "--override" {
		h.overrides = append(h.overrides, "--override", asked[2])
	} else {
		h.muster("rollout", "resume", asked[2]) // the next command shows the result
	}

	return true
}

// refillEmptiedRole labels a host if the last command has rightly refused a selector, and reports whether it did.
// Random edits can make that mistake.
//
// Docs: "A role's new selector matches no host in an environment where the role had some."
func (h *history) refillEmptiedRole() bool {
	refused := regexp.MustCompile(`new selector "(\w+)=member" matches no host in (\w+)`).FindStringSubmatch(h.lastOutput)
	if refused == nil {
		return false
	}

	label, machines := refused[1], h.machinesIn(refused[2])
	if slices.ContainsFunc(machines, func(m *machine) bool { return h.config.get(m.id, label) != "" }) {
		return false
	}

	return slices.ContainsFunc(machines, func(m *machine) bool {
		return h.commitEdit(step{"Label a host for the new selector", func() { h.config.set(m.id, label, "member") }})
	})
}
