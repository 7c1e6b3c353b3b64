package agent

import (
	"slices"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
)

func TestLocalJournalsEveryFileThatSomethingDependsOn(t *testing.T) {
	plain := wire.Step{Type: filesType, Verb: wire.VerbApply}
	notifying := wire.Step{Type: filesType, Verb: wire.VerbApply, Notifies: []string{"reload"}}
	service := wire.Step{Type: servicesType, Verb: wire.VerbApply, Restart: []int{1}}
	risky := wire.Step{Type: servicesType, Verb: wire.VerbApply, Risky: &wire.Risky{}}
	action := wire.Step{Type: filesType, Verb: wire.VerbAct}
	for name, c := range map[string]struct {
		steps       []wire.Step
		unjournaled []bool
	}{
		"a handler": {[]wire.Step{plain, notifying}, []bool{true, false}},
		"a restart": {[]wire.Step{plain, plain, service}, []bool{true, false, false}},
		"a trial":   {[]wire.Step{plain, risky}, []bool{false, false}},
		"an action": {[]wire.Step{plain, action}, []bool{true, false}},
	} {
		l, err := OpenLocal(LocalOptions{Dir: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}

		l.Begin(c.steps)
		var got []bool
		for _, s := range l.ex.steps {
			got = append(got, s.unjournaled)
		}

		if err := l.Close(); err != nil || !slices.Equal(got, c.unjournaled) {
			t.Errorf("with %s, the unjournaled steps are %v, %v; want %v", name, got, err, c.unjournaled)
		}
	}
}
