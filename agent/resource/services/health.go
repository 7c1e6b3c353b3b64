package services

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

func (w Want) mustRun() bool { return w.Running != nil && *w.Running }

// Services implements health.Declarer.
func (c *Type) Services(ctx context.Context, id string, raw json.RawMessage) health.Services {
	var w Want
	_ = json.Unmarshal(raw, &w) // Apply reports the mistakes

	service := health.Service{
		MustRun:  w.mustRun(),
		IsExempt: w.Running != nil && !*w.Running,
		Timeout:  w.Timeout(),
	}

	if w.Health != "" {
		service.Check = func(ctx context.Context) error { return c.runCheck(ctx, w.Health) }
		service.Timeout = cmp.Or(service.Timeout, resourcetype.DefaultStartTimeout*time.Second)
	}

	name, err := withProvider(c, id, func(p provider) (string, error) {
		if _, isScript := p.(scripts); isScript {
			return strings.TrimSuffix(id, ".service"), nil
		}

		return unitName(c.Canonical(ctx, id)), nil
	})

	// systemctl refuses to show a template.
	if err != nil || strings.Contains(name, "@.") {
		return nil
	}

	return health.Services{name: service}
}

// runCheck runs a health check as the agent's user.
func (c *Type) runCheck(ctx context.Context, script string) error {
	r, err := c.sys.Run(ctx, sys.Command{Argv: []string{"sh", "-e", sys.ScriptPath}, Script: script, Limit: maxOutput})
	if err != nil {
		return fmt.Errorf("its health check did not finish: %w", err)
	}

	if r.ExitCode != 0 {
		return fmt.Errorf("its health check %w", &resource.ExitError{Code: r.ExitCode, Stderr: r.Stdout + r.Stderr})
	}

	return nil
}

// Log implements health.Manager.
func (c *Type) Log(ctx context.Context, unit string, since time.Time) []string {
	return lastLines(ctx, c.sys, unit, since)
}

// Units implements health.Manager.
func (c *Type) Units(ctx context.Context, names []string) ([]health.Unit, error) {
	p, _, err := c.detect()
	if err != nil {
		return nil, err
	}

	return p.units(ctx, names)
}

func (s systemd) units(ctx context.Context, names []string) ([]health.Unit, error) {
	return health.ShowUnits(ctx, s.sys, names)
}

// units describes init scripts in the terms of systemd. A script keeps no times, so only its state shows a change.
func (p scripts) units(ctx context.Context, names []string) (units []health.Unit, _ error) {
	byState := map[string]health.Unit{
		stateStopped:    {State: "inactive"},
		stateStarted:    {State: "active", SubState: "running", Changed: 1},
		stateUnknown:    {State: "active", SubState: "exited", Changed: 2},
		stateRespawning: {State: "activating", SubState: "auto-restart", Changed: 3},
		stateCrashed:    {State: "failed", Changed: 4},
	}

	for _, name := range names {
		// One script with a broken status action must not fail the changes of all other services.
		s, _ := p.inspect(ctx, name)
		u := byState[cmp.Or(s.state, stateCrashed)]
		u.Name = name
		units = append(units, u)
	}

	return units, ctx.Err()
}
