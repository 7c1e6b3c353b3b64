package model_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func decodeWorkflow(fields string) (model.Workflow, error) {
	workflow, err := model.Decode[model.Workflow]([]byte(`{"name": "w", ` + fields + `}`))
	if err != nil {
		return workflow, err
	}

	workflow.Normalize()
	return workflow, workflow.Validate()
}

func TestInvalidWorkflowsAreRefused(t *testing.T) {
	for fields, want := range map[string]string{
		`"steps": [{}]`:                                     "steps[0]: specify exactly one of",
		`"steps": ["dance"]`:                                "a step must be an object",
		`"steps": [{"run": "a", "reboot": {}}]`:             "exactly one",
		`"steps": [{"run": "a", "hots": "lb"}]`:             `is "host" meant?`,
		`"steps": [{"patch": {"rebot": "always"}}]`:         `is "reboot" meant?`,
		`"steps": [{"patch": {"reboot": "maybe"}}]`:         "never, if-needed or always",
		`"steps": [{"reboot": {}, "host": "lb"}]`:           "only run and check take host",
		`"steps": [{"run": "a", "args": ["b"]}]`:            "only a script",
		`"steps": [{"run": "a", "timeout": "soon"}]`:        "timeout is",
		`"steps": [{"run": "a ${_host.facts.x}"}]`:          "facts are not trusted",
		`"steps": [{"power": "destroy"}]`:                   "power is",
		`"steps": [{"handler": {"name": "reload"}}]`:        "specify app and name",
		`"steps": ["reboot"], "stages": [{"webhook": "a"}]`: "with stages can't have steps",
		`"hosts": "*", "action": {"do": "stop"}`:            "with an action",
		`"action": {"do": "stop", "host": "web1"}`:          "ENVIRONMENT/HOST",
		`"action": {"do": "stop", "workflow": "w"}`:         "or only workflow",
		`"stages": [{"webhook": "a", "hosts": "*"}]`:        "a webhook has no hosts",
		`"stages": [{"webhook": "a", "workflow": "b"}]`:     "either workflow or webhook",
		`"hosts": " "`:                          "specify a selector",
		`"hosts": "*", "hostGroups": ["a"]`:     "either a selector or host groups",
		`"waves": {"canary": "web1"}`:           "no canary",
		`"on": [""]`:                            "keys of up to",
		`"schedule": "sometimes"`:               "daily 03:00",
		`"at": "tomorrow"`:                      "at is",
		`"schedule": "daily", "deadline": "0s"`: "deadline is",
	} {
		if _, err := decodeWorkflow(fields); model.CodeOf(err) != model.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", fields, err, want)
		}
	}
}

// FuzzWorkflow checks that every step of a valid workflow is stored as an operation with the same meaning.
func FuzzWorkflow(f *testing.F) {
	f.Add(`"steps": ["reboot", {"patch": null}, {"reapply": true}, {"reapply": {"drifted": true}}, {"power": "off"},
		{"upgrade-agent": {"trial": "1m"}}, {"patch": {"security": true, "reboot": "always", "timeout": "1h"}}]`)
	f.Add(`"steps": [{"run": "a | b", "host": "lb", "as": "x", "timeout": "1m", "expires": "2m"},
		{"check": "#!/bin/sh\ntrue", "args": ["${_host.name}"]}, {"handler": {"app": "a", "name": "b"}},
		{"service": {"app": "a", "name": "b", "action": "STOP"}}]`)
	f.Fuzz(func(t *testing.T, fields string) {
		workflow, err := decodeWorkflow(fields)
		if err != nil {
			if model.CodeOf(err) != model.Invalid {
				t.Fatalf("%s: %v", fields, err)
			}

			return
		}

		for _, step := range workflow.Steps {
			op := step.Operation()
			if got := op.Step(); !reflect.DeepEqual(model.ToJSON(got), model.ToJSON(step)) {
				t.Errorf("the step %s is stored as %s", model.ToJSON(step), model.ToJSON(got))
			}
		}
	})
}
