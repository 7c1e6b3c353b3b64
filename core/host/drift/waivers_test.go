package drift_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/drift"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// site has the hosts h00, which drifts, and h01, and a channel for notices of drift.
type site struct {
	*coretest.Site
	content []byte // of site.conf on the machine of h00
}

func newSite(t *testing.T) *site {
	s := &site{Site: coretest.NewSite(t, 2)}
	s.SetOnline("h00", true)
	s.Do(func(tx *state.Tx) error {
		const channel = `{"channel": "mail", "value": "{\"to\": \"ops@example.org\"}", "notifiableViews": [{"actionType": "compError", "active": true}]}`
		return coretest.Err(orchestrate.NotificationChannels().CreateJSON(tx, s.Org, s.Org, []byte(channel), true))
	})

	return s
}

func (s *site) host() *model.HostRow { return s.HostRow(s.IDs["h00"]) }

func (s *site) report(resource, observed string) {
	s.T.Helper()
	s.Report("h00", "web", resource, observed, model.Correction{})
}

func (s *site) waive(a model.HostAction) coretest.Write {
	return coretest.As(func(tx *state.Tx) error { return coretest.Err(drift.Waive(tx, s.host(), a)) })
}

func (s *site) waivers() (docs []model.HostWaiver) {
	for _, w := range state.List[model.WaiverRow](s.DB.Local(), model.ObjectsOf(s.Org)) {
		docs = append(docs, drift.DescribeWaiver(s.DB.Local(), w))
	}

	return docs
}

// pass advances the clock and runs the duty.
func (s *site) pass(d time.Duration) {
	s.T.Helper()
	s.Advance(d)
	s.Must(coretest.Err(drift.Step(s.T.Context(), s.DB, state.NewWatchSet())))
}

// expectHost checks the state of h00, how many of its resources are suspended, and how many notices were sent so far.
func (s *site) expectHost(want model.HostState, suspended, notices int) {
	s.T.Helper()
	if got := document.HostState(s.DB.Local(), s.IDs["h00"]); got != want {
		s.T.Errorf("the host is %s, want %s", got, want)
	}

	if got := agents.Suspensions(s.DB.Local(), s.IDs["h00"]); len(got) != suspended {
		s.T.Errorf("suspended: %v, want %d", got, suspended)
	}

	if got := state.List[model.Delivery](s.DB.Local(), model.AllDeliveries); len(got) != notices {
		s.T.Errorf("notices: %s, want %d", model.ToJSON(got), notices)
	}
}

func TestInvalidWaiversAreRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.Refused(model.Invalid, "reason is missing", s.waive(model.HostAction{Resource: "site.conf", For: "1h", Reason: " "}))
	s.Refused(model.Invalid, "needs one end", s.waive(model.HostAction{Resource: "site.conf", Reason: "r"}))
	s.Refused(model.Invalid, "next ten years", s.waive(model.HostAction{
		Resource: "site.conf",
		Until:    "2001-01-01",
		Reason:   "r",
	}))

	s.Refused(model.NotFound, `host "h00" has no`, s.waive(model.HostAction{Resource: "nginx", For: "1h", Reason: "r"}))
	s.Refused(model.Invalid, "resource is missing", s.waive(model.HostAction{For: "1h", Reason: "r"}))
}

func TestWaiverCoversOneDeviationUntilItExpires(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.Do(s.waive(model.HostAction{Resource: "/etc/nginx/site.conf", For: "2d", Reason: "an audit"}))
	s.ExpectJSON(s.waivers(), `"by":"admin"`)
	s.report("files/site.conf", "")
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.pass(47 * time.Hour)
	s.expectHost(model.HostReady, 1, 1)

	s.report("files/site.conf", `{"mode": "0666"}`)
	s.expectHost(model.HostError, 1, 2)
	s.ExpectJSON(s.waivers(), `"exceeded":true`)
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.pass(time.Hour)
	s.expectHost(model.HostError, 0, 3)

	all := s.Act(model.Waves{},
		`"action": "waive", "resource": "applications/web/files/site.conf", "for": "1d", "reason": "r", "any": true`)
	s.Expect(all, model.RolloutSucceeded, model.RolloutCounts{Succeeded: 1, Skipped: 1})
	s.report("files/site.conf", `{"owner": "bin"}`)
	s.expectHost(model.HostReady, 1, 3)
	revoke := func(tx *state.Tx) error { return coretest.Err(drift.Revoke(tx, s.host(), "site.conf")) }
	s.Do(revoke)
	s.Refused(model.NotFound, "no waiver", revoke)
	s.expectHost(model.HostError, 0, 4)
}

func TestWaivedDriftIsNotDismissed(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.Do(s.waive(model.HostAction{Resource: "site.conf", For: "1h", Reason: "an audit"}))
	s.Do(func(tx *state.Tx) error { return agents.DeleteAllDrift(tx, s.Org, s.IDs["h00"]) })
	s.ExpectJSON(document.Sync(s.DB.Local(), s.host(), resolve.SeeAll), ": an audit; likely cause: a login of root")
}

func TestWaiverFollowsItsResourceIntoAnotherApplication(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.App(`{"name": "proxy", "packages": [{"name": "nginx"}]}`)
	s.Do(s.Install(s.IDs["h00"], "proxy"))
	s.Settle()
	s.report("packages/nginx", `{"installed": false}`)
	s.Do(s.waive(model.HostAction{Resource: "packages/nginx", For: "1h", Reason: "r"}))
	s.Report("h00", "proxy", "packages/nginx", `{"installed": false}`, model.Correction{})
	s.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, s.Org, s.IDs["h00"], "web", delivery.Trigger{Handlers: true})
	})
	s.Finish(s.IDs["h00"]) // without changing the package, which would end the waiver
	s.expectHost(model.HostReady, 1, 1)
	s.pass(time.Hour)
	s.expectHost(model.HostError, 0, 2)
}
