package day

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unique"

	"github.com/muster-hq/muster/agent/once"
	"github.com/muster-hq/muster/dispatch/wire"
)

// driftingApp is the application whose first file drifts.
const driftingApp = "automatic-updates"

// machine remembers what a light agent has been told to do. It is safe for concurrent use.
type machine struct {
	isConnected atomic.Bool

	mu         sync.Mutex
	resources  map[resourceID]resourceState
	commands   map[string]int // how often each command line has run
	fragile    wire.Step      // has written the file that drifts
	hasDrifted bool
}

type resourceID struct{ resourceType, name string }

// resourceState is interned, because all machines have the same few states.
type resourceState struct{ want, content unique.Handle[string] }

func newMachine() *machine {
	return &machine{resources: map[resourceID]resourceState{}, commands: map[string]int{}}
}

// applied is the effect of an order.
type applied struct {
	outcomes string
	isRisky  bool        // a risky step has changed an existing resource
	repair   *wire.Alert // the end of the drift, if the order has ended it
}

func (m *machine) apply(steps []wire.Step, contents map[string][]byte) (result applied) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, step := range steps {
		outcome := wire.OutcomeChanged
		switch {
		case step.Fail != "":
			outcome = wire.OutcomeError
		case step.Verb == wire.VerbApply && !m.applyStep(step, contents[step.Content], &result):
			outcome = wire.OutcomeOK
		}

		result.outcomes += string(outcome)
	}

	return result
}

func (m *machine) applyStep(step wire.Step, content []byte, result *applied) (changed bool) {
	id := resourceID{step.Type, step.Resource}
	old, exists := m.resources[id]
	m.resources[id] = resourceState{unique.Make(string(step.Want)), unique.Make(string(content))}
	if m.fragile.Resource == "" && step.Content != "" && step.Origin.Application == driftingApp {
		m.fragile = step
	}

	if m.hasDrifted && id == (resourceID{m.fragile.Type, m.fragile.Resource}) {
		m.hasDrifted = false
		result.repair = new(m.alert())
		return true
	}

	changed = old != m.resources[id]
	if changed && exists && step.Risky != nil {
		result.isRisky = true
	}

	return changed
}

func (m *machine) predict(steps []wire.Step) []wire.Prediction {
	m.mu.Lock()
	defer m.mu.Unlock()

	predictions := make([]wire.Prediction, len(steps))
	for i, step := range steps {
		predictions[i].Effect = "created"
		if state, ok := m.resources[resourceID{step.Type, step.Resource}]; ok {
			predictions[i] = wire.Prediction{Effect: "unchanged", Digest: wire.Digest([]byte(state.content.Value()))}
		}
	}

	return predictions
}

// drift changes the mode of a file, and returns the alert about that.
func (m *machine) drift() wire.Alert {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.hasDrifted = true
	alert := m.alert()
	alert.Expected = json.RawMessage(`{"mode":"0644"}`)
	alert.Observed = json.RawMessage(`{"mode":"0666"}`)
	return alert
}

func (m *machine) alert() wire.Alert {
	step := m.fragile
	return wire.Alert{
		Type:      step.Type,
		Resource:  step.Resource,
		Origin:    step.Origin,
		Compliant: !m.hasDrifted,
		At:        time.Now(),
	}
}

// Execute implements once.Executor. It counts the command instead of starting a process.
func (m *machine) Execute(_ context.Context, w once.Work) wire.ExecutionResult {
	var command wire.Command
	if err := json.Unmarshal(w.Payload, &command); err != nil {
		return wire.ExecutionResult{Failure: err.Error()}
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	m.commands[strings.Join(command.Argv, " ")]++
	return wire.ExecutionResult{ExitStatus: new(0), Output: "done\n"}
}

// hasRunOnce reports whether the machine has run exactly that many command lines, and none of them twice.
func (m *machine) hasRunOnce(commands int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, times := range m.commands {
		if times != 1 {
			return false
		}
	}

	return len(m.commands) == commands
}

// has reports whether the machine is free of drift, and one of its files contains text.
func (m *machine) has(text string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, state := range m.resources {
		if strings.Contains(state.content.Value(), text) {
			return !m.hasDrifted
		}
	}

	return false
}
