package api_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// addOrganizations makes the administrator create empty organizations with the numbers from first to before end.
func (s *site) addOrganizations(first, end int) {
	s.t.Helper()
	for ; first < end; first += 25 {
		s.update(func(tx *state.Tx) error {
			admin, err := account.UserByName(tx, "admin")
			for i := first; i < min(first+25, end) && err == nil; i++ {
				_, err = orchestrate.CreateOrganization(tx, model.Organization{Name: fmt.Sprint("org", i)}, admin.ID, false)
			}

			return err
		})
	}
}

// A request within an organization costs the same however many others there are. So does each request of a user who is
// not in them.
func TestEveryReadCostsAtMostLinearlyInOrganizations(t *testing.T) {
	t.Parallel()
	const few = 33 // with fewer, account.MembershipsIn still lists the creator's groups, which is cheaper
	w := newTwoOrganizations(t)
	creator := testCaller{role: "creator", headers: []string{"Authorization", basicAuth("admin", adminPassword)}}
	rival := testCaller{
		role:    "rival",
		headers: []string{"Authorization", basicAuth("r-organization-admin", callerPassword)},
	}

	measure := func(f func(name string, growth int, cost statetest.Cost)) {
		for _, r := range spec.Routes() {
			if !r.Built() || r.Method != spec.GET {
				continue
			}

			values := map[string]string{}
			for _, name := range placeholders(r.Pattern) {
				values[name], _ = w.acme.value(r, name)
			}

			ask := func(p testCaller, growth int) {
				cost := w.db.Measure(func() { w.askRoute(p, r, spec.Path(r.Pattern, values)) })

				// The test's server looks for audit records in all logs.
				cost.Total -= cost.Reads["_log"] + cost.Reads["_log"+state.KeysSuffix]
				f(r.Pattern+" as "+p.role, growth, cost)
			}

			if strings.Contains(r.Pattern, "{org}") {
				ask(creator, 1)
			} else {
				ask(creator, 4)
				ask(rival, 1)
			}
		}
	}

	w.addOrganizations(0, few)
	before := map[string]int{}
	measure(func(name string, _ int, cost statetest.Cost) { before[name] = max(before[name], cost.Total) })
	w.addOrganizations(few, 4*few)
	measure(func(name string, growth int, cost statetest.Cost) {
		if cost.Total >= growth*before[name]+3*few {
			t.Errorf("GET %s read %d rows, and with four times as many organizations %+v", name, before[name], cost)
		}
	})
}

// The list has the access keys of each organization, so each gets an audit record. They are too many for one commit.
func TestCreatorOfManyOrganizationsListsThem(t *testing.T) {
	t.Parallel()
	const many = 1200
	s := newSite(t)
	s.addOrganizations(0, many)
	logs := len(state.Logs(s.db.Local()))
	var got answer
	cost := s.db.Measure(func() { got = s.raw("GET", "/organizations/", "") })
	listed := strings.Count(got.body, `"accessKey"`)
	audited := len(state.Logs(s.db.Local())) - logs
	if listed != many || audited != many || cost.Commits < 2 {
		t.Errorf("%d organizations are listed, and %d have an audit record, in %d commits", listed, audited, cost.Commits)
	}
}
