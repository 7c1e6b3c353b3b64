package services

import (
	"context"
	"errors"
	"slices"
	"strings"
)

// isServiceSocket reports whether the unit is a socket that hands all its connections to one service.
func (u unit) isServiceSocket() bool {
	return strings.HasSuffix(u.id, ".socket") && !u.accepts && len(u.activates) > 0
}

// isIdle reports whether the unit is a daemon that waits for its first client, and may be started without one.
func (u unit) isIdle() bool {
	isDaemon := u.load == "loaded" && !u.oneshot && !u.refusesStart
	return isDaemon && u.active == "inactive" && len(u.sockets) > 0
}

// activate runs a job that starts, restarts or reloads a unit. systemd refuses to start a socket whose service runs, so
// activate stops that service first, and starts it again afterward.
func (s systemd) activate(ctx context.Context, b *bus, method string, u unit) error {
	if !u.isServiceSocket() || (method == "StartUnit" && u.isActive()) {
		return b.job(ctx, method, u.id)
	}

	service, err := s.inspectReloaded(ctx, b, u.activates[0])
	if err != nil {
		return err
	}

	// systemd itself restarts a service together with a socket that it requires.
	if service.stopped() || (u.isActive() && slices.Contains(u.dependents, service.id)) {
		return b.job(ctx, method, u.id)
	}

	// A service that is still starting may be migrating its data.
	if _, err := b.unitWithoutJob(ctx, service.id); err != nil {
		return err
	}

	// All sockets stop first, or a client could start the service again too early.
	otherSockets := slices.DeleteFunc(service.sockets, func(name string) bool { return name == u.id })
	return b.stopAndStart(ctx, slices.Concat([]string{u.id}, otherSockets, []string{service.id}))
}

// stopAndStart stops some units, and then starts them in the same order, followed by the units that have stopped with
// them. It continues after a failed job, so that as little as possible stays down.
func (b *bus) stopAndStart(ctx context.Context, names []string) error {
	affected, err := b.withRunningDependents(ctx, names)
	if err != nil {
		return err
	}

	var failures []error
	for _, name := range names {
		failures = append(failures, b.job(ctx, "StopUnit", name))
	}

	for _, name := range affected {
		failures = append(failures, b.job(ctx, "StartUnit", name))
	}

	return errors.Join(failures...)
}

// withRunningDependents returns names, followed by the active units that would stop with them, even indirectly.
func (b *bus) withRunningDependents(ctx context.Context, names []string) (affected []string, err error) {
	queue := slices.Clone(names)
	for i := 0; i < len(queue); i++ {
		u, err := b.unit(ctx, queue[i])
		if err != nil {
			return nil, err
		}

		if i < len(names) || u.isActive() {
			affected = append(affected, u.id)
		}

		for _, name := range u.dependents {
			if !slices.Contains(queue, name) {
				queue = append(queue, name)
			}
		}
	}

	return affected, nil
}
