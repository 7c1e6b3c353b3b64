package model_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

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
