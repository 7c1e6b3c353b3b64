package agent

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// sendWith delivers a message whose JSON has additional members at the start of the object that follows marker.
func (s *testAgent) sendWith(kind wire.Kind, body any, marker, members string) {
	s.t.Helper()
	data, err := json.Marshal(body)
	if err != nil {
		s.t.Fatal(err)
	}

	text := strings.Replace(string(data), marker+"{", marker+"{"+members, 1)
	if err := s.agent.Deliver(s.sign(kind, s.org, json.RawMessage(text))); err != nil {
		s.t.Fatal(err)
	}
}

// orderOf returns an order with steps that are written in JSON.
func (s *testAgent) orderOf(steps ...string) wire.Order {
	catalog := wire.WholeContent([]byte("[" + strings.Join(steps, ",") + "]"))
	order := s.order(1)
	order.Catalogs = []wire.Catalog{{Digest: catalog.Digest, Steps: len(steps)}}
	order.Contents = []wire.Content{catalog}
	return order
}

const firstStep = `{"collection": "files", "resource": "/a", "verb": "apply", "want": {"mode": "644"}}`

func TestOrderFromLaterVersionIsRefusedBeforeItsFirstStep(t *testing.T) {
	t.Parallel()
	const file = `"collection": "files", "resource": "/b", "verb": "apply", `
	for name, c := range map[string]struct{ order, step, unknown string }{
		"known":          {"", file + `"want": {"validate": ["x"], "_secret": {"attributes": ["owner"]}}`, ""},
		"notes":          {"", file + `"notes": {"later": 1}`, ""},
		"failed render":  {"", `"collection": "applications", "verb": "apply", "fail": "no such setting"`, ""},
		"order field":    {`"later": 1,`, file + `"want": {}`, `"later"`},
		"mode":           {`"mode": "later",`, file + `"want": {}`, `the mode "later"`},
		"step field":     {"", file + `"later": true`, `"later"`},
		"nested field":   {"", file + `"risky": {"timeout": 10, "later": 1}`, `"later"`},
		"attribute":      {"", file + `"want": {"later": "s3cret"}`, `"later" in file /b`},
		"watched":        {"", file + `"watch": {"later": 1}`, `"later" in file /b`},
		"resource type":  {"", `"collection": "later", "verb": "apply"`, `the resource type "later"`},
		"argument":       {"", `"collection": "services", "verb": "act", "args": {"later": 1}`, `"later"`},
		"patch argument": {"", `"collection": "machine", "verb": "reboot", "args": {"later": 1}`, `"later"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newTestAgent(t)
			s.newWant = resourcetype.NewWant
			touched := make(chan string, 100)
			s.files.hook = func(_, id string) error {
				touched <- id
				return nil
			}

			s.start()
			s.sendWith(wire.KindOrder, s.orderOf(firstStep, "{"+c.step+"}"), "", c.order)
			first := s.outcome("order-1")[0]
			if c.unknown == "" {
				if first.Status != wire.StatusOK || len(touched) == 0 {
					t.Fatalf("the first step did not run: %+v", first)
				}

				return
			}

			if !strings.Contains(first.Error, "version test, is too old for "+c.unknown) ||
				!strings.Contains(first.Error, "muster agent upgrade") || strings.Contains(first.Error, "s3cret") {
				t.Errorf("the first step ended with %+v", first)
			}

			if len(touched) > 0 {
				t.Errorf("the agent has touched %s", <-touched)
			}
		})
	}
}

func TestOrderStaysRefusedWhenAgentRestartsBeforeItHasTheSteps(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	order := s.orderOf(firstStep)
	contents := wire.Contents{Agent: order.Agent, Order: order.ID, Contents: order.Contents}
	order.Contents = nil
	s.sendWith(wire.KindOrder, order, "", `"later": 1,`)
	s.stop()
	s.start()
	s.sendWith(wire.KindContents, contents, "", `"later": 1,`)
	if first := s.outcome(order.ID)[0]; !strings.Contains(first.Error, `too old for "later"`) {
		t.Errorf("the first step ended with %+v", first)
	}
}

func TestUpgradeIgnoresFieldsOfLaterVersions(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.newWant = resourcetype.NewWant
	s.start()
	order := s.orderOf(`{"later": 1, "collection": "agent", "verb": "upgrade",
		"args": {"later": 1, "version": "9.0", "digest": "` + wire.Digest(nil) + `"}}`)
	s.sendWith(wire.KindOrder, order, "", `"later": 1,`)

	// The test agent gets as far as it can without a binary.
	if first := s.outcome(order.ID)[0]; !strings.Contains(first.Error, "instead of 9.0: this agent has no binary") {
		t.Errorf("the upgrade ended with %+v", first)
	}
}

func TestPolicyFromLaterVersionStopsCorrectionsUntilAnotherArrives(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		later := s.policy(func(*wire.Rules) {})
		s.sendWith(wire.KindPolicy, later, `"applications":[[`, `"window": "night",`)
		s.files.set("/a", "2")
		s.expectWork(time.Minute)

		beat := s.heartbeat()
		if !strings.Contains(beat.Problem, `too old for "window"`) || beat.Policy.Digest == later.Digest {
			s.t.Errorf("the heartbeat has the problem %q and the policy %q", beat.Problem, beat.Policy.Digest)
		}

		s.restart()
		s.expectWork(time.Minute)
		s.deliver(s.policy(func(*wire.Rules) {}))
		s.expectWork(time.Minute, "/a=1")
		if problem := s.heartbeat().Problem; problem != "" {
			s.t.Errorf("the problem remains: %s", problem)
		}
	})
}

func TestCommandFromLaterVersionIsRefused(t *testing.T) {
	t.Parallel()
	command := wire.Execution{Kind: wire.ExecuteCommand, Payload: []byte(`{"argv": ["true"], "later": 1}`)}
	if err := (Access{}).checkExecution(command); err == nil || !strings.Contains(err.Error(), "muster agent upgrade") {
		t.Errorf("got %v", err)
	}
}
