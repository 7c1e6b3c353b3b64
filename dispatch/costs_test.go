package dispatch_test

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// counts has the number of messages of each kind, and the numbers of "commits" and "key exchanges".
type counts map[string]int

// meter counts the messages that the leader and the agents of a rig receive, and the rig's commits.
type meter struct {
	mu     sync.Mutex
	counts counts
}

// attachMeter stops the rig's dispatcher, and counts what happens once it is started again.
func attachMeter(r *rig) *meter {
	m := &meter{counts: counts{}}
	kind := regexp.MustCompile(`"kind":"([\w-]+)"`)
	var messageKeys sync.Map
	onRead := func(data []byte) {
		// The encapsulated key of an encrypted message follows the line of JSON.
		for _, sealed := range bytes.Split(data, []byte("\"}\n"))[1:] {
			if _, isKnown := messageKeys.LoadOrStore(string(sealed[:min(len(sealed), 32)]), true); !isKnown {
				m.add("key exchanges")
			}
		}

		for _, match := range kind.FindAllSubmatch(data, -1) {
			m.add(string(match[1]))
		}
	}

	r.stopDispatch()
	r.db.BeforeCommit(func(*state.Commit) { m.add("commits") })
	dial := r.dial
	r.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}

		return tappedConn{conn, onRead}, nil
	}

	return m
}

func (m *meter) add(what string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counts[what]++
}

// take returns the counts since the last call.
func (m *meter) take() counts {
	m.mu.Lock()
	defer m.mu.Unlock()

	taken := m.counts
	m.counts = counts{}
	return taken
}

// silentPrograms runs commands that succeed without output.
type silentPrograms struct{ resource.Type }

func (silentPrograms) Name() string { return "executables" }

func (silentPrograms) Stream(context.Context, []string, string, string, io.Writer) (sys.Result, error) {
	return sys.Result{}, nil
}

// startCommand starts a rollout that runs a command on the machine, and returns the key of the execution.
func (m *machine) startCommand() string {
	ro := &model.RolloutRow{ID: "1", OrgID: m.r.org, Active: true}
	m.r.update(func(tx *state.Tx) error {
		if err := state.Put(tx, ro); err != nil {
			return err
		}

		host, _ := state.Get[model.HostRow](tx, m.host)
		row := delivery.NewRolloutHost(ro, host)
		row.State = model.RolloutRunning
		err := agents.StartExecution(tx, row, model.ExecutionSpec{
			Name:       "command",
			Kind:       model.ExecuteCommand,
			Payload:    model.ToJSON(model.CommandPayload{Argv: []string{"true"}}),
			Limit:      time.Minute,
			Expires:    time.Minute,
			BeginsTurn: true,
			EndsTurn:   true,
		})
		if err != nil {
			return err
		}

		return state.Put(tx, row)
	})

	return model.ExecutionKey(ro.Key(), m.host, "command")
}

// TestOperationsKeepTheirMessages complements test/costs, whose agents are simulated. Each message costs a signature
// and its verification, which are the largest part of the cost of a command.
func TestOperationsKeepTheirMessages(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		meter := attachMeter(r)
		m := r.newMachine()
		m.stop()
		m.others = []resource.Type{silentPrograms{m}}
		m.start()
		advance(2 * time.Minute)

		expect := func(operation string, run func(), want counts) {
			t.Helper()
			meter.take()
			run()
			advance(2 * time.Minute) // long enough for heartbeats, and for anything that is repeated
			if got := meter.take(); !maps.Equal(got, want) {
				t.Errorf("%s costs %v, want %v", operation, got, want)
			}
		}

		expect("an idle agent", func() {}, counts{})

		// The next heartbeat names the new order, so the hub passes it on. Only the first message in each direction
		// needs a key exchange.
		expect("a change", func() { m.waitDone(m.queue("deploy")) },
			counts{"order": 1, "result": 1, "receipt": 1, "presence": 1, "commits": 3, "key exchanges": 2})

		var key string
		expect("a command", func() { key = m.startCommand() },
			counts{"execution": 1, "claim": 1, "grant": 1, "execution-result": 1, "commits": 3})
		if e, _ := state.Get[model.ExecutionRow](r.db.Local(), key); !e.Done || e.Failure != "" {
			t.Errorf("the command has not succeeded: %+v", e)
		}
	})
}
