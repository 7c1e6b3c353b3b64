package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// runDeletions deletes in the background, as the leader does, until the test ends.
func (s *site) runDeletions() {
	s.t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	over := make(chan struct{})
	s.t.Cleanup(func() {
		stop()
		<-over
	})

	go func() {
		defer close(over)
		err := orchestrate.NewDeleter(s.db).Work(ctx, func(ctx context.Context) error {
			ws := state.NewWatchSet()
			if orchestrate.DeletionPending(s.db.Local().Watched(ws)) {
				return ctx.Err()
			}

			return ws.Wait(ctx)
		})
		if err != nil && ctx.Err() == nil {
			s.t.Error(err)
		}
	}()
}

// waitFor waits for a condition.
func (s *site) waitFor(what string, so func(r state.Reader) bool) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	for {
		ws := state.NewWatchSet()
		if so(s.db.Local().Watched(ws)) {
			return
		}

		if err := ws.Wait(ctx); err != nil {
			s.t.Fatalf("waiting for %s: %v", what, err)
		}
	}
}

// waitDeleting waits until an object is marked as deleted, waitDeleted until none is.
func (s *site) waitDeleting() {
	s.t.Helper()
	s.waitFor("the mark of a deletion", orchestrate.DeletionPending)
}

func (s *site) waitDeleted() {
	s.t.Helper()
	s.waitFor("the end of deletions", func(r state.Reader) bool { return !orchestrate.DeletionPending(r) })
}

func (s *site) orgID(name string) string {
	s.t.Helper()
	o, err := lookup.OrganizationByName(s.db.Local(), name)
	if err != nil {
		s.t.Fatal(err)
	}

	return o.ID
}

// addHosts creates an environment with DEFINED hosts.
func (s *site) addHosts(org, env string, hosts int) {
	s.t.Helper()
	s.play([]exchange{{"POST", "/organizations/" + org + "/environments/", `{"name": "` + env + `"}`, 201, ""}})
	for from := 0; from < hosts; from += 100 {
		s.update(func(tx *state.Tx) error {
			o, err := lookup.OrganizationByName(tx, org)
			if err != nil {
				return err
			}

			e, err := lookup.ByName[model.EnvironmentRow](tx, o.ID, env)
			for i := from; i < min(from+100, hosts) && err == nil; i++ {
				_, err = orchestrate.CreateHost(tx, o.ID, e.ID, model.Host{Name: fmt.Sprintf("h%05d", i)})
			}

			return err
		})
	}
}

// TestDeletingManyHosts deletes an environment and an organization with 5,000 DEFINED hosts. It checks that an instance
// prevents this, that a dry run deletes nothing, and that If-Match is checked.
func TestDeletingManyHosts(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.runDeletions()
	const many = 5000
	s.addHosts("acme", "Big", many)
	big := inAcme + "/environments/Big"
	hosts := func() int {
		r := s.db.Local()
		o, err := lookup.OrganizationByName(r, "acme")
		if err != nil {
			return 0
		}

		return len(state.Keys[model.HostRow](r, model.HostsOfOrganization(o.ID)))
	}

	all := hosts()
	var hostID string
	s.update(func(tx *state.Tx) error {
		o, err := lookup.OrganizationByName(tx, "acme")
		if err != nil {
			return err
		}

		e, err := lookup.ByName[model.EnvironmentRow](tx, o.ID, "Big")
		if err != nil {
			return err
		}

		h, err := lookup.HostByName(tx, o.ID, e.ID, "h04999")
		if err != nil {
			return err
		}

		hostID = h.ID
		return state.Put(tx, &model.MachineRow{ID: "I", OrgID: o.ID, HostID: h.ID, State: model.MachineRunning})
	})

	s.play([]exchange{
		{"DELETE", big, "", 409, "Big/h04999"},
		{"DELETE", big + "?dry_run=true", "", 409, "with a machine"},
	})

	if n := hosts(); n != all {
		t.Fatalf("a refused deletion took %d hosts", all-n)
	}

	s.update(func(tx *state.Tx) error {
		state.Delete[model.MachineRow](tx, hostID)
		return nil
	})

	if a := s.raw("DELETE", big, "", "If-Match", `"1-00"`); a.status != http.StatusPreconditionFailed {
		t.Errorf("with a tag of something else: %d", a.status)
	}

	s.play([]exchange{{"DELETE", big + "?dry_run=true", "", 200, `"kind":"host.deleted","count":5000`}})
	if n := hosts(); n != all {
		t.Fatalf("a dry run took %d hosts", all-n)
	}

	s.play([]exchange{{"DELETE", big, "", 204, ""}, {"GET", big, "", 404, ""}, {"DELETE", big, "", 404, ""}})
	s.waitDeleted() // on a slow machine the response comes before the last host is deleted
	if n := hosts(); n != all-many {
		t.Errorf("%d hosts are left of %d", n, all-many)
	}

	s.play([]exchange{{"POST", "/organizations/", `{"name": "crowd"}`, 201, ""}})
	s.addHosts("crowd", "Big", 600)
	s.play([]exchange{{"DELETE", "/organizations/crowd", "", 204, ""}, {"GET", "/organizations/crowd", "", 404, ""}})
}

// TestDeleteEnvironmentInBackground checks that an environment is invisible as soon as it is marked, and that a new one
// may have its name.
func TestDeleteEnvironmentInBackground(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.addHosts("acme", "Big", 300)
	big := inAcme + "/environments/Big"
	var token struct{ ID string }
	if err := json.Unmarshal([]byte(s.raw("POST", big+"/enrolltokens/", `{}`).body), &token); err != nil ||
		token.ID == "" {
		t.Fatalf("a token %q: %v", token.ID, err)
	}

	s.play([]exchange{{
		"POST",
		inAcme + "/hostgroups/",
		`{"name": "some", "hosts": [{"environment": "Big", "host": "h00001"}, {"environment": "Dev", "host": "web1"}]}`,
		201,
		"",
	}})

	got := s.later("DELETE", big, "")
	s.waitDeleting()
	if rec := s.lastOf("acme"); rec.Action != "environments.delete" || len(rec.Changes) != 1 ||
		rec.Changes[0].Action != "deleted" || len(rec.Changes[0].Fields) == 0 {
		t.Errorf("it is recorded as %+v", rec)
	}

	s.play([]exchange{
		{"GET", big, "", 404, ""},
		{"DELETE", big, "", 404, ""},
		{"GET", big + "/hosts/h00001", "", 404, ""},
		{"POST", big + "/hosts/", `{"name": "late"}`, 404, ""},
		{"PUT", web1, `{"environment": "Big"}`, 400, ""},
		{"GET", inAcme + "/hostgroups/some", "", 200, `"hosts":[{"position":1,`},
	})

	for _, path := range []string{inAcme, inAcme + "/environments/", inAcme + "/groups/tree"} {
		if a := s.raw("GET", path, ""); a.status != 200 || strings.Contains(a.body, "Big") {
			t.Errorf("%s shows the deleted object: %d %s", path, a.status, a.body)
		}
	}

	err := s.db.Update(t.Context(), func(tx *state.Tx) error {
		_, err := enrollment.Enroll(tx, enrollment.Enrollment{TokenID: token.ID, AgentID: "A", Name: "h00002"})
		return err
	})
	if model.CodeOf(err) != model.NotFound {
		t.Errorf("a machine enrolls in what goes: %v", err)
	}

	s.addHosts("acme", "Big", 3) // another one
	s.runDeletions()
	if a := s.soon(got); a.status != http.StatusNoContent {
		t.Errorf("%d %s", a.status, a.body)
	}

	s.waitDeleted()
	if left := s.rowsLeft(); left["host"] != 4 || left["environment"] != 2 || left["enrolltoken"] != 0 {
		t.Errorf("left are %v", left)
	}

	s.play([]exchange{
		{"GET", big, "", 200, `"hosts":["h00000","h00001","h00002"]`},
		{"GET", inAcme + "/hostgroups/some", "", 200, `"host":"web1"`},
	})
}

// TestDeleteOrganizationInBackground deletes an organization with rows in every table. Nothing of it remains, and
// another one with the same name is unchanged.
func TestDeleteOrganizationInBackground(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed().seedTypes()
	s.seedRoutes("acme", "Dev", "web1", "web")
	s.addHosts("acme", "Big", 300)
	s.user("olga", "admin", "acme")
	var key struct{ Token string }
	if err := json.Unmarshal([]byte(s.raw("POST", inAcme+"/applicationkeys/",
		`{"name": "own", "method": "TOKEN", "group": "admin"}`).body), &key); err != nil || key.Token == "" {
		t.Fatalf("a key: %v", err)
	}

	s.play([]exchange{
		{"POST", inAcme + "/jobs/",
			`{"name": "nightly", "action": "STOP_HOST", "input": "organizations/acme/environments/Dev/hosts/web1"}`, 201, ""},
		{"PUT", "/quotas/acme", `{"hosts": 400}`, 200, ""},
		{"DELETE", inAcme, "", 409, "Dev/web1"},
		{"DELETE", web1 + "/instance", "", 204, ""},
	})

	if a := s.raw("GET", "/organizations/", "", "Authorization", "",
		spec.HeaderAppKey, key.Token); a.status != http.StatusOK {
		t.Fatalf("the key: %d %s", a.status, a.body)
	}

	org := s.orgID("acme")
	had := s.rowsLeft()
	for _, table := range []string{
		"organization", "environment", "host", "application", "context", "setting", "group",
		"applicationkey", "platform", "distribution",
		"platformcontext", "distributioncontext", "hostgroup", "workflow", "webhook", "notification",
		"rpmmodule", "git", "quota", "changecounter", "orgkey",
	} {
		if had[table] == 0 {
			t.Errorf("the organization has nothing in %s, of %v", table, had)
		}
	}

	got := s.later("DELETE", inAcme, "")
	s.waitDeleting()
	for _, path := range []string{
		"", "/environments/", "/environments/Big", "/environments/Dev/hosts/web1", "/settings/",
		"/applications/web", "/events", "/audit", "/export", "/jobs/",
	} {
		s.play([]exchange{{"GET", inAcme + path, "", 404, ""}})
	}

	s.play([]exchange{
		{"DELETE", inAcme, "", 404, ""},
		{"POST", inAcme + "/environments/", `{"name": "late"}`, 404, ""},
		{"PUT", "/quotas/acme", `{"hosts": 4}`, 404, ""},
		{"GET", "/organizations/", "", 200, `"count":0`},
	})

	if a := s.raw("GET", "/organizations/", "", "Authorization", "", spec.HeaderAppKey,
		key.Token); a.status != http.StatusUnauthorized {
		t.Errorf("a key of what goes: %d %s", a.status, a.body)
	}

	due, next := workflow.Due(s.db.Local(), s.db.Local().Now())
	if len(due) > 0 || !next.IsZero() {
		t.Errorf("jobs %v are due of what goes", due)
	}

	s.play([]exchange{{"POST", "/organizations/", `{"name": "acme"}`, 201, ""}}) // another one
	s.addHosts("acme", "Big", 3)
	s.runDeletions()
	if a := s.soon(got); a.status != http.StatusNoContent {
		t.Errorf("%d %s", a.status, a.body)
	}

	s.waitDeleted()
	err := state.Rows(s.db.Local(), func(r state.RawRow) error {
		if (!strings.HasPrefix(r.Table, "_") && r.Table != "usage" &&
			strings.Contains(fmt.Sprint(r.Key, r.Ranges, string(r.Value)), org)) || (r.Table == "_datakey" && r.Key == org) {
			t.Errorf("a row of %s is left: %s %v %s", r.Table, r.Key, r.Ranges, r.Value)
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	want := map[string]int{"organization": 1, "environment": 1, "host": 3, "orgkey": 1, "group": 1}
	if left := s.rowsLeft(); !maps.Equal(left, want) {
		t.Errorf("left are %v, want %v", left, want)
	}

	s.play([]exchange{{"GET", inAcme + "/environments/Big", "", 200, `"hosts":["h00000","h00001","h00002"]`}})
}

// TestDeletionTooLargeForACommit deletes an environment with few hosts, but more rows than fit into a commit.
func TestDeletionTooLargeForACommit(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.addHosts("acme", "Full", 100)
	s.play([]exchange{{"DELETE", web1 + "/instance", "", 204, ""}})
	org := s.orgID("acme")
	hosts := state.List[model.HostRow](s.db.Local(), model.HostsOfOrganization(org))
	for from := 0; from < len(hosts); from += 10 {
		s.update(func(tx *state.Tx) error {
			for _, h := range hosts[from:min(from+10, len(hosts))] {
				for i := range 40 {
					k := model.Setting{Key: fmt.Sprintf("key%d", i), Value: json.RawMessage("1")}
					if _, err := orchestrate.CreateSetting(tx, lookup.OwnerOf(h), k, delivery.Trigger{}); err != nil {
						return err
					}
				}
			}

			return nil
		})
	}

	err := s.db.Update(t.Context(), func(tx *state.Tx) error { return orchestrate.DeleteOrganization(tx, org) })
	if model.CodeOf(err) != model.TooLarge {
		t.Fatalf("all in one commit: %v", err)
	}

	s.runDeletions()
	s.play([]exchange{
		{"DELETE", inAcme + "?dry_run=true", "", 200, `"kind":"setting.deleted","count":4`},
		{"DELETE", inAcme, "", 204, ""},
		{"GET", inAcme, "", 404, ""},
	})

	if left := s.rowsLeft(); len(left) > 0 {
		t.Errorf("left are %v", left)
	}
}

// TestDeletionOutlivesRequest checks the response to a deletion that takes longer than the request waits.
func TestDeletionOutlivesRequest(t *testing.T) {
	t.Parallel()
	s := newSite(t, func(c *api.Config) { c.Timeout = 4 * time.Second }).seed()
	s.addHosts("acme", "Big", 300)
	a := s.raw("DELETE", inAcme+"/environments/Big", "") // no leader deletes
	if a.status != http.StatusNoContent || a.header.Get(spec.HeaderDeleting) != "under way" {
		t.Errorf("%d %s, %v", a.status, a.body, a.header)
	}

	if !orchestrate.DeletionPending(s.db.Local()) {
		t.Error("the object was deleted without a leader")
	}

	s.runDeletions()
	s.waitDeleted()
	if a := s.raw("DELETE", inAcme+"/environments/Dev/hosts/web1/applications/web",
		""); a.header.Get(spec.HeaderDeleting) != "" {
		t.Errorf("another deletion has the header: %v", a.header)
	}
}
