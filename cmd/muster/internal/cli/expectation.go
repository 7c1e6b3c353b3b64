package cli

import (
	"context"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// expectation selects the hosts that must be in their desired state when --wait ends. Repeating a command that failed
// on hosts causes no new changes, so waiting for the command's own changes would wrongly report success.
type expectation struct {
	org       string
	selector  string // "" for all hosts
	concerns  func(h model.HostSummary) bool
	roles     []string // their hosts are concerned, too
	withDrift bool     // a drifted host counts as a failure
}

// expectDesiredState makes --wait check the hosts that are affected by the object that op changes.
func (s *session) expectDesiredState(op client.Op) {
	p := op.Params
	s.expected = &expectation{
		org: p["org"],
		concerns: func(h model.HostSummary) bool {
			is := func(param, name string) bool { return p[param] == "" || p[param] == name }
			return is("env", h.Environment) && is("host", h.Name) && is("plat", h.Platform) && is("dist", h.Distribution) &&
				(p["app"] == "" || slices.Contains(h.Applications, p["app"]))
		},
	}

	if p["hg"] != "" {
		s.expected.selector = model.Term("hostgroup", p["hg"])
	}

	if p["role"] != "" {
		s.expected.selector = model.Term("role", p["role"])
	}
}

// updateAndExpect sends an update. If that changes nothing, it makes --wait check the affected hosts anyway, because
// the same update may have failed on them before.
func (n noun) updateAndExpect(s *session, op client.Op) error {
	shown := func() string {
		var doc []byte
		show := client.Op{
			Name:   strings.TrimSuffix(op.Name, "update") + "show",
			Level:  op.Level,
			Params: op.Params,
			Query:  url.Values{"obfuscate": {"true"}},
		}

		_ = s.cl.Call(s.ctx, show, &doc) // the update reports it
		return regexp.MustCompile(`"version":\d+`).ReplaceAllString(string(doc), "")
	}

	before := shown()
	err := command{columns: n.Command.Columns}.print(s, op)
	if err == nil && !s.rollout.HasChanges() && shown() == before {
		s.expectDesiredState(op)
	}

	return err
}

// waitForExpected waits until no expected host is updating, and returns an error if one is not in its desired state.
func (s *session) waitForExpected() error {
	if s.expected == nil || s.on("dry-run") {
		return nil
	}

	return s.wait(func(ctx context.Context) error {
		inRoles := map[string]bool{}
		for {
			done, err := s.checkExpected(ctx, inRoles)
			if done || (err != nil && ctx.Err() == nil && !isTransient(err)) {
				return err
			}

			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-time.After(pollInterval):
			}
		}
	})
}

// expectedHosts returns the hosts of a selector.
func (s *session) expectedHosts(ctx context.Context, selector string) (hosts []model.HostSummary, err error) {
	op := client.Op{
		Name:   "fleet.hosts.list",
		Params: map[string]string{"org": s.expected.org},
		Query:  url.Values{"q": {selector}, "limit": {fleetPage}, "sort": {"name"}},
	}

	for {
		var page spec.HostList
		if err := s.cl.Call(ctx, op, &page); err != nil {
			return nil, err
		}

		hosts = append(hosts, page.Items...)
		if page.Cursor == "" {
			return hosts, nil
		}

		op.Query.Set("cursor", page.Cursor)
	}
}

// checkExpected checks the expected hosts once. done is false while one of them is still updating. Once done, it
// returns an error if a host is not in its desired state. Offline hosts only cause a warning.
//
// inRoles caches the IDs of the hosts that have one of the expectation's roles. Each role is removed from the
// expectation after it has been looked up, so later calls must pass the same map.
func (s *session) checkExpected(ctx context.Context, inRoles map[string]bool) (done bool, err error) {
	expected := s.expected
	for ; len(expected.roles) > 0; expected.roles = expected.roles[1:] {
		hosts, err := s.expectedHosts(ctx, model.Term("role", expected.roles[0]))
		if err != nil {
			return false, err
		}

		for _, h := range hosts {
			inRoles[h.UUID] = true
		}
	}

	hosts, err := s.expectedHosts(ctx, expected.selector)
	if err != nil {
		return false, err
	}

	var behind, offline []string
	updating := map[string]bool{}
	for _, h := range hosts {
		name := h.Environment + "/" + h.Name
		switch {
		// Skip hosts that the command does not affect.
		case !expected.concerns(h) && !inRoles[h.UUID]:
		case h.Status == model.StatusUpdating || h.Sync == model.SyncPending:
			updating[h.UUID] = true
		case h.Status == model.StatusFailed, h.Sync == model.SyncNotApplied,
			h.Status == model.StatusDrifted && expected.withDrift:
			behind = append(behind, strings.TrimSuffix(fmt.Sprintf("%s is %s: %s", name, h.Status, h.Reason), ": "))
		case h.Status == model.StatusOffline:
			offline = append(offline, name)
		}
	}

	if len(updating) > 0 {
		return false, s.checkNotStopped(ctx, updating)
	}

	if offline != nil {
		s.note("warning: offline, so known only from their last report: %s", someHosts(offline))
	}

	if behind != nil {
		return true, &statusError{
			status: exitTasksFailed,
			err:    fmt.Errorf("not all hosts are in their desired state: %s; see muster host show", someHosts(behind)),
		}
	}

	return true, nil
}

// checkNotStopped returns an error if one of the hosts, given by ID, is pending in a stopped rollout. Such a host would
// stay "updating" until someone resumes the rollout, so waiting for it is pointless.
func (s *session) checkNotStopped(ctx context.Context, hosts map[string]bool) error {
	op := client.Op{
		Name:   "rollouts.list",
		Params: map[string]string{"org": s.expected.org},
		Query:  url.Values{"state": {string(model.RolloutStopped)}},
	}

	stopped, err := client.List[model.Rollout](ctx, s.cl, op)
	if err != nil {
		return err
	}

	for _, ro := range stopped {
		rolloutHosts, err := s.cl.ListRolloutHosts(ctx, s.expected.org, ro.ID)
		if err != nil {
			return err
		}

		if slices.ContainsFunc(rolloutHosts, func(h model.RolloutHost) bool {
			return h.State == model.RolloutPending && hosts[h.UUID]
		}) {
			s.noteNextSteps(ro)
			return &statusError{
				status: exitTasksFailed,
				err:    fmt.Errorf("hosts wait for rollout %s: %s", ro.ID, progressText(ro)),
			}
		}
	}

	return nil
}
