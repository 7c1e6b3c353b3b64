package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/executables"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/test/site"
)

// agentsPerToken keeps the enrollments below the rate of logins that one token may have.
const agentsPerToken = 20

// manyAgents are real agents, all in this process. Their hosts are called agent-NUMBER.
type manyAgents struct {
	dir     string
	running errgroup.Group
	cancel  context.CancelFunc
}

// startAgents enrolls count agents in the site's environment, and runs them in this process until stop is called. The
// agents can only run programs and answer inventory commands.
func startAgents(ctx context.Context, r *run, s *site.Site, count int) (*manyAgents, error) {
	machine, err := sys.New(sys.Options{})
	if err != nil {
		return nil, err
	}

	m := &manyAgents{dir: r.dir}
	urls := []string{s.Nodes[0].BusURL()}
	programs := []resource.Type{benchPrograms{executables.New(machine, executables.Options{})}}
	ctx, m.cancel = context.WithCancel(ctx)
	for first := 0; first < count; first += agentsPerToken {
		token, err := newToken(ctx, s)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("start the agents: %w", err), m.stop())
		}

		var starting errgroup.Group
		for i := first; i < min(first+agentsPerToken, count); i++ {
			name := fmt.Sprintf("agent-%04d", i)
			starting.Go(func() error {
				return m.start(ctx, token, name, urls, agent.Options{Inventory: &benchMachine{name: name}, Types: programs})
			})
		}

		if err := starting.Wait(); err != nil {
			return nil, errors.Join(fmt.Errorf("start the agents: %w", err), m.stop())
		}
	}

	return m, nil
}

func newToken(ctx context.Context, s *site.Site) (token wire.EnrollToken, err error) {
	file, err := s.EnrollToken(ctx, agentsPerToken)
	if err != nil {
		return token, err
	}

	text, err := os.ReadFile(file)
	if err != nil {
		return token, err
	}

	return wire.ParseEnrollToken(strings.TrimSpace(string(text)))
}

// start enrolls an agent under name, and runs it in the background until ctx ends. It fills in the agent's identity and
// state directory in o.
func (m *manyAgents) start(
	ctx context.Context, token wire.EnrollToken, name string, urls []string, o agent.Options,
) error {
	log := slog.New(slog.DiscardHandler)
	stateDir, err := agent.OpenState(filepath.Join(m.dir, name))
	if err != nil {
		return err
	}

	err = agent.Enroll(ctx, stateDir, agent.EnrollOptions{Log: log, URLs: urls, Token: token, Name: name})
	if err != nil {
		return errors.Join(err, stateDir.Close())
	}

	o.Log = log
	o.State = stateDir.Dir
	o.Identity = *stateDir.Identity
	o.Key = stateDir.Key
	o.Version = "bench"
	a, err := agent.Open(o)
	if err != nil {
		return errors.Join(err, stateDir.Close())
	}

	m.running.Go(func() error {
		var parts errgroup.Group
		parts.Go(func() error { return a.Connect(ctx, stateDir.Dir, urls) })
		parts.Go(func() error { return a.Run(ctx) })
		return errors.Join(parts.Wait(), a.Close(), stateDir.Close())
	})

	return nil
}

// stop ends the agents and waits for them.
func (m *manyAgents) stop() error {
	m.cancel()
	return m.running.Wait()
}
