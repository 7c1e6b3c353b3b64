package model_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestOrchestrationNamesEachMistake(t *testing.T) {
	t.Parallel()
	for fields, want := range map[string]string{
		`"query": "a:b", "orderedHostGroup": [{}]`: "not in both",
		`"query": " "`:                            "query: specify a selector",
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
		strings.Repeat(`{"action": "reboot"},`, 50) + `{"action": ""}`: "at most 50 operations",
	} {
		if strings.HasPrefix(fields, "{") {
			fields = `"applicationsOperations": [` + fields + `]`
		}

		doc, err := model.Decode[model.Orchestration]([]byte(`{"name": "o", ` + fields + `}`))
		if err == nil {
			err = doc.Validate()
		}

		if model.CodeOf(err) != model.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%.100s: %v, want %q", fields, err, want)
		}
	}
}

func TestInterpolateLeavesOtherVariablesAndRefusesValuesThatAreNoWords(t *testing.T) {
	t.Parallel()
	with := func(value string) ([]string, error) {
		return model.Interpolate([]string{"sh", "-c", "echo ${HOME} ${_host.name}:${_host.labels.port}"},
			func(string) (string, bool) { return value, true })
	}

	if got, err := with("web-1.a"); err != nil ||
		!slices.Equal(got, []string{"sh", "-c", "echo ${HOME} web-1.a:web-1.a"}) {
		t.Errorf("%q, %v", got, err)
	}

	for _, value := range []string{"", "a b", "a;reboot", "$(id)", "--all", "a\n", "'", "${_host.name}"} {
		if _, err := with(value); model.CodeOf(err) != model.Invalid {
			t.Errorf("%q: %v", value, err)
		}
	}
}

// Whatever a host is called, a command that was valid gets no further arguments, and no characters that a shell would
// interpret.
func FuzzInterpolate(f *testing.F) {
	f.Add("drain ${_host.name} ${_host.labels.a}", "web1")
	f.Add("${_host", "a;b")
	f.Fuzz(func(t *testing.T, arg, value string) {
		got, err := model.Interpolate([]string{arg}, func(string) (string, bool) { return value, true })
		if err != nil {
			return
		}

		for _, special := range " \n;|&$`'\"<>(*" {
			if len(got) != 1 || strings.Count(got[0], string(special)) > strings.Count(arg, string(special)) {
				t.Fatalf("%q with %q is %q", arg, value, got)
			}
		}
	})
}
