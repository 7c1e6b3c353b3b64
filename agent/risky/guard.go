package risky

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	agentService = "muster-agent"
	guardPoll    = 100 * time.Millisecond
	restartLimit = 10 * time.Minute // an agent that hangs must be killed first
)

// Guard describes the process that enforces the deadline of a risky change. It runs outside the agent's process and
// systemd unit, so that it survives them.
type Guard struct {
	System *sys.Machine // not confined
	// Argv is a command that calls Machine.RunGuard. It gets the state directory as a further argument.
	Argv []string
	// AtBoot says that the command also runs at boot while a change is pending.
	AtBoot bool
}

// IsAgent reports whether a resource is the agent's own service.
func IsAgent(resourceType, id string) bool {
	return resourceType == services && strings.TrimSuffix(id, ".service") == agentService
}

func (m *Machine) bootJob() sys.BootJob {
	return sys.BootJob{
		Name: "muster-guard-" + wire.Digest([]byte(m.State))[:8],
		Argv: append(append([]string{}, m.Guard.Argv...), m.State),
		Unit: "[Unit]\nDescription=Undo a risky change of Muster that was not confirmed\nAfter=dbus.service\n[Service]\n",
	}
}

func (m *Machine) deleteBootJob() error {
	if m.Guard == nil || !m.Guard.AtBoot {
		return nil
	}

	return m.Guard.System.DeleteBootJob(m.bootJob())
}

// startGuard starts the guard for the risky change with this id. It waits until the guard confirms through a file that
// it is watching, and returns an error if the guard exits first. If Guard.AtBoot is set, the guard is also installed to
// run after a reboot. Without a Guard, it does nothing.
func (m *Machine) startGuard(ctx context.Context, id string) error {
	if m.Guard == nil {
		return nil
	}

	job := m.bootJob()
	if m.Guard.AtBoot {
		if err := m.Guard.System.CreateBootJob(job); err != nil {
			return fmt.Errorf("make the guard start at boot: %w", err)
		}
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// The guard must outlive both ctx and the agent. If it exits early, that ends the wait below.
	go func() {
		r, err := m.Guard.System.Run(context.WithoutCancel(ctx), sys.Command{Argv: job.Argv, OutlivesAgent: true})
		cancel(errors.Join(err, &resource.ExitError{Code: r.ExitCode, Stderr: r.Stderr}))
	}()

	for sleep.For(ctx, guardPoll) {
		if guarded, _ := os.ReadFile(m.path(guardedFile)); string(guarded) == id {
			return nil
		}
	}

	return fmt.Errorf("start the guard: %w", context.Cause(ctx))
}

// RunGuard is the main function of the guard process. It waits until the agent has kept or reverted the pending change,
// and reverts the change itself if the agent misses its deadline or the machine has rebooted.
//
// After a rollback, it restarts the agent if that is gone or was started with the reverted files. Several guards may
// run concurrently.
func (m *Machine) RunGuard(ctx context.Context) error {
	watched, err := ReadRecord(m.State)
	if err != nil {
		return err
	}

	// Tell the agent that the guard is running. After a reboot nobody waits for that, so a failure must not prevent the
	// rollback.
	if err := os.WriteFile(m.path(guardedFile), []byte(watched.ID), 0o600); err != nil && watched.Boot == sys.BootID() {
		return err
	}

	for pending := true; pending; {
		if !sleep.For(ctx, guardPoll) {
			return ctx.Err()
		}

		err = m.locked(func(r *Record) error {
			pending = r.Pending() && r.ID == watched.ID
			if rejection := r.overdue(); pending && rejection.Reason != "" {
				pending = false
				return m.undo(ctx, r, rejection)
			}

			if !r.Pending() {
				return m.deleteBootJob()
			}

			return nil
		})
	}

	// The rollback creates restartFile if the agent needs a restart. Removing the file claims that request, so that only
	// one guard restarts the agent.
	if os.Remove(m.path(restartFile)) != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, restartLimit)
	defer cancel()
	_, restartErr := m.act(ctx, services, agentService, resource.Action{Verb: "restart"})
	return errors.Join(err, restartErr)
}

// overdue returns why the guard must undo a pending change now, or the zero value.
func (r Record) overdue() Rejection {
	switch now := sys.SinceBoot(); {
	case r.Reason != "":
		return r.Rejection
	case r.Boot != sys.BootID():
		return rejectionAfterReboot()
	case now > r.Deadline && errors.Is(unix.Kill(r.PID, 0), unix.ESRCH):
		return Rejection{Reason: fmt.Sprintf("the agent stopped, and was not back within %.0f s", r.timeout().Seconds())}
	case now > r.Latest:
		return Rejection{Reason: "the agent did not confirm the change in time"}
	}

	return Rejection{}
}
