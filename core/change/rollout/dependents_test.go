package rollout_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/outcome"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	hostfleet "github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// tiers is a site whose host h00 has the role db. The other hosts have the role shop, which comes after it.
type tiers struct {
	*coretest.Site
	dbID string // of the application
}

const checkedShop = `"services": [{"name": "shop", "enabled": true, "health": "ask-db"}]`

// newTiers returns a site whose application shop has some fields.
func newTiers(t *testing.T, hosts int, shop string) tiers {
	t.Parallel()
	s := tiers{Site: coretest.NewSite(t, hosts)}
	s.dbID = s.App(`{"name": "db", "files": [{"name": "conf", "path": "/etc/db", "template": {"name": "conf"}}]}`)
	s.Content(s.dbID, "conf", "open")
	s.App(`{"name": "shop", "format": 2, ` + shop + `}`)
	s.Do(s.setTier("h00", "db"))
	for _, host := range s.Names[1:] {
		s.Do(s.setTier(host, "shop"))
	}

	for _, role := range []model.Role{
		{Name: "db", Selector: "tier=db", Applications: []string{"db"}},
		{Name: "shop", Selector: "tier=shop", Applications: []string{"shop"}, After: []string{"db"}},
	} {
		s.Do(func(tx *state.Tx) error { return coretest.Err(orchestrate.CreateRole(tx, s.Org, role)) })
		s.Settle()
	}

	return s
}

func (s tiers) setTier(host, tier string) coretest.Write {
	return s.UpdateHost(s.IDs[host], fmt.Sprintf(`{"labels": {"tier": %q}}`, tier))
}

// change delivers a write as far as possible, and returns the ID of its rollout.
func (s tiers) change(waves model.Waves, write coretest.Write) string {
	s.Advance(time.Second)
	id := s.Begin(waves, write)
	s.Settle()
	return id
}

func (s tiers) editDB(text string) coretest.Write {
	return func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, s.Org, s.dbID, "conf", []byte(text)) }
}

func (s tiers) breakShop(host string) {
	s.Report(host, "shop", "services/shop", `{"unhealthy": "no database"}`, model.Correction{})
}

// answer ends the checks, of which there must be a certain number, and returns their hosts.
func (s tiers) answer(want int) (hosts []string) {
	s.T.Helper()
	for _, e := range state.List[model.ExecutionRow](s.DB.Local(), model.OpenExecutions) {
		hosts = append(hosts, e.AgentID)
		s.Do(func(tx *state.Tx) error { return coretest.Err(agents.ClaimExecution(tx, e.AgentID, e.ID, "token")) })
		s.Do(func(tx *state.Tx) error {
			return agents.RecordOutcomes(tx, []agents.ExecutionOutcome{{AgentID: e.AgentID, ID: e.ID}}, 0)
		})
	}

	if len(hosts) != want {
		s.T.Fatalf("the hosts %q were asked for their health, want %d", hosts, want)
	}

	s.Settle()
	return hosts
}

func (s tiers) expect(id string, want model.RolloutState, reason string) {
	s.T.Helper()
	got := s.Viewer().Progress(s.Rollout(id))
	hasReason := strings.Contains(got.Reason, reason) && (reason != "" || got.Reason == "")
	if got.State != want || !hasReason || (got.Pending > 0) != want.Open() {
		s.T.Errorf("want the state %s and the reason %q in %s", want, reason, model.ToJSON(got))
	}
}

func (s tiers) outcome(id string) model.Outcome {
	result, err := outcome.Get(outcome.Caller{Viewer: s.Viewer()}, model.OutcomeScope{Rollouts: []string{id}})
	s.Must(err)
	return result
}

func TestChangeThatBreaksADependentRoleFails(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(tiers) string{
		"without waves": func(s tiers) string { return s.change(model.Waves{}, s.editDB("closed")) },
		"in waves":      func(s tiers) string { return s.change(model.Waves{Batch: "1"}, s.editDB("closed")) },
		"lost role":     func(s tiers) string { return s.change(model.Waves{}, s.setTier("h00", "none")) },
		"lost in waves": func(s tiers) string { return s.change(model.Waves{Batch: "1"}, s.setTier("h00", "none")) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newTiers(t, 3, checkedShop)
			id := change(s)
			s.expect(id, model.RolloutRunning, "health checks")
			s.breakShop("h02")
			s.answer(2)
			s.expect(id, model.RolloutFailed, "service shop on Default/h02")
			s.ExpectSync("h00", model.InSync)
			s.ExpectJSON(s.outcome(id), `{"state":"failed","message":"service shop on Default/h02 stopped working`)

			caller := outcome.Caller{Viewer: s.Viewer(), Fleet: &hostfleet.Index{}, Access: hostfleet.FullAccess()}
			overall, err := outcome.Get(caller, model.OutcomeScope{Of: "organization"})
			s.Must(err)
			s.ExpectJSON(overall, "(correct or revert the change to a role that it depends on)")

			stranger := s.Viewer()
			stranger.Grants = access.Grants{}
			s.ExpectJSON(stranger.Describe(s.Rollout(id)), `"reason":"a service on a host that you may not see stopped`)

			revert := s.Revert(id)
			s.Settle()
			s.Report("h02", "shop", "services/shop", "", model.Correction{})
			s.answer(2)
			s.expect(revert, model.RolloutSucceeded, "")
		})
	}
}

func TestDependentRoleWithoutChecksCostsNothing(t *testing.T) {
	s := newTiers(t, 2, `"services": [{"name": "shop", "enabled": true}]`)
	id := s.Begin(model.Waves{}, s.editDB("closed"))
	s.Work()
	s.expect(id, model.RolloutSucceeded, "")
	if s.Rollout(id).Active {
		t.Error("the leader has work for the rollout")
	}
}

func TestDependentOutageFromBeforeTheChangeDoesNotCount(t *testing.T) {
	s := newTiers(t, 2, checkedShop)
	s.breakShop("h01")
	id := s.change(model.Waves{}, s.editDB("closed"))
	s.answer(1)
	s.expect(id, model.RolloutSucceeded, "")
}

func TestDependentOutageThatIsOnlyReportedDoesNotCount(t *testing.T) {
	s := newTiers(t, 2, `"drift": "report-only", `+checkedShop)
	id := s.change(model.Waves{}, s.editDB("closed"))
	s.breakShop("h01")
	s.answer(1)
	s.expect(id, model.RolloutSucceeded, "")
}

func TestOnlyFiveOnlineHostsOfADependentRoleAreChecked(t *testing.T) {
	s := newTiers(t, 8, checkedShop)
	s.change(model.Waves{}, s.editDB("one"))
	offline := s.answer(5)[0]
	s.SetOnline(offline, false)
	s.change(model.Waves{}, s.editDB("two"))
	if slices.Contains(s.answer(5), offline) {
		t.Errorf("the offline host %s was asked", offline)
	}
}

func TestDependentsThatArePausedOrInAnotherEnvironmentAreNotAsked(t *testing.T) {
	s := newTiers(t, 4, checkedShop)
	s.Do(func(tx *state.Tx) error { return orchestrate.PauseHost(tx, s.Org, s.IDs["h01"], "1h", "debugging") })
	s.Environment("Other")
	s.change(model.Waves{}, s.UpdateHost(s.IDs["h02"], `{"environment": "Other"}`))
	s.change(model.Waves{}, s.editDB("closed"))
	if asked := s.answer(1); asked[0] != "h03" {
		t.Errorf("%s was asked", asked)
	}
}

func TestSilentDependentDoesNotHoldTheRollout(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(tiers){
		"offline":   func(s tiers) { s.SetOnline("h01", false) },
		"no answer": func(s tiers) { s.Advance(3 * time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newTiers(t, 2, checkedShop)
			id := s.change(model.Waves{}, s.editDB("closed"))
			s.expect(id, model.RolloutRunning, "health checks")
			event(s)
			s.Settle()
			s.expect(id, model.RolloutSucceeded, "no host of the role shop")
			s.ExpectJSON(s.outcome(id), `"warnings":["no host of the role shop`)
		})
	}
}

func TestDependentsAreCheckedAfterAHostHasCaughtUp(t *testing.T) {
	s := newTiers(t, 2, checkedShop)
	s.SetOnline("h00", false)
	id := s.change(model.Waves{}, s.editDB("closed"))
	s.answer(0)
	s.SetOnline("h00", true)
	s.Settle()
	s.answer(1)
	s.expect(id, model.RolloutSucceeded, "")
}

func TestDependentsAreCheckedAfterAnExpiredOrderHasSucceeded(t *testing.T) {
	s := newTiers(t, 2, checkedShop)
	id := s.Begin(model.Waves{}, s.editDB("closed"))
	order := s.Order(s.IDs["h00"], "late")
	s.Advance(2 * time.Hour)
	s.Do(func(tx *state.Tx) error { return coretest.Err(agents.ExpireOrder(tx, order.ID)) })
	s.Lead()
	s.answer(0)

	s.Reply("h00", order.ID, agents.StepOutcome{OK: true, Changed: true})
	s.Settle()
	s.breakShop("h01")
	s.answer(1)
	s.expect(id, model.RolloutFailed, "service shop on Default/h01")
}

func TestDependentsAreCheckedWhileAnotherHostIsOffline(t *testing.T) {
	s := newTiers(t, 3, checkedShop)
	s.change(model.Waves{}, s.setTier("h02", "db"))
	s.answer(1)
	s.SetOnline("h02", false)
	id := s.change(model.Waves{Batch: "1"}, s.editDB("closed"))
	s.breakShop("h01")
	s.answer(1)
	s.expect(id, model.RolloutRunning, "service shop on Default/h01")
	s.SetOnline("h02", true)
	s.Settle()
	s.expect(id, model.RolloutFailed, "service shop on Default/h01")
}

func TestDependentsAreCheckedAfterARetryAndAPause(t *testing.T) {
	s := newTiers(t, 2, checkedShop)
	s.Failing = []string{"h00"}
	id := s.change(model.Waves{}, s.editDB("closed"))
	s.answer(0)
	s.Failing = nil
	s.Do(s.Control(id, rollout.VerbRetry))
	s.Settle()
	s.Do(s.Control(id, rollout.VerbPause))
	s.answer(1)
	s.expect(id, model.RolloutPaused, "")
	s.Do(s.Control(id, rollout.VerbResume))
	s.Settle()
	s.expect(id, model.RolloutSucceeded, "")
}
