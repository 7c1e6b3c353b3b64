package cli

import (
	"cmp"
	"context"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// provisionTimeout is the default of --timeout for commands that wait for new machines.
const provisionTimeout = 2 * time.Hour

// awaitsMachines reports whether the command applies a site with machines that are being created or destroyed.
func (s *session) awaitsMachines() bool { return len(s.expected.Machines)+len(s.destroyed) > 0 }

// expectMachines makes the wait include the machines that the expected site creates or destroys.
func (s *session) expectMachines(machines []model.SiteMachine) {
	s.destroyed = nil
	for _, m := range machines {
		if m.IsDestroyed {
			s.destroyed = append(s.destroyed, m)
		} else {
			s.expected.Machines = append(s.expected.Machines, m.Environment+"/"+m.Host)
		}
	}
}

// deletePostponed applies the site in dir once more after its machines have been destroyed, to delete what those
// machines needed. A plan's ID covers only one request, so with --plan that is left to the next apply.
func deletePostponed(s *session, dir string) error {
	isOneRequest := s.out.IsDocument() || s.peek("dry-run") == "true" || s.peek("plan") != ""
	if !s.isWaiting || isOneRequest {
		return nil
	}

	r := s.newReport()
	err := s.waitShownBy("muster machine list --operations", func(ctx context.Context) error {
		defer r.line.clear()
		return s.waitForDestructions(ctx, r)
	})
	if err != nil {
		return err
	}

	c, err := newComparison(s, dir, readSecrets)
	if err != nil {
		return err
	}

	s.review.isDone = false
	c.request.Destroy = nil
	return applySite(s, c)
}

// waitForDestructions waits until the machines that the site no longer has are destroyed, and prints a line for each.
// The platforms work on all of them concurrently, so following one at a time takes no longer.
func (s *session) waitForDestructions(ctx context.Context, r *report) (first error) {
	for _, m := range s.destroyed {
		name := m.Environment + "/" + m.Host
		host := map[string]string{"org": s.org, "env": m.Environment, "host": m.Host}
		r.showProgress(name + ": destroying its machine")
		outcome, err := s.waitForDestruction(ctx, host, m.MachineID)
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
