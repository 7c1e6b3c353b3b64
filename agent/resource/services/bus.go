package services

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/muster-hq/muster/internal/sleep"
)

const (
	destination = "org.freedesktop.systemd1"
	managerPath = dbus.ObjectPath("/org/freedesktop/systemd1")
	manager     = "org.freedesktop.systemd1.Manager"
	properties  = "org.freedesktop.DBus.Properties"
	// signalBuffer holds signals that arrive while one is handled. When it is full, godbus starts a goroutine
	// for each.
	signalBuffer = 1024
	// jobPoll is how often a job is polled, in case systemd was re-executed and lost the subscription.
	jobPoll = 2 * time.Second
)

// bus is one connection to systemd.
type bus struct {
	conn    *dbus.Conn
	ch      chan *dbus.Signal
	machine System

	startTimeout time.Duration // how long job waits for a unit that is starting; 0 leaves that to systemd
}

// dial opens a new connection to the system bus. The connection closes when ctx ends.
func (s systemd) dial(ctx context.Context) (*bus, error) {
	conn, err := dbus.Dial(s.bus, dbus.WithContext(ctx))
	if err != nil {
		return nil, fmt.Errorf("systemd cannot be reached at %s: %w", s.bus, err)
	}

	if err := greet(conn); err != nil {
		return nil, errors.Join(fmt.Errorf("systemd cannot be reached at %s: %w", s.bus, err), conn.Close())
	}

	b := &bus{machine: s.sys, conn: conn, ch: make(chan *dbus.Signal, signalBuffer)}
	conn.Signal(b.ch)
	return b, nil
}

// greet authenticates a new connection and registers it with the bus.
func greet(conn *dbus.Conn) error {
	if err := conn.Auth(nil); err != nil {
		return err
	}

	return conn.Hello()
}

func (b *bus) close() { _ = b.conn.Close() } // nothing to flush

func (b *bus) call(ctx context.Context, method string, args ...any) *dbus.Call {
	return b.conn.Object(destination, managerPath).CallWithContext(ctx, manager+"."+method, 0, args...)
}

// property reads a property of the manager.
func (b *bus) property(ctx context.Context, name string, into any) error {
	return b.conn.Object(destination, managerPath).CallWithContext(ctx, properties+".Get", 0, manager, name).Store(into)
}

// bootsOrShutsDown reports whether the whole machine is in a transitional state.
func (b *bus) bootsOrShutsDown(ctx context.Context) bool {
	var state string
	return b.property(ctx, "SystemState", &state) == nil &&
		(state == "initializing" || state == "starting" || state == "stopping")
}

func (b *bus) reload(ctx context.Context) error {
	if err := b.call(ctx, "Reload").Err; err != nil {
		return fmt.Errorf("reload systemd's unit files: %w", err)
	}

	return nil
}

// job calls a method of systemd that queues a job for a unit, such as "StartUnit", and waits for the job to finish. It
// returns an error if the job fails or leaves the unit failed, with the unit's last journal lines. A unit that fails
// while stopping counts as stopped.
func (b *bus) job(ctx context.Context, method, name string) error {
	// Subscribe before the job starts, or a fast job could finish unnoticed.
	if err := b.subscribe(ctx, dbus.WithMatchObjectPath(managerPath),
		dbus.WithMatchInterface(manager), dbus.WithMatchMember("JobRemoved")); err != nil {
		return err
	}

	verb := strings.ToLower(strings.TrimSuffix(method, "Unit"))
	if method != "StopUnit" {
		// A unit that failed too often refuses to start until this call. For a unit that did not fail, it
		// returns a meaningless error.
		_ = b.call(ctx, "ResetFailedUnit", name).Err

		// A socket fails again as long as its service is at that limit.
		if stem, isSocket := strings.CutSuffix(name, ".socket"); isSocket {
			_ = b.call(ctx, "ResetFailedUnit", stem+".service").Err
		}
	}

	// Without a reference, systemd may forget an inactive unit before its result is read. The reference ends with the
	// connection.
	_ = b.call(ctx, "RefUnit", name).Err
	var job dbus.ObjectPath
	started := time.Now()

	// The mode "replace" cancels queued jobs that conflict with this one.
	if err := b.call(ctx, method, name, "replace").Store(&job); err != nil {
		return fmt.Errorf("%s %s: %w", verb, name, err)
	}

	result, err := b.waitForJob(ctx, job, name)
	if err != nil {
		return fmt.Errorf("%s %s: %w", verb, name, err)
	}

	unitState, err := b.unit(ctx, name)
	if err != nil {
		return err
	}

	switch {
	case method == "StopUnit" && unitState.active == "failed":
		// It has stopped, whatever its exit status: a JVM exits with 143. The failed state would leave the machine
		// "degraded".
		_ = b.call(ctx, "ResetFailedUnit", name).Err
		return nil
	// An empty result means that the job ended, but its signal was lost.
	case (result == "done" || result == "skipped" || result == "") && unitState.active != "failed":
		return nil
	}

	quoted := "; its journal has no new lines"
	if lines := lastLines(ctx, b.machine, name, started); len(lines) > 0 {
		quoted = "; the end of its journal:\n" + strings.Join(lines, "\n")
	}

	return fmt.Errorf("%s %s: the job ended as %q, the unit is %s/%s with result %q, exit status %d%s",
		verb, name, result, unitState.active, unitState.sub, unitState.result, unitState.exitStatus, quoted)
}

// waitForJob waits for a job's JobRemoved signal and returns the result, such as "done". It also polls the job, in case
// the signal is lost. If the job is gone without a signal, the result is "".
func (b *bus) waitForJob(ctx context.Context, job dbus.ObjectPath, name string) (string, error) {
	poll := time.Tick(jobPoll)

	start := time.Now()
	for {
		select {
		case <-ctx.Done():
			return "", fmt.Errorf("wait for systemd: %w", ctx.Err())
		case signal, ok := <-b.ch:
			if !ok {
				return "", errors.New("the connection to systemd was lost")
			}

			if result, finished := jobResult(signal, job); finished {
				return result, nil
			}
		case <-poll:
			// The result may be among the queued signals, so read those before giving up on it.
			if gone, err := b.jobGone(ctx, job); err != nil || (gone && len(b.ch) == 0) {
				return "", err
			}

			// The start may be from an earlier change, and get the same time again.
			if time.Since(start) > b.startTimeout && b.isStartOverdue(ctx, name) {
				return "", fmt.Errorf("it is still starting after %.0f seconds", b.startTimeout.Seconds())
			}
		}
	}
}

func (b *bus) isStartOverdue(ctx context.Context, name string) bool {
	u, _ := b.unit(ctx, name) // the next poll of the job returns the error
	return b.startTimeout > 0 && u.active == "activating" &&
		time.Since(time.UnixMicro(int64(u.changedAt))) > b.startTimeout
}

// jobResult returns the result of job if signal announces that it has finished.
func jobResult(signal *dbus.Signal, job dbus.ObjectPath) (result string, finished bool) {
	if signal.Name != manager+".JobRemoved" || len(signal.Body) < 4 {
		return "", false
	}

	path, _ := signal.Body[1].(dbus.ObjectPath)
	result, _ = signal.Body[3].(string)
	return result, path == job
}

func (b *bus) jobGone(ctx context.Context, job dbus.ObjectPath) (bool, error) {
	object := b.conn.Object(destination, job)
	err := object.CallWithContext(ctx, properties+".Get", 0, "org.freedesktop.systemd1.Job", "State").Err
	switch {
	case err == nil:
		return false, nil
	case errors.As(err, new(dbus.Error)):
		return true, nil
	}

	return false, fmt.Errorf("ask systemd for a job: %w", err)
}

// unitWithoutJob waits until no job is running for the unit and returns it.
func (b *bus) unitWithoutJob(ctx context.Context, name string) (unit, error) {
	for {
		u, err := b.unit(ctx, name)
		if err != nil || u.job == 0 {
			return u, err
		}

		if !sleep.For(ctx, jobPoll/10) {
			return u, fmt.Errorf("wait for the job of %s: %w", name, ctx.Err())
		}
	}
}

func (b *bus) subscribe(ctx context.Context, match ...dbus.MatchOption) error {
	match = append(match, dbus.WithMatchSender(destination))
	if err := b.conn.AddMatchSignalContext(ctx, match...); err != nil {
		return fmt.Errorf("subscribe to systemd: %w", err)
	}

	if err := b.call(ctx, "Subscribe").Err; err != nil {
		var dbusErr dbus.Error
		if !errors.As(err, &dbusErr) || dbusErr.Name != "org.freedesktop.systemd1.AlreadySubscribed" {
			return fmt.Errorf("subscribe to systemd: %w", err)
		}
	}

	return nil
}

// watchUnit subscribes to the signals of one unit. A wider match would receive thousands of signals for each
// enable.
func (b *bus) watchUnit(ctx context.Context, u unit) error {
	return b.subscribe(ctx, dbus.WithMatchObjectPath(u.path),
		dbus.WithMatchInterface(properties), dbus.WithMatchMember("PropertiesChanged"))
}

func (b *bus) watchFiles(ctx context.Context) error {
	for _, signal := range []string{"UnitFilesChanged", "Reloading"} {
		if err := b.subscribe(ctx, dbus.WithMatchObjectPath(managerPath), dbus.WithMatchInterface(manager),
			dbus.WithMatchMember(signal)); err != nil {
			return err
		}
	}

	return nil
}

// signals calls changed for each signal until ctx ends. paths maps the object paths of units to ids. A signal from the
// manager itself, such as a reload, may affect any unit, so it is reported for all ids.
func (b *bus) signals(ctx context.Context, paths map[string][]string, ids []string, changed func(string)) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case s, ok := <-b.ch:
			if !ok {
				if ctx.Err() != nil {
					return nil //nolint:nilerr // the end of ctx closes the connection, which is a normal stop
				}

				return errors.New("the connection to systemd was lost")
			}

			affected := paths[string(s.Path)]
			if s.Path == managerPath {
				affected = ids
			}

			for _, id := range affected {
				changed(id)
			}
		}
	}
}
