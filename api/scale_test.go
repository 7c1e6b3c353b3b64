package api_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/account"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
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

// costOf returns the cost of a request that must succeed, and the body of its response.
func (s *site) costOf(path string, headers ...string) (statetest.Cost, string) {
	s.t.Helper()
	var got answer
	cost := s.db.Measure(func() { got = s.raw("GET", path, "", headers...) })
	if got.status != http.StatusOK {
		s.t.Fatalf("GET %s: %d %s", path, got.status, got.body)
	}
	return cost, got.body
}

func TestRequestsCostAtMostLinearlyInOrganizations(t *testing.T) {
	t.Parallel()
	const few = 40
	s := newSite(t).seed()
	s.user("bob", "users", "acme")
	bob := []string{"Authorization", "Basic Ym9iOmJvYi1wYXNzd29yZA=="}
	requests := []struct {
		path    string
		headers []string
		growth  int // of the rows read, with four times as many organizations
	}{
		{"/organizations/", nil, 4}, {"/account", nil, 4}, {"/quotas/", nil, 4},
		{"/organizations/", bob, 1}, {"/account", bob, 1},
		{inAcme, nil, 1}, {inAcme + "/hosts", nil, 1}, {inAcme + "/rollouts", nil, 1}, {inAcme + "/metrics", nil, 1}, {inAcme + "/audit", nil, 1},
	}
	s.addOrganizations(0, few)
	var before []int
	for _, r := range requests {
		cost, _ := s.costOf(r.path, r.headers...)
		before = append(before, cost.Total)
	}
	s.addOrganizations(few, 4*few)
	for i, r := range requests {
		// The parameter keeps the response out of caches.
		if cost, _ := s.costOf(r.path+"?consistency=stale", r.headers...); cost.Total > r.growth*before[i]+few/2 {
			t.Errorf("GET %s as %v read %d rows, and with four times as many organizations %+v", r.path, r.headers, before[i], cost)
		}
	}
}

// The list has the access keys of each organization, so each gets an audit record. They are too many for one commit.
func TestCreatorOfManyOrganizationsListsThem(t *testing.T) {
	t.Parallel()
	const many = 1200
	s := newSite(t)
	s.addOrganizations(0, many)
	logs := len(state.Logs(s.db.Local()))
	cost, body := s.costOf("/organizations/")
	if listed, audited := strings.Count(body, `"accessKey"`), len(state.Logs(s.db.Local()))-logs; listed != many || audited != many || cost.Commits < 2 {
		t.Errorf("%d organizations are listed, and %d have an audit record, in %d commits", listed, audited, cost.Commits)
	}
}
