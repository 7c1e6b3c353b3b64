package api_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// leaveAcmeTo makes a new user the only administrator of acme, as an operator does who sets it up for a customer.
func (s *site) leaveAcmeTo(user string) loginSession {
	s.t.Helper()
	s.user(user, "admin", "acme")
	s.play([]exchange{{"PUT", inAcme + "/groups/admin", `{"users": [{"username": "` + user + `"}]}`, 200, ""}})
	return s.withPassword(user)
}

func TestAdministratorsOfASuspendedOrganizationCanExportIt(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed().seedTypes()
	s.play([]exchange{{"POST", inAcme + "/settings/", `{"key": "word", "value": "hunter2", "secret": true}`, 201, ""}})
	s.user("ben", "users", "acme")
	olga := s.leaveAcmeTo("olga")

	const export = inAcme + "/_export?unmasked=true"
	before := olga.expect(200, "hunter2", "GET", export, "")
	s.suspendAcme()

	// A suspension changes only the organization's version.
	want := strings.Replace(before.body, `"version":1,"name":"acme"`, `"version":2,"name":"acme"`, 1)
	if after := olga.expect(200, "", "GET", export, ""); after.body != want {
		t.Errorf("the export was\n%.1000s\nand is now\n%.1000s", before.body, after.body)
	}

	olga.expect(200, `"mayExport":true`, "GET", "/account", "")
	s.withPassword("ben").expect(403, "invoice 7", "GET", export, "")
	s.play([]exchange{{"GET", export, "", 404, ""}})
}

func TestOperatorDeletesOnlyASuspendedOrganization(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.runDeletions()
	clock := s.clock()
	s.play([]exchange{{"PUT", inAcme + "/environments/Dev", `{"gates": {"approvals": 1}}`, 200, ""}})
	s.leaveAcmeTo("olga")
	s.play([]exchange{{"DELETE", inAcme, "", 404, "run muster org suspend first"}})

	// Neither its login policy, nor its gates, nor a used-up quota protect the organization.
	s.totp("olga")
	olga := s.logIn(clock, "olga")
	olga.expect(200, "", "PUT", inAcme+"/login-policy", `{"login": "mfa"}`)
	s.quota(`{"bytes": 1, "bytesPerSecond": 1}`)
	olga.expect(200, "", "GET", inAcme, "")
	s.suspendAcme()

	for _, a := range []answer{s.raw("GET", inAcme, ""), s.raw("DELETE", inAcme+"?dry_run=true", "")} {
		if a.status != 200 || strings.Contains(a.body, "Dev") || strings.Contains(a.body, "web") ||
			strings.Contains(a.body, "secretKey") {
			t.Errorf("the operator sees %d %s", a.status, a.body)
		}
	}

	if plan := s.raw("DELETE", inAcme+"?dry_run=true", ""); !strings.Contains(plan.body, "organization.deleted") {
		t.Errorf("the plan of the deletion is %s", plan.body)
	}

	s.play([]exchange{
		{"GET", web1, "", 404, ""},
		{"DELETE", inAcme, "", 204, ""},
		{"GET", "/quotas/acme", "", 404, ""},
	})
	if last := s.lastOf(""); last.Actor != "admin" || last.Message != "deleted organizations/acme" {
		t.Errorf("the last audit record is %+v", last)
	}
}

// collectGarbage does the leader's regular cleanup for two days.
func (s *site) collectGarbage(clock *manualClock) {
	s.t.Helper()
	ctx := s.t.Context()
	logLimits := notify.LogLimits{AuditBytes: 8 << 20, AuditAge: 400 * 24 * time.Hour, HistoryBytes: 256 << 20}
	for range 3 {
		s.tick()
		_, _, requestsErr := orchestrate.DeleteOldRequests(ctx, s.db)
		_, contentsErr := state.CollectContents(ctx, s.db, s.db.Local(), time.Hour)
		_, logsErr := new(state.LogCompactor).Compact(ctx, s.db, s.db.Local(), logLimits.RetentionOf(s.db.Local()))
		if err := errors.Join(requestsErr, contentsErr, logsErr); err != nil {
			s.t.Fatal(err)
		}

		clock.add(24 * time.Hour)
	}
}

// organizationRows returns the rows that mention an organization's ID. It omits the audit logs and the daily usage,
// which docs/guides/hosting.md says that the operator keeps.
func (s *site) organizationRows(orgID string) (rows []string) {
	s.t.Helper()
	err := state.Rows(s.db.Local(), func(r state.RawRow) error {
		isKept := r.Table == "usage" || (r.Table == "_log" && strings.HasPrefix(r.Key, "audit/"))
		if !isKept && strings.Contains(fmt.Sprint(r.Key, r.Ranges, string(r.Value)), orgID) {
			rows = append(rows, r.Table+" "+r.Key)
		}

		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}

	return rows
}

func TestDeletedOrganizationLeavesNothing(t *testing.T) {
	t.Parallel()
	for name, requests := range map[string][]exchange{
		"by its administrator": {
			{"DELETE", inAcme, "", 409, "--keep-machines"},
			{"DELETE", inAcme + "?keep_machines=true", "", 204, ""},
		},
		"by the operator": {
			{"PUT", "/suspensions/acme", `{"reason": "unpaid"}`, 200, ""},
			{"DELETE", inAcme, "", 204, ""},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newTwoOrganizations(t)
			w.runDeletions()
			w.raw("POST", inAcme+"/settings/", `{"key": "last", "value": "1"}`, spec.HeaderIdempotencyKey, "a-key-for-a-setting")
			orgID := w.orgID("acme")

			w.play(requests)
			w.waitDeleted()
			w.collectGarbage(w.clock())
			for _, row := range w.organizationRows(orgID) {
				t.Errorf("a row is left: %s", row)
			}

			w.play([]exchange{
				{"POST", "/organizations/", `{"name": "acme"}`, 201, `"environments":[]`},
				{"GET", inAcme + "/applications/", "", 200, `"count":0`},
				{"GET", inAcme + "/invitations/", "", 200, `"count":0`},
				{"GET", inAcme + "/revisions/", "", 200, `"count":0`},
				{"GET", "/organizations/rival/environments/Lab/hosts/box1", "", 200, ""},
			})
			w.withPassword("rene").expect(404, "", "GET", inAcme, "")
		})
	}
}

func TestDeletingAnOrganizationSendsNothingToItsMachines(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines).seed()
	s.seedAgent()
	s.machine("up", model.MachineRunning)
	s.machine("doomed", model.MachineRunning)
	s.play([]exchange{{"POST", web1 + "/applications/", `{"application": "web"}`, 201, ""}})
	s.raw("DELETE", inAcme+"/environments/Dev/hosts/doomed/instance/", "", "Prefer", "respond-async")
	s.addHosts("acme", "Big", 300)
	orgID := s.orgID("acme")
	if !state.Any[model.MachineWork](s.db.Local(), model.OpenMachineWork) {
		t.Fatal("no destruction is pending")
	}

	s.suspendAcme()
	s.update(func(tx *state.Tx) error { return orchestrate.MarkOrganizationDeleted(tx, orgID) })

	// The deletion takes several commits. From the first one on, there is nobody left to receive an order.
	deleter := orchestrate.NewDeleter(s.db)
	steps := 0
	for ; orchestrate.DeletionPending(s.db.Local()); steps++ {
		if _, err := deleter.Step(t.Context()); err != nil {
			t.Fatal(err)
		}

		view := s.db.Local()
		if state.Any[model.Agent](view, model.AgentsOf(orgID)) || state.Any[model.Order](view, model.OpenOrders) ||
			state.Any[model.MachineWork](view, model.OpenMachineWork) {
			t.Fatalf("after commit %d, there is an agent, an order or work for a platform", steps+1)
		}
	}

	if steps < 2 {
		t.Errorf("the deletion took %d commits", steps)
	}
}

func TestLastAdministratorOfAnOrganizationIsNotDeleted(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("ben", "users", "acme")
	s.leaveAcmeTo("olga")
	const refusal = `is the last administrator of organization \"acme\"`
	s.play([]exchange{
		{"DELETE", "/users/olga", "", 409, refusal},
		{"PUT", "/users/olga", `{"disabled": true}`, 200, ""},
		{"DELETE", "/users/olga", "", 409, refusal},
		{"PUT", "/administrators/acme", `{"username": "ben"}`, 200, ""},
		{"DELETE", "/users/olga", "", 204, ""},
	})
}

func TestOperatorAppointsAnAdministratorOnlyWhereThereIsNone(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("ben", "", "")
	olga := s.leaveAcmeTo("olga")
	ben := s.withPassword("ben")
	const appointment = "/administrators/acme"
	s.play([]exchange{{"PUT", appointment, `{"username": "admin"}`, 409, "has an administrator"}})

	// A group of the OpenID provider counts only if someone is in it.
	olga.expect(200, "", "PUT", inAcme+"/groups/admin", `{"users": [{"username": "oidc:owners"}]}`)
	s.setProviderGroups("olga", "owners")
	s.play([]exchange{
		{"PUT", appointment, `{"username": "ben"}`, 409, "has an administrator"},
		{"PUT", "/users/olga", `{"disabled": true}`, 200, ""},
		{"PUT", appointment, `{"username": "olga"}`, 409, "appoint someone else"},
		{"PUT", appointment, `{"username": "nobody"}`, 404, ""},
		{"PUT", "/administrators/none", `{"username": "ben"}`, 404, ""},
	})

	ben.expect(403, "cluster administrator", "PUT", appointment, `{"username": "ben"}`)
	s.play([]exchange{{"PUT", appointment, `{"username": "ben"}`, 200, ""}})
	for _, log := range []string{"", "acme"} {
		if last := s.lastOf(log); last.Actor != "admin" || !strings.Contains(last.Message, "appointed ben") {
			t.Errorf("the last audit record of %q is %+v", log, last)
		}
	}

	ben.expect(200, "", "GET", inAcme+"/invitations/", "")
}
