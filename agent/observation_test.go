package agent

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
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
		{wire.ModeObserved, wire.Step{Collection: "files", Resource: "/b", Verb: wire.VerbRelease}, ""},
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

// intrusiveCollection cannot inspect a resource without side effects.
type intrusiveCollection struct{ *FakeCollection }

func (intrusiveCollection) IsIntrusive(json.RawMessage) bool { return true }

func TestObservedAgentDoesNotInspectAnIntrusiveResource(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	scripts := newFake("scripts")
	scripts.hook = func(call, id string) error {
		t.Errorf("the agent called %s for %s", call, id)
		return nil
	}

	s.others = []resource.Collection{intrusiveCollection{scripts}}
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

	q, key := s.newQuery("1", wire.Question{Subject: wire.SubjectSensor, Collection: "scripts", Name: "a"})
	s.sendQuery(q)
	if a := s.waitForAnswer(q, key); !strings.Contains(a.Text, errNotRun.Error()) {
		t.Errorf("the sensor says %+v", a)
	}
}
