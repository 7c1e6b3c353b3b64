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
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/lab/site"
)

// agentsPerToken keeps the enrolments below the rate of logins that one token may have.
const agentsPerToken = 20

// manyAgents are real agents without collections that run in this process. Their hosts are called agent-NUMBER.
type manyAgents struct {
	dir     string
	urls    []string
	running errgroup.Group
	cancel  context.CancelFunc
}

// startAgents enrols and starts agents in the environment of a site.
func startAgents(ctx context.Context, r *run, s *site.Site, count int) (*manyAgents, error) {
	m := &manyAgents{dir: r.dir, urls: []string{s.Nodes[0].BusURL()}}
	ctx, m.cancel = context.WithCancel(ctx)
	for first := 0; first < count; first += agentsPerToken {
		token, err := newToken(ctx, s)
		if err == nil {
			var starting errgroup.Group
			for i := first; i < min(first+agentsPerToken, count); i++ {
				starting.Go(func() error { return m.start(ctx, token, fmt.Sprintf("agent-%04d", i)) })
			}
			err = starting.Wait()
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("start the agents: %w", err), m.stop())
		}
	}
	return m, nil
}

func newToken(ctx context.Context, s *site.Site) (token wire.EnrolToken, err error) {
	file, err := s.EnrolToken(ctx, agentsPerToken)
	if err != nil {
		return token, err
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return token, err
	}
	return wire.ParseEnrolToken(strings.TrimSpace(string(text)))
}

func (m *manyAgents) start(ctx context.Context, token wire.EnrolToken, name string) error {
	log := slog.New(slog.DiscardHandler)
	folder, err := agent.OpenState(filepath.Join(m.dir, name))
	if err != nil {
		return err
	}
	var a *agent.Agent
	if err = agent.Enrol(ctx, folder, agent.EnrolOptions{Log: log, URLs: m.urls, Token: token, Name: name}); err == nil {
		a, err = agent.Open(agent.Options{Log: log, State: folder.Dir, Identity: *folder.Identity, Key: folder.Key, Version: "bench", Inventory: &benchMachine{name: name}})
	}
	if err != nil {
		return errors.Join(err, folder.Close())
	}
	m.running.Go(func() error {
		var parts errgroup.Group
		parts.Go(func() error { return a.Connect(ctx, folder.Dir, m.urls) })
		parts.Go(func() error { return a.Run(ctx) })
		return errors.Join(parts.Wait(), a.Close(), folder.Close())
	})
	return nil
}

// stop ends the agents and waits for them.
func (m *manyAgents) stop() error {
	m.cancel()
	return m.running.Wait()
}
