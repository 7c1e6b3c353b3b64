package agent

import (
	"context"
	"encoding/json"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/allow"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// FakePatcher counts what it is asked to do.
type FakePatcher struct {
	upgrades, reboots, boots atomic.Int32
	reasons                  []string // for a reboot
}

func (*FakePatcher) SetDeclared(func() map[string]json.RawMessage) {}
func (*FakePatcher) Read(context.Context, bool) patch.Updates      { return patch.Updates{} }
func (*FakePatcher) Verify(context.Context) (bool, error)          { return true, nil }
func (p *FakePatcher) RebootReasons() []string                     { return p.reasons }
func (*FakePatcher) WaitForBoot(context.Context)                   {}

func (*FakePatcher) AddOldCode(context.Context, *patch.Sources) error { return nil }

// StaleUnits returns a service for each package.
func (*FakePatcher) StaleUnits(_ context.Context, packages []string) ([]string, error) {
	return packages, nil
}

func (*FakePatcher) RestartStale(context.Context, patch.Restart) (restarted, skipped []string, err error) {
	return nil, nil, nil
}

func (p *FakePatcher) Upgrade(context.Context, []patch.Upgrade, func([]patch.Upgrade) error) ([]patch.Upgrade, error) {
	p.upgrades.Add(1)
	return nil, nil
}

func (p *FakePatcher) Reboot(context.Context) error {
	p.reboots.Add(1)
	return nil
}

func patchStep(verb wire.Verb, args string) wire.Step {
	return wire.Step{Type: patch.ResourceType, Resource: "updates", Verb: verb, Args: json.RawMessage(args)}
}

// withFakePatcher runs f in virtual time, with an agent that allows only patching.
func withFakePatcher(t *testing.T, f func(s *testAgent, p *FakePatcher)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestAgent(t)
		p := &FakePatcher{}
		started := time.Now()
		s.patcher = p
		s.access.Allow = allow.List{allow.Patch}
		s.boot = func() (string, time.Duration) { return string('a' + p.boots.Load()), time.Since(started) }
		s.start()
		f(s, p)
	})
}

func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestFakeRebootEndsOnlyInAnotherBootAndIsNotRepeated(t *testing.T) {
	withFakePatcher(t, func(s *testAgent, p *FakePatcher) {
		o := s.order(1, patchStep(patch.VerbUpgrade, `[]`), patchStep(patch.VerbReboot, `{"seconds":900}`))
		s.send(o)
		pass(time.Minute)
		s.stop()
		s.start()
		s.send(o)
		pass(time.Minute)
		if s.agent.Counts().Orders != 1 {
			s.t.Fatal("a restart of the agent has ended the reboot")
		}

		s.stop()
		p.boots.Add(1)
		s.start()
		if r := s.outcome(o.ID)[1]; r.Status != wire.StatusOK || !r.Changed ||
			p.reboots.Load() != 1 || p.upgrades.Load() != 1 {
			s.t.Errorf("%+v after %d reboots and %d upgrades", r, p.reboots.Load(), p.upgrades.Load())
		}
	})
}

func TestFakeRebootSaysThatTheOldKernelStillRuns(t *testing.T) {
	withFakePatcher(t, func(s *testAgent, p *FakePatcher) {
		p.reasons = []string{"kernel 2 is installed"}
		o := s.order(1, patchStep(patch.VerbReboot, `{"seconds":900}`))
		s.send(o)
		pass(time.Minute)
		s.stop()
		p.boots.Add(1)
		s.start()
		if r := s.outcome(o.ID)[0]; !r.Remarks.RebootPending ||
			!strings.Contains(string(r.Output), patch.RebootPending+p.reasons[0]) {
			s.t.Errorf("the output is %s", r.Output)
		}
	})
}

func TestFakeRebootFailsIfMachineStaysUpOrOrderIsLate(t *testing.T) {
	withFakePatcher(t, func(s *testAgent, p *FakePatcher) {
		first := s.order(1, patchStep(patch.VerbReboot, `{"seconds":900}`))
		late := s.order(2, patchStep(patch.VerbReboot, `{"seconds":600}`))
		s.send(first)
		s.send(late)
		pass(901 * time.Second)
		for id, want := range map[string]string{first.ID: "did not go down within 15m", late.ID: "expired"} {
			if r := s.outcome(id)[0]; !strings.Contains(r.Error, want) || p.reboots.Load() != 1 {
				s.t.Errorf("%s: %+v after %d reboots", id, r, p.reboots.Load())
			}
		}
	})
}

func TestFakePatchNamesTheServicesThatStillRunVulnerableCode(t *testing.T) {
	withFakePatcher(t, func(s *testAgent, _ *FakePatcher) {
		o := s.order(1, patchStep(patch.VerbVerify, `{"fix":{"packages":["web"]}}`))
		s.send(o)
		if r := s.outcome(o.ID)[0]; r.Status != wire.StatusOK || !r.Remarks.Unfixed ||
			!strings.Contains(string(r.Output), patch.NotFixed) {
			s.t.Errorf("got %s with the output %s", r.Status, r.Output)
		}
	})
}

func TestFakePatcherGetsNothingButValidUpgrades(t *testing.T) {
	withFakePatcher(t, func(s *testAgent, p *FakePatcher) {
		risky := patchStep(patch.VerbUpgrade, `[]`)
		onFile := patchStep(patch.VerbUpgrade, `[]`)
		risky.Risky = &wire.Risky{Timeout: 1, Check: []string{"id"}}
		onFile.Type = "files"
		steps := []wire.Step{risky, onFile, patchStep(patch.VerbReboot, `{"seconds":-1}`)}
		for _, pair := range [][2]string{
			{"-oDPkg::Pre-Invoke::=id", "2"},
			{"./x.deb", "2"},
			{"x-", "2"},
			{"x*", "2"},
			{"x", "2 y"},
			{"x", "2/sid"},
			{"x", ""},
		} {
			steps = append(steps, patchStep(patch.VerbUpgrade, `[{"name":"`+pair[0]+`","before":"1","after":"`+pair[1]+`"}]`))
		}

		for i, step := range steps {
			o := s.order(i+1, step)
			s.send(o)
			if r := s.outcome(o.ID)[0]; r.Status != wire.StatusError || p.upgrades.Load()+p.reboots.Load() > 0 {
				s.t.Errorf("%s: %+v", step.Args, r)
			}
		}
	})
}

func TestKeptBackSecurityUpdateFailsThePatchAfterTheOtherUpdates(t *testing.T) {
	withFakePatcher(t, func(s *testAgent, p *FakePatcher) {
		o := s.order(1, patchStep(patch.VerbUpgrade, `[]`), patchStep(patch.VerbVerify, `{"blocked":["db"]}`))
		s.send(o)
		r := s.outcome(o.ID)[1]
		if r.Status != wire.StatusError || !strings.Contains(r.Error, "kept back (db)") || p.upgrades.Load() != 1 {
			s.t.Errorf("%+v after %d upgrades", r, p.upgrades.Load())
		}
	})
}

func TestRebootIsRefusedWithoutPermissionOrWholeMachine(t *testing.T) {
	t.Parallel()
	for want, allowed := range map[string]allow.List{
		"does not allow patch":    {allow.Changes},
		"confined to a directory": nil,
	} {
		s := newTestAgent(t)
		s.access.Allow = allowed
		s.start()
		o := s.order(1, patchStep(patch.VerbReboot, `{"seconds":900}`))
		s.send(o)
		if r := s.outcome(o.ID)[0]; !strings.Contains(r.Error, want) {
			t.Errorf("%+v lacks %q", r, want)
		}
	}
}
