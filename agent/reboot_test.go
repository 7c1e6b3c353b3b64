package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/sleep"
)

// fakePrograms runs commands that last as long as their only argument says.
type fakePrograms struct {
	*FakeType
	started atomic.Int32
}

func (p *fakePrograms) Stream(ctx context.Context, argv []string, _, _ string, _ io.Writer) (sys.Result, error) {
	p.started.Add(1)
	length, err := time.ParseDuration(argv[0])
	sleep.For(ctx, length)
	return sys.Result{}, err
}

// offerCommand offers a command that lasts for some time, and grants it if the agent claims it.
func (s *testAgent) offerCommand(id, length string) {
	payload := json.RawMessage(`{"argv": ["` + length + `"]}`)
	s.agent.executions.Offer(wire.Execution{ID: id, Kind: wire.ExecuteCommand, Payload: payload, Limit: 24 * time.Hour})
	synctest.Wait()
	if claim := s.publisher.lastClaim(); claim != nil {
		s.agent.executions.Grant(wire.Grant{Claim: *claim})
	}

	synctest.Wait()
}

func (l *FakePublisher) lastClaim() (claim *wire.Claim) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range l.all {
		claim = cmp.Or(m.claim, claim)
	}

	return claim
}

func TestFakeRebootInterruptsNoCommand(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestAgent(t)
		patcher := &FakePatcher{}
		programs := &fakePrograms{FakeType: newFake("executables")}
		booted := time.Now()
		s.patcher = patcher
		s.others = []resource.Type{programs}
		s.boot = func() (string, time.Duration) { return "first", time.Since(booted) }
		s.start()
		expect := func(commands, reboots int32) {
			t.Helper()
			if got := [2]int32{programs.started.Load(), patcher.reboots.Load()}; got != [2]int32{commands, reboots} {
				t.Fatalf("%d commands and %d reboots have started, want %d and %d", got[0], got[1], commands, reboots)
			}
		}

		s.offerCommand("LONG", "10m")
		refused := s.order(1, patchStep(patch.VerbReboot, `{"seconds":900}`))
		s.send(refused)
		pass(11 * time.Minute)
		expect(1, 0)
		if r := s.outcome(refused.ID)[0]; !strings.Contains(r.Error, "not rebooted: a command") {
			t.Errorf("the reboot has the result %+v", r)
		}

		s.offerCommand("SHORT", "30s")
		s.send(s.order(2, patchStep(patch.VerbReboot, `{"seconds":900}`)))
		pass(29 * time.Second)
		expect(2, 0)
		pass(2 * time.Second)
		expect(2, 1)

		// The machine is going down now.
		s.offerCommand("LATE", "1s")
		expect(2, 1)

		// It has stayed up after all.
		pass(15 * time.Minute)
		s.offerCommand("LATE", "1s")
		expect(3, 1)
	})
}
