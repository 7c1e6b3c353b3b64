package convergence

import (
	"os"
	"slices"
)

// stories returns the kinds of trouble in which a failure is followed by an edit that concerns the failed work.
func (h *history) stories() []step {
	return []step{
		{"A canary that is spared", h.spareCanary},
		{"A removal that fails", h.failRemoval},
		{"A rollback", h.rollBack},
	}
}

// spareCanary stops a rollout with a bad value, and then takes that value away from only the canary. No host has passed
// the value, so at most one more may receive it.
func (h *history) spareCanary() {
	// Hosts that have failed an earlier rollout would go first.
	if len(h.revisions)+len(h.withdrawn)+len(h.obstacles) > 0 {
		h.converge()
	}

	value := badValue + h.word()
	h.commitEdit(step{"Set a bad value", func() { h.config.set(staging, "color", value) }})
	canary := pick(h.editor, slices.DeleteFunc(h.machinesIn(staging), func(m *machine) bool {
		return h.config.effectiveValue(m.id, "color") != value || len(h.config.appsOn(m.id)) == 0
	}))
	if canary == nil {
		return
	}

	// A smaller batch of the environment would hide how many hosts follow.
	h.deliver(staging, "--batch", "3", "--canary", canary.name)
	h.settle()
	h.commitEdit(pick(h.editor, h.exceptionsFor(canary)))
	h.deliver(staging, "--batch", "3")
	h.settle()
	if reached := h.hostsThatRefused(value); len(reached) > 2 {
		h.t.Fatalf("the canary %s has failed with %s, which no host has passed, but it reached %v", canary.id, value, reached)
	}
}

// exceptionsFor returns the edits that keep the color of its environment from a machine.
func (h *history) exceptionsFor(m *machine) []step {
	own := step{"Give the canary its own color", func() { h.config.set(m.id, "color", h.word()) }}
	return []step{
		own, own, own, // the others often spare more hosts, or leave the canary nothing to do
		{"Give a role of the canary its own color", func() {
			h.config.set(pick(h.editor, h.config.rolesOf(m.id, "name")), "color", h.word())
		}},
		{"Take the canary out of its roles", func() {
			for _, label := range labelKeys() {
				h.config.set(m.id, label, "")
			}
		}},
	}
}

// failRemoval makes the removal of an application fail on a machine. Usually, the application then returns.
func (h *history) failRemoval() {
	m := pick(h.editor, h.machines)
	app := pick(h.editor, h.config.appsOn(m.id))
	removal := step{"Remove an application from its roles", func() {
		for _, role := range h.config.list(kindRole, "name") {
			h.config.set(app, role, "")
		}
	}}
	deletion := step{"Delete an application", func() { h.config.set(app, "name", "") }}
	if !h.commitEdit(pick(h.editor, []step{removal, deletion})) {
		return
	}

	const obstacle = "trouble/removal"
	h.obstructMachine(m, obstacle)
	h.release(m.env)
	if h.oneIn(4) {
		return
	}

	h.settle()
	h.notef("%s$ rmdir /%s", m.name, obstacle)
	h.must(os.Remove(m.path(obstacle)))
	h.commitEdit(step{"Restore the application", func() { h.config = h.config.with(h.head.reversed()) }})
	h.release(m.env)
}

// rollBack makes a machine undo a change of all its applications. The risky file stays for the rest of the history.
func (h *history) rollBack() {
	h.commitRandomEdits()
	m := pick(h.editor, h.machines)
	app := pick(h.editor, h.config.appsOn(m.id))
	if app == "" {
		return
	}

	h.commitEdit(step{"Mark a file as risky", func() { h.config.set(app, "risky", "yes") }})
	h.commitSetting("color")
	h.commitSetting("build")
	h.obstructMachine(m, pick(h.editor, []string{"trouble/handler", "trouble/step"}))
	h.release(m.env)
}
