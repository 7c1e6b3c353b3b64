package comodit_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// try decodes a document, and returns the error with which put refuses it as a new workflow. It stores nothing.
func try[D any](
	s site, kind model.WorkflowKind, put func(*state.Tx, *model.WorkflowRow, D) (*model.WorkflowRow, error), data []byte,
) error {
	doc, err := model.Decode[D](data)
	if err != nil {
		return err
	}

	return coretest.Err(put(state.DryRun(s.DB.Local(), ""), workflow.New(s.Org, kind), doc))
}

func TestOrchestrationNamesEachMistake(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	for fields, want := range map[string]string{
		`"query": "a:b", "orderedHostGroup": [{}]`: "either a selector or host groups",
		`"query": " "`:                            "hosts: specify a selector",
		`"waves": {"canary": "web1"}`:             "has no canary",
		`"waves": {"batch": "0"}`:                 "batch is",
		`{"action": "delete"}`:                    "specify command, check, patch, reboot",
		`{"action": "reboot", "host": "Prod/lb"}`: "the action reboot has no field host",
		`{"action": "patch", "reboot": "often"}`:  "specify never, if-needed or always",
		`{"action": "command"}`:                   "argv is missing",
		`{"handler": "h", "argv": ["a"]}`:         "argv needs an action",
		`{"action": "reboot", "handler": "h"}`:    "either an action, or an application",

		`{"action": "command", "argv": ["a"], "host": "a/b/c"}`:        "write it as HOST or ENVIRONMENT/HOST",
		`{"action": "check", "argv": ["${_host.facts.ip}"]}`:           "facts are not trusted",
		`{"action": "check", "argv": ["${_host.name"]}`:                "is unknown",
		`{"action": "check", "script": "#!/bin/sh\n${_host.name}"}`:    "not replaced in a script",
		`{"serviceAction": {"name": "s", "action": "BOUNCE"}}`:         "specify one of START, STOP",
		strings.Repeat(`{"action": "reboot"},`, 50) + `{"action": ""}`: "at most 50 steps",
	} {
		if strings.HasPrefix(fields, "{") {
			fields = `"applicationsOperations": [` + fields + `]`
		}

		err := try(s, model.WithSteps, comodit.PutOrchestration, []byte(`{"name": "o", `+fields+`}`))
		if model.CodeOf(err) != model.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%.100s: %v, want %q", fields, err, want)
		}
	}
}

func FuzzOrchestration(f *testing.F) {
	f.Add([]byte(
		`{"name":"o","applicationsOperations":[{"application":"a","handler":"h"}],"orderedHostGroup":[{"hostGroup":{"name":"g"}}]}`))
	f.Add([]byte(
		`{"name":"o","query":"*","applicationsOperations":[{"action":"command","argv":["a","${_host.name}"],"host":"a/b"}]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		err := try(newSite(t, 0), model.WithSteps, comodit.PutOrchestration, data)
		if err != nil && model.CodeOf(err) != model.Invalid {
			t.Fatalf("code of %v", err)
		}
	})
}

func FuzzPipeline(f *testing.F) {
	f.Add([]byte(
		`{"name":"p","stages":[{"name":"s","order":1,"steps":[{"name":"t","orchestration":"o","orderedHostGroups":[{"hostGroup":{"name":"g"}}]}]}]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		err := try(newSite(t, 0), model.WithStages, comodit.PutPipeline, data)
		if err != nil && model.CodeOf(err) != model.Invalid {
			t.Fatalf("code of %v", err)
		}
	})
}
