package document_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestDriftOfflineAndUncheckedAreToldApart(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Online(false)
	w.Expect("READY UNKNOWN")
	w.Online(true)
	alert := agents.Observation{
		Origin:   model.Origin{Application: "site", Type: "files", Name: "a"},
		Type:     "files",
		Resource: "/etc/a",
	}

	report := func(expected, observed string) {
		alert.Sequence++
		alert.Expected = coretest.Value(expected)
		alert.Observed = coretest.Value(observed)
		alert.Compliant = expected == ""
		w.Do(func(tx *state.Tx) error {
			return agents.RecordAlert(tx, "a1", alert, agents.DriftLimits{Errors: 9, Bytes: 999})
		})
	}

	report(`{"error":""}`, `{"error":"I/O error"}`)
	w.Expect("ERROR CANNOT_BE_CHECKED; /etc/a: cannot be checked: I/O error")
	for _, end := range []func(){w.Repair, func() { report("", "") }} {
		report(`{"present":true}`, `{"present":false}`)
		w.Expect("ERROR DRIFTED; /etc/a: missing")
		w.Do(func(tx *state.Tx) error { return agents.DeleteAllDrift(tx, w.Org, w.HostID) })
		w.Expect("READY DRIFTED; reports of drift were deleted or too many to list, and their resources were not reapplied")
		end()
		w.Expect(coretest.InSync)
	}
}

func TestHostStates(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	var h string
	w.Do(func(tx *state.Tx) error {
		row, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "h1", Applications: []string{"web"}})
		h = row.ID
		return err
	})

	expect := func(want model.HostState) {
		t.Helper()
		view := w.DB.Local()
		row, err := lookup.ByID[model.HostRow](view, w.Org, h)
		if err != nil {
			t.Fatal(err)
		}

		if got := document.Host(view, row, lookup.Show{}).State; got != want {
			t.Errorf("state %s, want %s", got, want)
		}
	}

	expect(model.HostDefined)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.AdoptHost(tx, w.Org, w.Env, "h1")
		return err
	})

	expect(model.HostUpdating)
	w.Finish(h)
	expect(model.HostReady)
	set := func(v string) {
		w.Set(w.Owner(model.LevelHost, h), model.Setting{Key: "port", Value: coretest.Value(v)})
	}
	set("1")
	w.Finish(h, 1)
	expect(model.HostError)
	set("2")
	w.Finish(h)
	expect(model.HostReady)
	set("3")
	w.Finish(h, 0)
	w.Do(func(tx *state.Tx) error { return delivery.DeleteChanges(tx, w.Org, h, true) })
	expect(model.HostReady)
	origin := model.Origin{Application: "web", Type: "services", Name: "httpd"}
	w.Do(func(tx *state.Tx) error {
		return agents.PutDrift(tx, h, origin, coretest.Value(`{"running":true}`), coretest.Value(`{"running":false}`))
	})
	expect(model.HostError)
	w.Do(func(tx *state.Tx) error { return agents.ClearDrift(tx, h, origin) })
	expect(model.HostReady)
	w.Refused(model.Conflict, "muster host retire", func(tx *state.Tx) error {
		return orchestrate.DeleteHost(tx, w.Org, h)
	})
	w.Do(func(tx *state.Tx) error { return instances.LockMachine(tx, w.Org, h, true) })
	w.Refused(model.Conflict, "locked", func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, h) })
	w.Do(func(tx *state.Tx) error { return instances.LockMachine(tx, w.Org, h, false) })
	set("4")
	w.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, h) })
	expect(model.HostDefined)
	if n := len(w.Open(h)); n != 0 {
		t.Errorf("%d changes are open without a machine", n)
	}
}

func TestReadyHostSaysThatItsAgentIsOffline(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	w.Connected("a1", true)
	if doc := w.HostDoc(h); doc.State != model.HostReady || doc.Reason != "" {
		t.Errorf("with its agent the host is %s: %s", doc.State, doc.Reason)
	}

	w.Connected("a1", false)
	if doc := w.HostDoc(h); doc.State != model.HostReady || !strings.HasPrefix(doc.Reason, "agent offline since ") {
		t.Errorf("without its agent the host is %s: %s", doc.State, doc.Reason)
	}
}

func TestHostSaysWhatFailed(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Enroll("a1", "h1")
	w.Connected("a1", true)
	c := w.Draft(h, 2)
	w.Finish(h, 1)
	doc := w.HostDoc(h)
	if doc.State != model.HostError || len(doc.Failed) != 1 || doc.Failed[0] != c.OrderNum ||
		!strings.HasPrefix(doc.Reason, "change 0 failed (") {
		t.Errorf("the host is %s: %s, failed changes %v", doc.State, doc.Reason, doc.Failed)
	}

	w.Connected("a1", false)
	doc = w.HostDoc(h)
	if !strings.Contains(doc.Reason, "; agent offline since ") {
		t.Errorf("the failed host is offline: %s", doc.Reason)
	}

	w.Do(func(tx *state.Tx) error {
		return agents.RecordPresence(tx, []agents.Transition{{AgentID: "a1", Up: true, Version: "1", Problem: "disk full"}})
	})

	doc = w.HostDoc(h)
	if doc.Reason != "the agent cannot work: disk full" || len(doc.Failed) != 1 {
		t.Errorf("the agent of the failed host has a problem: %s, failed changes %v", doc.Reason, doc.Failed)
	}
}

func TestReasonNamesDriftByKind(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	s.SetOnline("h00", true)
	expect := func(want string) {
		t.Helper()
		if h := s.HostDoc(s.IDs["h00"]); fmt.Sprint(h.State, " ", h.Sync, ": ", h.Reason) != want {
			t.Errorf("the host is %s %s: %s, want %s", h.State, h.Sync, h.Reason, want)
		}
	}

	s.Report("h00", "web", "services/nginx", `{"error": "denied"}`, model.Correction{})
	expect("ERROR CANNOT_BE_CHECKED: service nginx cannot be checked")
	s.Report("h00", "web", "files/site.conf", `{"mode": "0600"}`, model.Correction{})
	expect("ERROR DRIFTED: /etc/nginx/site.conf has drifted; service nginx cannot be checked")
	s.Report("h00", "web", "packages/nginx", `{"installed": false}`, model.Correction{Attempts: 5, GaveUp: true})
	s.Report("h00", "web", "services/nginx", "", model.Correction{})
	expect("ERROR DRIFTED: /etc/nginx/site.conf, package nginx have drifted; the agent gave up correcting 1")
	s.Report("h00", "web", "packages/nginx", "", model.Correction{})
	s.Expect(s.Act(model.Waves{},
		`"action": "waive", "resource": "applications/web/files/site.conf", "for": "1h", "reason": "r"`),
		"succeeded", model.RolloutCounts{Succeeded: 1})
	expect("READY IN_SYNC: /etc/nginx/site.conf is waived")
}

func TestHostIsUpdatingWhileItsChangeIsStillBeingPlanned(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	s.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, s.Org, s.IDs["h01"], "web", delivery.Trigger{})
	})
	s.Settle()
	s.Do(func(tx *state.Tx) error {
		delivery.DeferChanges(tx)
		return s.SetPort("81")(tx)
	})

	s.ExpectJSON(document.UpcomingChanges(s.DB.Local(), s.Org, s.IDs["h00"]), "Run handlers: port changed")
	s.ExpectJSON(s.HostDoc(s.IDs["h00"]), `"state":"UPDATING"`, "being planned")
	if got := document.UpcomingChanges(s.DB.Local(), s.Org, s.IDs["h01"]); len(got) > 0 {
		t.Errorf("a host without the application awaits %+v", got)
	}

	s.Settle()
	s.ExpectJSON(s.HostDoc(s.IDs["h00"]), `"state":"READY"`)
}
