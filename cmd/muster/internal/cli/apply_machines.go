package cli

import (
	"cmp"
	"context"
	"slices"
	"strings"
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
		err := s.waitForDestructions(ctx, r)
		if err != nil && ctx.Err() == nil {
			// The outcome says why a destruction was called off.
			return cmp.Or(s.waitForOutcome(ctx, r), err)
		}

		return err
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
		r.showProgress(name + ": waiting for the destruction of its machine")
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

// unnamedDisksError returns the result of an apply that lacks --destroy for some hosts, or nil.
func unnamedDisksError(compared *model.SiteComparison) error {
	names := model.ShellWord(strings.Join(slices.Concat(compared.Unerased, compared.Undestroyed), ","))
	var reasons []string
	if hosts := compared.Unerased; len(hosts) > 0 {
		reasons = append(reasons, "the server of "+someHosts(hosts)+" was not installed, because that erases its disk")
	}

	if hosts := compared.Undestroyed; len(hosts) > 0 {
		reasons = append(reasons, "the site no longer declares the machine of "+someHosts(hosts)+", which was not destroyed")
	}

	if len(reasons) == 0 {
		return nil
	}

	return unfinishedf("%s: if you don't need the data, apply again with --destroy %s", strings.Join(reasons, "; "), names)
}

// createsMachine reports whether a plan creates the machine of a host, which is named as ENVIRONMENT/HOST.
func createsMachine(p *model.Plan, host string) bool {
	return slices.ContainsFunc(p.Machines, func(m model.PlanMachine) bool {
		return m.Host == host && m.Action == model.ActionCreate
	})
}

// withBriefMachines returns a site's plan with one line for each new machine, which names its applications. Their steps
// are only a guess until the machine has reported its facts, so it keeps only the steps with errors.
func withBriefMachines(p model.Plan) *model.Plan {
	applications := map[string][]string{}
	var groups []model.PlanGroup
	for _, group := range p.Groups {
		var existing []string
		for _, host := range group.Hosts {
			if createsMachine(&p, host) {
				applications[host] = applicationsIn(group.Changes)
			} else {
				existing = append(existing, host)
			}
		}

		if len(existing) > 0 {
			group.Hosts = existing
			groups = append(groups, group)
		} else if failing := failingSteps(group.Changes); len(failing) > 0 {
			group.Changes = failing
			groups = append(groups, group)
		}
	}

	p.Groups = groups
	p.Machines = slices.Clone(p.Machines)
	for i, machine := range p.Machines {
		if names := applications[machine.Host]; len(names) > 0 {
			p.Machines[i].Effect += "; then install " + strings.Join(names, ", ")
		}
	}

	// The files for the platform don't depend on facts, so their errors are certain.
	p.Hosts = slices.Clone(p.Hosts)
	for i, host := range p.Hosts {
		p.Hosts[i].Machine = slices.DeleteFunc(slices.Clone(host.Machine), func(t model.PlanTask) bool {
			return t.Error == ""
		})
	}

	return &p
}

// failingSteps returns the changes that have tasks with errors, without their other tasks.
func failingSteps(changes []model.PlanChange) (failing []model.PlanChange) {
	for _, change := range changes {
		change.Tasks = slices.DeleteFunc(slices.Clone(change.Tasks), func(t model.PlanTask) bool { return t.Error == "" })
		for i, task := range change.Tasks {
			if task.Note != "" { // the step may work once the machine exists, so don't predict a failure
				change.Tasks[i].Note = "can't be checked: " + task.Error + "; " + task.Note
				change.Tasks[i].Error = ""
			}
		}

		if len(change.Tasks) > 0 {
			failing = append(failing, change)
		}
	}

	return failing
}

func applicationsIn(changes []model.PlanChange) (names []string) {
	for _, change := range changes {
		for _, task := range change.Tasks {
			if task.Application != "" && !slices.Contains(names, task.Application) {
				names = append(names, task.Application)
			}
		}
	}

	return names
}
