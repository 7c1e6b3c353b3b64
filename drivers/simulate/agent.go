package simulate

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/resource/simulated"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/sleep"
)

// restartDelay is the pause before a failed agent is restarted, as an init system would do.
const restartDelay = 2 * time.Second

// start runs a machine's agent in the background, and restarts it when it fails, as an init system would. It gives up
// if the cluster refuses the agent. It does nothing if the agent is already running, the machine is agentless, or the
// driver is closed. The caller holds the machine's lock.
func (d *Driver) start(m *machine) {
	// m.stop is set while the agent runs, and an agentless machine has no token.
	if m.stop != nil || m.Token == "" || d.ctx.Err() != nil {
		return
	}

	ctx, cancel := context.WithCancel(d.ctx)
	done := make(chan struct{})
	m.stop = func() {
		cancel()
		<-done
	}

	// The goroutine does not hold the machine's lock, so copy what it needs.
	log := d.o.Log.With("machine", m.Host)
	dir := m.dir
	facts := m.report().Properties
	token := m.Token
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			err := d.runAgent(ctx, dir, token, facts, log)
			if errors.As(err, new(*agent.RefusedError)) {
				log.Warn("the agent of a simulated machine was refused", "error", err)
				return
			}

			if ctx.Err() != nil {
				return
			}

			log.Warn("restarting the agent of a simulated machine", "error", err)
			sleep.For(ctx, restartDelay)
		}
	}()
}

// halt stops the agent of a machine, if it is running. The caller holds the machine's lock.
func (d *Driver) halt(m *machine) {
	if m.stop != nil {
		m.stop()
		m.stop = nil
	}
}

// runAgent does for a simulated machine what the muster-agent command does for a real one. It opens the agent's state
// in dir, enrolls with token unless the agent has an identity, and runs the agent until ctx ends or it fails. facts
// holds the machine's properties, which the agent reports as its own.
func (d *Driver) runAgent(ctx context.Context, dir, token string, facts map[string]string, log *slog.Logger) error {
	state, err := agent.OpenState(filepath.Join(dir, "state"))
	if err != nil {
		return err
	}
	defer state.Close()

	// Only files and directories are real.
	types, closeAll, err := simulated.Open(filepath.Join(dir, "root"), dir, agent.ReadContent(state.Dir))
	if err != nil {
		return err
	}
	defer closeAll()

	machine := newInventoryMachine(facts, types)
	if state.Identity == nil {
		enrollToken, err := wire.ParseEnrollToken(token)
		if err != nil {
			return err
		}

		if err := agent.Enroll(ctx, state, agent.EnrollOptions{
			Log:       log,
			URLs:      d.o.URLs,
			Token:     enrollToken,
			Name:      facts["hostname"],
			Facts:     facts,
			Inventory: machine.Facts(),
		}); err != nil {
			// Being stopped during the enrollment is not a failure.
			if ctx.Err() != nil {
				return nil
			}

			return err
		}
	}

	a, err := agent.Open(agent.Options{
		Log:           log,
		State:         state.Dir,
		Identity:      *state.Identity,
		Key:           state.Key,
		Types:         types,
		NewWant:       resourcetype.NewWant,
		Version:       d.o.Version,
		CheckInterval: d.o.Check,
		Sensors:       sensors(facts),
		Inventory:     machine,
	})
	if err != nil {
		return err
	}
	defer a.Close()
	return a.Serve(ctx, state.Dir, d.o.URLs)
}

// sensors returns the sensor values that a simulated machine reports in place of the real machine's.
func sensors(facts map[string]string) map[string]any {
	ip := map[string]string{}
	out := map[string]any{}
	for key, value := range facts {
		if name, ok := strings.CutPrefix(key, "ip."); ok {
			ip[name] = value
		}
	}

	out["hostname"] = facts["hostname"]
	out["ip"] = ip
	out["macaddress"] = map[string]string{}
	return out
}
