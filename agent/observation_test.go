package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
)

// inMode returns an order that names a mode.
func (s *testAgent) inMode(mode wire.Mode, n int, steps ...wire.Step) wire.Order {
	o := s.order(n, steps...)
	o.Mode = mode
	return o
}

// runOrder sends an order, and returns the outcomes of its steps.
func (s *testAgent) runOrder(o wire.Order) map[int]wire.StepResult {
	s.send(o)
	return s.outcome(o.ID)
}

func TestObservedAgentCarriesOutNoStep(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.files.values["/a"] = "by hand"
	s.files.hook = func(call, id string) error {
		if call != "check" {
			t.Errorf("the agent called %s for %s", call, id)
		}

		return nil
	}

	s.start()
	upgrade := wire.Step{Verb: wire.VerbUpgrade, Args: json.RawMessage(`{"digest":"` + strings.Repeat("a", 64) + `"}`)}
	for i, c := range []struct {
		mode    wire.Mode
		step    wire.Step
		failure string
	}{
		{wire.ModeObserved, watched(apply("files", "/a", "1")), ""},
		{wire.ModeObserved, act("files", "/run", "run"), ""},
		{wire.ModeObserved, wire.Step{Type: "files", Resource: "/b", Verb: wire.VerbRelease}, ""},
		{wire.ModeObserved, upgrade, "the host is observed"},
		{"", apply("files", "/a", "1"), "the server doesn't know that"},
	} {
		r := s.runOrder(s.inMode(c.mode, i+1, c.step))[0]
		if (r.Error == "") != (c.failure == "") || !strings.Contains(r.Error, c.failure) {
			t.Errorf("%s in mode %q: %+v", c.step.Verb, c.mode, r)
		}
	}

	poll.Until(t, "the drift of /a", func() bool { return len(s.publisher.alerts()) > 0 })
	if err := s.agent.permitExecution(wire.Execution{Kind: "command", Payload: []byte(`{"argv":["true"]}`)}); err == nil {
		t.Error("a command may run")
	}

	if err := s.agent.permit(struct{ NewKindOfMessage bool }{}); !errors.Is(err, errObserved) {
		t.Errorf("an unknown message gets %v", err)
	}
}

func TestObservedAgentCorrectsNoDriftUntilItIsManaged(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		s.runOrder(s.inMode(wire.ModeObserved, 2, watched(apply("files", "/a", "1"))))
		s.files.set("/a", "edited")
		s.expectWork(time.Hour)

		s.restart()
		s.expectWork(time.Hour)
		s.deliver(s.policy(func(*wire.Rules) {}))
		s.files.set("/b", "edited")
		s.expectWork(time.Hour)

		// The agent no longer expects anything of /b, which this order doesn't apply.
		s.runOrder(s.inMode(wire.ModeManaged, 3, watched(apply("files", "/a", "1"))))
		s.expectWork(time.Hour, "/a=1")
		s.files.set("/a", "edited")
		s.expectWork(time.Hour, "/a=1")
	})
}

// intrusiveType cannot inspect a resource without side effects.
type intrusiveType struct{ *FakeType }

func (intrusiveType) IsIntrusive(json.RawMessage) bool { return true }

func TestObservedAgentDoesNotInspectAnIntrusiveResource(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	scripts := newFake("scripts")
	scripts.hook = func(call, id string) error {
		t.Errorf("the agent called %s for %s", call, id)
		return nil
	}

	s.others = []resource.Type{intrusiveType{scripts}}
	s.start()
	step := watched(apply("scripts", "a", "1"))
	s.runOrder(s.inMode(wire.ModeObserved, 1, step))
	poll.Until(t, "the alert", func() bool { return len(s.publisher.alerts()) > 0 })
	if alert := model.ToJSON(s.publisher.alerts()[0].alert); !bytes.Contains(alert, []byte(errNotRun.Error())) {
		t.Errorf("the alert is %s", alert)
	}

	if got, err := s.agent.predict(t.Context(), []wire.Step{step}); err != nil || got[0].Effect != effectNotRun {
		t.Errorf("the prediction is %+v, %v", got, err)
	}

	q, key := s.newQuery("1", wire.Question{Subject: wire.SubjectSensor, Type: "scripts", Name: "a"})
	s.sendQuery(q)
	if a := s.waitForAnswer(q, key); !strings.Contains(a.Text, errNotRun.Error()) {
		t.Errorf("the sensor says %+v", a)
	}
}

// busyType is an intrusive collection that counts its running calls of Watch.
type busyType struct {
	intrusiveType
	watching *atomic.Int32
}

func (c busyType) Watch(ctx context.Context, _ []string, _ func(string)) error {
	c.watching.Add(1)
	defer c.watching.Add(-1)
	<-ctx.Done()
	return nil
}

func TestIntrusiveWatchEndsBeforeTheHostCountsAsObserved(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	watching := new(atomic.Int32)
	s.others = []resource.Type{busyType{intrusiveType{newFake("scripts")}, watching}}
	s.start()
	isWatching := func() bool { return watching.Load() > 0 }
	s.runOrder(s.order(1, watched(apply("scripts", "a", "1"))))
	poll.Until(t, "the watch", isWatching)

	s.runOrder(s.inMode(wire.ModeObserved, 2, watched(apply("scripts", "a", "1"))))
	if isWatching() {
		t.Error("the collection still watches")
	}

	s.runOrder(s.inMode(wire.ModeManaged, 3, watched(apply("scripts", "a", "1"))))
	poll.Until(t, "the watch of the managed host", isWatching)
}

func TestAgentStaysObservedIfAGuardCannotBeRendered(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	s.runOrder(s.inMode(wire.ModeObserved, 1, watched(apply("files", "/a", "1"))))

	guard := wire.Step{Type: "commands", Resource: "guard", Verb: wire.VerbApply, Fail: "port is not set"}
	s.runOrder(s.inMode(wire.ModeManaged, 2, guard, watched(apply("files", "/a", "1"))))
	if !s.agent.store.isObserved() || s.agent.store.want("files", "/a") == nil {
		t.Error("the agent no longer observes /a")
	}
}

func TestAgentRemembersWhatItAppliedBeforeItWasObserved(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	applied := watched(apply("files", "/a", "1"))
	release := wire.Step{Type: "files", Resource: "/a", Verb: wire.VerbRelease, Monitor: new(false)}
	s.runOrder(s.order(1, applied))
	s.runOrder(s.inMode(wire.ModeObserved, 2, watched(apply("files", "/a", "2")), release))
	s.runOrder(s.inMode(wire.ModeManaged, 3, watched(apply("files", "/b", "1"))))

	stored, err := openStore(s.agent.store.path, s.agent.log)
	if err != nil {
		t.Fatal(err)
	}

	if got := stored.lastApplied("files", "/a"); !bytes.Equal(got, applied.Want) {
		t.Errorf("a release would start from %s, want %s", got, applied.Want)
	}

	s.runOrder(s.order(4, release))
	if got := s.agent.store.lastApplied("files", "/a"); got != nil {
		t.Errorf("the agent still has %s after the release", got)
	}
}
