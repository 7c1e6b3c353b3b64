package rollout_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// offer reports that a host has a security update of tls, another update, and a held one.
func offer(s *coretest.Site, host, version string) {
	s.Do(func(tx *state.Tx) error {
		return inventory.Put(tx, s.HostRow(s.IDs[host]), model.DocumentUpdates,
			fmt.Appendf(nil, `{"refreshed": %q, "packages": [
			{"name": "db", "installed": "1", "offered": "2", "security": true, "held": "hold"}, {"name": "editor", "installed": "1", "offered": "2"},
			{"name": "tls", "installed": "1", "offered": %q, "security": true}]}`, tx.Now().Format(time.RFC3339), version))
	})
}

func TestLaterWavesGetTheVersionsOfThePlan(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	offer(s, "h00", "2")
	offer(s, "h01", "2")
	id := s.Act(waves{Batch: "1"}, `"action": "patch", "security": true, "reboot": "always"`)
	s.Advance(time.Second)
	offer(s, "h01", "3")
	offer(s, "h02", "3")
	s.Expect(id, "failed", counts{Succeeded: 2, Failed: 1})
	hosts := s.Viewer().Hosts(s.Rollout(id), "")
	s.ExpectJSON(hosts[1], `"packages":[{"name":"tls","before":"1","after":"2"}],"reboot":"done"`)
	s.ExpectJSON(hosts[2], "its updates are unknown")
}

func TestOldIndexMakesUpdatesUnknown(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	offer(s, "h00", "2")
	for _, want := range []string{`{"state":"security","pending":2,"security":2,"held":1}`, `"state":"unknown"`} {
		s.Advance(47 * time.Hour)
		s.SetOnline("h00", true)
		s.Must(inventory.MarkOldUpdates(t.Context(), s.DB, s.DB.Local()))
		got, _ := inventory.CountUpdates(s.DB.Local(), s.IDs["h00"])
		s.ExpectJSON(got, want)
	}

	id := s.Act(waves{}, `"action": "patch"`)
	s.Expect(id, "failed", counts{Failed: 1})
	s.ExpectJSON(s.Viewer().Hosts(s.Rollout(id), ""), "older than 3 days")
}

func TestPlanOfARebootWarnsOfARunningCommand(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	command := executionOn(s, s.Act(waves{}, runTrue), "h01")
	warnedHosts := func() (names []string) {
		plan := s.DryRun(func(tx *state.Tx) error {
			_, _, err := s.Start(tx, waves{}, `"action": "reboot"`)
			return err
		})

		for _, host := range plan.Hosts {
			if len(host.Changes[0].Warnings) > 0 {
				names = append(names, host.Host)
			}
		}

		return names
	}

	expectGrant(s, command.AgentID, command, "token", true)
	if got := fmt.Sprint(warnedHosts()); got != "[h01]" {
		t.Errorf("the plan warns about %s, want h01", got)
	}

	finish(s, command, "", 1<<20)
	if got := warnedHosts(); got != nil {
		t.Errorf("after the command has ended, the plan warns about %s", got)
	}
}

func TestHostThatStaysDownStopsTheNextWave(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	id := s.Act(waves{Batch: "1"}, `"action": "reboot"`)
	s.Lead()
	order := s.Order(s.IDs["h00"], "reboot")
	s.SetOnline("h00", false)
	expire := func(tx *state.Tx) error { return agents.ExpireReboot(tx, order.ID) }
	s.Advance(14 * time.Minute)
	s.Do(expire)

	// That accepts unreachable hosts, but not those that reboot.
	control(s, control(s, id, rollout.VerbPause), rollout.VerbResume)
	s.Expect(id, "running", counts{Running: 1, Pending: 1})
	s.ExpectJSON(s.Viewer().Progress(s.Rollout(id)), "rebooting; agent offline")

	s.Advance(2 * time.Minute)
	s.Do(expire)
	s.Expect(id, "stopped", counts{Failed: 1, Pending: 1})
	s.ExpectJSON(s.Viewer().Hosts(s.Rollout(id), model.RolloutFailed),
		"not back from its reboot within 15m", `"reboot":"failed"`)
}

func TestHostThatIsBackLateDoesNotSucceedUnchecked(t *testing.T) {
	t.Parallel()
	for soak, want := range map[string]counts{"": {Succeeded: 1}, "1m": {Failed: 1}} {
		s := coretest.NewSite(t, 1)
		id := s.Act(waves{Soak: soak}, `"action": "reboot"`)
		s.Lead()
		order := s.Order(s.IDs["h00"], "reboot")
		s.SetOnline("h00", false)
		s.Advance(16 * time.Minute)
		s.Do(func(tx *state.Tx) error { return agents.ExpireReboot(tx, order.ID) })
		s.Reply("h00", order.ID, agents.StepOutcome{OK: true, Changed: true}, agents.StepOutcome{Step: 1, OK: true})
		if got := s.Viewer().Progress(s.Rollout(id)).Counts; got != want {
			t.Errorf("with a soak of %q: %+v", soak, got)
		}
	}
}

// reportUpdates stores an "updates" document with some members for the host h00.
func reportUpdates(s *coretest.Site, members string) {
	s.Do(func(tx *state.Tx) error {
		return inventory.Put(tx, s.HostRow(s.IDs["h00"]), model.DocumentUpdates,
			fmt.Appendf(nil, `{"refreshed": %q, %s}`, tx.Now().Format(time.RFC3339), members))
	})
}

func TestHostWithNothingToInstallIsNotTakenForPatched(t *testing.T) {
	t.Parallel()
	const db = `"packages": [{"name": "db", "installed": "1", `
	for _, c := range []struct {
		document string
		state    model.UpdatesState
		result   string
	}{
		{`"packages": []`, model.UpdatesNone, `"state":"skipped"`},
		{`"broken": ["web.service"]`, model.UpdatesUnfinished, `"state":"succeeded"`},
		{db + `"offered": "1", "unfinished": true}]`, model.UpdatesUnfinished, `"note":"repair"`},
		{db + `"offered": "2", "held": "hold"}]`, model.UpdatesHeld, `"state":"skipped"`},
		{db + `"offered": "2", "held": "kept back", "security": true}]`, model.UpdatesSecurity, "2 (security, kept back)"},
		{db + `"offered": "1", "successor": "new", "security": true}]`, model.UpdatesSecurity, `"successor":"new"`},
		{db + `"offered": "2"}], "unclassified": "x"`, model.UpdatesAny, "cannot tell which of its updates"},
	} {
		s := coretest.NewSite(t, 1)
		reportUpdates(s, c.document)
		if got, _ := inventory.CountUpdates(s.DB.Local(), s.IDs["h00"]); got.State != c.state {
			t.Errorf("%s: %+v, want the state %s", c.document, got, c.state)
		}

		id := s.Act(waves{}, `"action": "patch", "security": true`)
		s.Settle()
		s.ExpectJSON(s.Viewer().Hosts(s.Rollout(id), ""), c.result)
	}
}

func TestOnlySecurityUpdatesThatNobodyHasHeldBlockAPatch(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	reportUpdates(s, `"packages": [
		{"name": "db", "installed": "1", "offered": "2", "held": "kept back", "security": true},
		{"name": "editor", "installed": "1", "offered": "2", "held": "kept back"},
		{"name": "tls", "installed": "1", "offered": "2", "held": "hold", "security": true}]`)
	s.Act(waves{}, `"action": "patch"`)
	s.Lead()
	s.ExpectJSON(s.Open(s.IDs["h00"])[0].Tasks[0].Args, `"blocked":["db"]`)
}

func TestHostThatFailedItsCheckIsCheckedAgainByTheNextPatch(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	reportUpdates(s, `"packages": []`)
	s.Act(waves{}, `"action": "reboot"`)
	s.Lead()
	s.Reply("h00", s.Order(s.IDs["h00"], "reboot").ID,
		agents.StepOutcome{OK: true, Changed: true}, agents.StepOutcome{Step: 1, Error: "web.service has failed"})
	s.Expect(s.Act(waves{}, `"action": "patch"`), "succeeded", counts{Succeeded: 1})
	s.Expect(s.Act(waves{}, `"action": "patch"`), "succeeded", counts{Skipped: 1})
}

func TestResultSaysIfTheServicesWereNotChecked(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	id := s.Act(waves{}, `"action": "reboot"`)
	s.Lead()
	s.Reply("h00", s.Order(s.IDs["h00"], "reboot").ID,
		agents.StepOutcome{OK: true, Changed: true}, agents.StepOutcome{Step: 1, OK: true, Remarks: model.Remarks{ServicesUnchecked: true}})
	s.Settle()
	s.ExpectJSON(s.Viewer().Hosts(s.Rollout(id), ""), `"servicesUnchecked":true`)
}

func TestResultSaysIfAHostStillNeedsARebootAfterOne(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	id := s.Act(waves{}, `"action": "reboot"`)
	s.Lead()
	rebooted := agents.StepOutcome{OK: true, Changed: true, Remarks: model.Remarks{RebootPending: true}}
	s.Reply("h00", s.Order(s.IDs["h00"], "reboot").ID, rebooted, agents.StepOutcome{Step: 1, OK: true})
	s.Settle()
	s.ExpectJSON(s.Viewer().Hosts(s.Rollout(id), ""), `"reboot":"pending"`)
}
