package cli

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// provisionTimeout is the default of --timeout for commands that wait for new machines.
const provisionTimeout = 2 * time.Hour

// awaitsMachines reports whether the command applies a site with machines that are being created or destroyed.
func (s *session) awaitsMachines() bool { return s.expected != nil && len(s.expected.machines) > 0 }

// deletePostponed applies the site in dir once more after its machines have been destroyed, to delete what those
// machines needed. A plan's ID covers only one request, so with --plan that is left to the next apply.
func deletePostponed(s *session, dir string) error {
	isOneRequest := s.out.IsDocument() || s.peek("dry-run") == "true" || s.peek("plan") != ""
	if !s.isWaiting || isOneRequest {
		return nil
	}

	// The second comparison finds the new machines again.
	isNew := func(m model.SiteMachine) bool { return !m.IsDestroyed }
	s.expected.machines = slices.DeleteFunc(s.expected.machines, isNew)
	r := s.newReport()
	err := s.waitShownBy("muster machine list --operations", func(ctx context.Context) error {
		defer r.line.clear()
		return s.waitForMachines(ctx, r)
	})
	if err != nil {
		return err
	}

	c, err := newComparison(s, dir)
	if err != nil {
		return err
	}

	s.review.isDone = false
	c.request.Destroy = nil
	return applySite(s, c)
}

// waitForMachines waits until the expected site's machines are ready or destroyed, and prints a line for each. The
// platforms work on all of them concurrently, so following one at a time takes no longer.
func (s *session) waitForMachines(ctx context.Context, r *report) error {
	if !s.awaitsMachines() {
		return nil
	}

	var first error
	for _, m := range s.expected.machines {
		name := m.Environment + "/" + m.Host
		host := map[string]string{"org": s.expected.org, "env": m.Environment, "host": m.Host}
		outcome := "machine created"
		var err error
		if m.IsDestroyed {
			r.showProgress(name + ": destroying its machine")
			outcome, err = s.waitForDestruction(ctx, host, m.MachineID)
		} else {
			err = waitForCreation(ctx, s, r, host)
		}

		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		if err != nil {
			outcome = err.Error()
			first = cmp.Or(first, err)
		}

		r.note("  %s  %s", name, outcome)
	}

	return first
}

// waitForCreation waits until a host's new machine has enrolled and has tried to install its applications.
func waitForCreation(ctx context.Context, s *session, r *report, host map[string]string) error {
	name := host["env"] + "/" + host["host"]
	return pollUntil(ctx, func() (bool, error) {
		m, err := s.machine(ctx, host)
		switch {
		case err != nil:
			return false, err
		case !m.exists:
			return true, failedf("the machine of %s was removed in the meantime", name)
		case m.failure() != nil:
			return true, failedf("the machine of %s was not created: %s; see muster host timeline %s, and apply again",
				name, m.failure(), model.ShellWord(name))
		}

		r.showProgress(name + ": " + cmp.Or(m.machine.Waiting, "installing its applications"))
		return m.host.State != model.HostProvisioning && !m.isBusy(), nil
	})
}
