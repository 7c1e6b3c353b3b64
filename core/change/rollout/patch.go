package rollout

import (
	"cmp"
	"fmt"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/advisory"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/vuln"
)

// The values of the argument "reboot".
const (
	rebootNever    = "never"
	rebootIfNeeded = "if-needed"
	rebootAlways   = "always"
)

// patchActions returns the actions that install updates and reboot.
func patchActions() []Action {
	timeout := optional("for", "time within which a host must be back from its reboot, up to 2h; 15m by default")
	reboot := optional("reboot", "when to reboot; never by default")
	reboot.Values = []string{rebootNever, rebootIfNeeded, rebootAlways}
	return []Action{{
		ActionDefinition: operate("patch", "Install updates",
			typed(model.ArgumentBoolean, optional("security", "only security updates")),
			optional("cve", "only the packages that this CVE or advisory is about"), reboot,
			typed(model.ArgumentBoolean, optional("restart", "restart the services that run replaced programs or libraries")),
			optional("except", "comma-separated names or patterns of the services not to restart"),
			timeout),
		Routes:  []Route{{Name: "hosts.patch", Body: true}},
		title:   "Install updates",
		run:     (*target).patch,
		machine: true,
	}, {
		ActionDefinition: operate("reboot", "Reboot through the agent", timeout),
		Routes:           []Route{{Name: "hosts.reboot", Body: true}},
		title:            "Reboot",
		run:              (*target).reboot,
		machine:          true,
	}}
}

// patchTitle returns the title of a "patch" action.
func patchTitle(a *model.HostAction) string {
	title := "Install updates"
	if a.Security {
		title = "Install security updates"
	} else if a.CVE != "" {
		title = fmt.Sprintf("Fix %.60s", vuln.NormalizeID(a.CVE))
	}

	if a.Restart {
		title += ", restart stale services"
	}

	return title + map[string]string{rebootIfNeeded: ", reboot if needed", rebootAlways: ", reboot"}[a.Reboot]
}

// checkRestartArguments returns an Invalid error if the services that an action must not restart are invalid, or would
// have no effect.
func checkRestartArguments(a *model.HostAction) error {
	if a.Except != "" && !a.Restart {
		return model.Errorf(model.Invalid, "except names the services not to restart, so it requires restart")
	}

	if err := (patch.Restart{Except: a.Except}).Validate(); err != nil {
		return model.Errorf(model.Invalid, "except: %v", err)
	}

	return nil
}

// rebootArguments validates an action that patches or reboots, and returns the arguments of its reboot, or nil if it
// has none. It can fail with an Invalid error.
func rebootArguments(a *model.HostAction) (*patch.Reboot, error) {
	if a.Action != "patch" && a.Action != "reboot" {
		return nil, nil
	}

	if a.CVE != "" && a.Security {
		return nil, model.Errorf(model.Invalid, "cve and security each select the updates: specify only one of them")
	}

	if err := checkRestartArguments(a); err != nil {
		return nil, err
	}

	timeout, err := time.ParseDuration(cmp.Or(a.For, patch.DefaultTimeout.String()))
	never := a.Action == "patch" && cmp.Or(a.Reboot, rebootNever) == rebootNever
	switch {
	case never && a.For != "":
		return nil, model.Errorf(model.Invalid,
			"a time for the reboot is given, but reboot is never: specify if-needed or always")
	case never:
		return nil, nil
	case err != nil || timeout < patch.MinTimeout || timeout > patch.MaxTimeout:
		return nil, model.Errorf(model.Invalid, "the time for the reboot is %.40q: specify one from 1s to 2h", a.For)
	case a.Restart && a.Reboot == rebootAlways:
		return nil, model.Errorf(model.Invalid, "a reboot restarts all services: leave out restart, or reboot only if-needed")
	}

	return &patch.Reboot{IfNeeded: a.Reboot == rebootIfNeeded, Seconds: int(timeout.Seconds())}, nil
}

func (t *target) patch() error {
	reboot, err := rebootArguments(&t.HostAction)
	if err != nil {
		return err
	}

	opts := orchestrate.Patching{
		Planned:  cmp.Or(t.planned, t.tx.Now()),
		Security: t.Security,
		Restart:  t.Restart,
		Except:   t.Except,
		Reboot:   reboot,
	}

	if t.CVE != "" {
		return t.patchVulnerability(opts)
	}

	c, err := orchestrate.Patch(t.tx, t.host, opts)
	if err == nil && c == nil && !t.singleHost {
		return needless("it has no such updates")
	}

	return t.queued(c, err)
}

// patchVulnerability patches only what the action's CVE or advisory requires on the host. A host that stays affected,
// or can't be judged, is skipped as one that lacks the change.
func (t *target) patchVulnerability(opts orchestrate.Patching) error {
	// The reads are untracked, so that new reports and advisories don't conflict with this transaction.
	judge := advisory.NewJudge(t.tx.Untracked(), t.host.OrgID)
	filter, err := judge.Filter(t.CVE)
	if err != nil {
		return err
	}

	fix := judge.PlanFix(t.host.ID, filter, opts.Planned)
	opts.Scope = &orchestrate.PatchScope{
		Name:        filter.ID,
		Upgrade:     fix.Upgrade,
		Packages:    fix.Packages,
		Services:    fix.Services,
		RunsOldCode: fix.RunsOldCode,
		IsKernel:    fix.IsKernel,
		Obstacle:    fix.Obstacle,
	}

	c, err := orchestrate.Patch(t.tx, t.host, opts)
	switch {
	case err != nil || c != nil:
		return t.queued(c, err)
	case fix.Verdict == vuln.Unknown:
		return t.unfixed("it can't be judged: " + fix.Reason)
	case fix.Verdict == vuln.Affected:
		return t.unfixed("it stays affected: " + fix.Reason)
	case t.singleHost:
		return t.queued(nil, nil)
	}

	return needless("it lacks no fix for " + filter.ID)
}

// unfixed returns the error for a host on which patching can do nothing about a vulnerability.
func (t *target) unfixed(reason string) error {
	if t.singleHost {
		return model.Errorf(model.Conflict, "there is nothing to patch on %s, and %s", t.host.Name, reason)
	}

	return skip(reason)
}

// checkCVE returns an Invalid error if an action names a CVE or advisory that is unknown.
func checkCVE(r state.Reader, orgID string, a *model.HostAction) error {
	if a.CVE == "" {
		return nil
	}

	_, err := advisory.NewJudge(r, orgID).Filter(a.CVE)
	return err
}

func (t *target) reboot() error {
	reboot, err := rebootArguments(&t.HostAction)
	if err != nil {
		return err
	}

	return t.queued(orchestrate.Reboot(t.tx, t.host, *reboot))
}

// isRebooting reports whether a host's agent was sent a change of this rollout that reboots the machine. The agent is
// then expected to be offline.
func isRebooting(r state.Reader, row *model.RolloutHostRow) bool {
	if row.State != model.RolloutRunning {
		return false
	}

	first := agents.FirstOpen(r, row.HostID)
	return first != nil && first.Rollout == row.Rollout && !isUnsent(first) && lookup.RebootTimeout(r, first) > 0
}

// addPatching adds to a host's document the package upgrades that its changes made or skipped, and the outcome of its
// reboot. They also appear in the host's inventory, so they are not secret.
func addPatching(r state.Reader, doc *model.RolloutHost, row *model.RolloutHostRow) {
	var tasks []model.Task
	for _, c := range agents.ChangesOf(r, row) {
		tasks = append(tasks, lookup.WithTasks(r, c).Tasks...)
	}

	doc.Packages, doc.Reboot = agents.PatchResult(tasks)
	doc.OpenUpdates = agents.OpenUpdates(tasks)
	doc.ServicesUnchecked = agents.HasUncheckedServices(tasks)
	if row.State == model.RolloutSucceeded {
		doc.Reason = cmp.Or(agents.UnfixedReason(tasks), doc.Reason)
	}
}

// mayPatch reports whether a rollout's hosts may have results of patching or rebooting. A request for a single host
// stores no action, so every rollout of one host may.
func (s status) mayPatch() bool {
	return s.action.Name == "patch" || s.action.Name == "reboot" || (s.Action == nil && len(s.rows) == 1)
}
