package rollout_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const runTrue = `"action": "command", "argv": ["true"]`

func executionOn(s *coretest.Site, id, host string) *model.ExecutionRow {
	s.T.Helper()
	s.Lead()
	e, ok := state.Get[model.ExecutionRow](s.DB.Local(),
		model.ExecutionKey(model.RolloutKey(s.Org, id), s.IDs[host], rollout.ActionCommand))
	if !ok {
		s.T.Fatalf("%s has no execution", host)
	}

	return e
}

func expectGrant(s *coretest.Site, agent string, e *model.ExecutionRow, token string, want bool) {
	s.T.Helper()
	var got *model.ExecutionRow
	s.Do(func(tx *state.Tx) (err error) {
		got, err = agents.ClaimExecution(tx, agent, e.ID, token)
		return err
	})

	if (got != nil) != want {
		s.T.Fatalf("the claim of %s with %q got %+v", agent, token, got)
	}
}

func finish(s *coretest.Site, e *model.ExecutionRow, output string, room int64) {
	s.T.Helper()
	expectGrant(s, e.AgentID, e, "token", true)
	s.Do(func(tx *state.Tx) error {
		return agents.RecordOutcomes(tx, []agents.ExecutionOutcome{{
			AgentID: e.AgentID,
			ID:      e.ID,
			Output:  agents.CleanOutput(tx, e.HostID, output),
		}}, room)
	})
}

func outputOf(s *coretest.Site, id string) model.RolloutOutput {
	s.T.Helper()
	out, err := s.Viewer().Output(s.Rollout(id), "", 0)
	s.Must(err)
	return out
}

func TestOnlyOneClaimOfTheOwnAgentIsGranted(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	id := s.Act(waves{}, runTrue)
	first := executionOn(s, id, "h00")
	second := executionOn(s, id, "h01")
	expectGrant(s, "h01", first, "a", false)
	expectGrant(s, "h00", first, "a", true)
	expectGrant(s, "h00", first, "a", true)
	expectGrant(s, "h00", first, "b", false)
	expectGrant(s, "h00", first, "a", false)
	control(s, id, rollout.VerbPause)
	expectGrant(s, "h01", second, "a", false)
	control(s, id, rollout.VerbResume)
	s.Advance(11 * time.Minute)
	expectGrant(s, "h01", second, "a", false)
	s.Expect(id, "failed", counts{Failed: 2})
	s.ExpectJSON(outputOf(s, id), "interrupted: the agent was restarted", "did not begin it within 10m")
	s.ExpectSync("h00", model.InSync)

	control(s, id, rollout.VerbRetry)
	finish(s, executionOn(s, id, "h00"), "", 0)
	expectGrant(s, "h01", second, "a", false) // the retry has another id
	second = executionOn(s, id, "h01")
	control(s, id, rollout.VerbCancel)
	expectGrant(s, "h01", second, "a", false)
	s.Expect(id, "canceled", counts{Succeeded: 1, Canceled: 1})
}

func TestCommandWhoseAgentIsLostEnds(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	id := s.Act(waves{}, runTrue)
	e := executionOn(s, id, "h00")
	expectGrant(s, "h00", e, "a", true)
	for _, want := range []counts{{Running: 1}, {Failed: 1}} {
		s.Advance(30 * time.Minute)
		s.Do(func(tx *state.Tx) error { return agents.EndOverdue(tx, "h00", e.ID) })
		if got := s.Viewer().Progress(s.Rollout(id)); got.Counts != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

func TestOfflineHostsExpireAfterTheLastWave(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	s.SetOnline("h00", false)
	id := s.Act(waves{Batch: "1"}, runTrue+`, "limit": "2h"`)
	for _, host := range []string{"h01", "h02"} {
		e := executionOn(s, id, host)
		expectGrant(s, host, e, "token", true)
		s.Advance(time.Hour)
		s.Do(func(tx *state.Tx) error {
			return agents.RecordOutcomes(tx, []agents.ExecutionOutcome{{AgentID: host, ID: e.ID}}, 0)
		})
	}

	s.Expect(id, "running", counts{Succeeded: 2, Pending: 1})
	s.Advance(10 * time.Minute)
	s.SetOnline("h00", true) // before the leader has noticed the expiry
	s.Expect(id, "failed", counts{Succeeded: 2, Failed: 1})
}

func TestRetryOfAnOfflineHostExpiresInAStoppedRollout(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	id := s.Act(waves{Batch: "1"}, runTrue)
	e := executionOn(s, id, "h00")
	expectGrant(s, "h00", e, "a", true)
	expectGrant(s, "h00", e, "b", false)
	s.Expect(id, "stopped", counts{Failed: 1, Pending: 1})
	s.SetOnline("h00", false)
	s.Expect(control(s, id, rollout.VerbRetry), "running", counts{Pending: 2})
	s.Advance(11 * time.Minute)
	s.Expect(id, "stopped", counts{Failed: 1, Pending: 1})
}

func TestOutputIsMaskedBoundedAndDeleted(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 4)
	id := s.Act(waves{}, runTrue)
	long := strings.Repeat("\x1b", 100<<10)
	finish(s, executionOn(s, id, "h00"), "s3cret-default\r\x1b[2J\u202e\r\n", 1<<20)
	finish(s, executionOn(s, id, "h01"), long, 1<<20)
	finish(s, executionOn(s, id, "h02"), long, 0) // it is stored already
	finish(s, executionOn(s, id, "h03"), "other"+long, 0)
	s.Lead()
	g := outputOf(s, id).Groups
	if len(g) != 3 || len(g[0].Hosts) != 2 || len(g[0].Output) > 65<<10 || len(g[2].Output) > 1<<10 {
		t.Fatalf("%d groups: %.300s", len(g), model.ToJSON(g))
	}

	if !strings.HasSuffix(g[1].Output, `\r\x1b[2J\u202e`+"\n") || strings.Contains(g[1].Output, "s3cret") {
		t.Errorf("the output is %q", g[1].Output)
	}

	var cleaner rollout.Cleaner
	for _, c := range []struct {
		days int
		want string
	}{{6, "2J"}, {2, "deleted after 7 days"}, {90, ""}} {
		s.Advance(time.Duration(c.days) * 24 * time.Hour)
		_, _, err := cleaner.DeleteOld(t.Context(), s.DB)
		s.Must(err)
		if c.want != "" {
			s.ExpectJSON(outputOf(s, id), c.want)
		}
	}

	if left := state.Keys[model.ExecutionRow](s.DB.Local(), model.ObjectsOf(model.RolloutKey(s.Org, id))); len(left) > 0 {
		t.Errorf("%v are left", left)
	}
}

func TestHostsGetLittleOutputOnceTheRolloutHasMuch(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	id := s.Act(waves{}, runTrue)
	earlier := *executionOn(s, id, "h00")
	earlier.Name = "others"
	earlier.Done = true
	earlier.Output = "digest"
	earlier.OutputSize = 32<<20 - 3000
	s.Do(func(tx *state.Tx) error { return state.Put(tx, &earlier) })
	for i, want := range []bool{true, false} {
		finish(s, executionOn(s, id, s.Names[i]), strings.Repeat(strconv.Itoa(i), 2000), 1<<30)
		if size := executionOn(s, id, s.Names[i]).OutputSize; (size == 2000) != want {
			t.Errorf("host %d has %d bytes", i, size)
		}
	}
}

func TestInvalidCommandsAreRefused(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	for fields, want := range map[string]string{
		`"argv": []`:                     "argv is missing",
		`"script": "echo"`:               "#!",
		`"argv": ["a\u0000"]`:            "zero byte",
		`"argv": ["a"], "as": "-u"`:      "account",
		`"argv": ["a"], "limit": "0s"`:   "1s to 7d",
		`"argv": ["a"], "expires": "8d"`: "1s to 7d",
		`"argv": ["a"], "key": "k"`:      "no argument",
		`"script": "#!` + strings.Repeat("x", model.MaxScript) + `"`: "at most",
		`"argv": ["` + strings.Repeat("x", 40<<10) + `"]`:            "send a script",
	} {
		s.Refused(model.Invalid, want, func(tx *state.Tx) error {
			_, _, err := s.Start(tx, waves{}, `"action": "command", `+fields)
			return err
		})
	}
}
