package services

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// scriptPoll is the time between two checks while a script or a daemon starts or stops.
	scriptPoll = 200 * time.Millisecond
	// daemonDelay is how long a daemon may take to appear or to end after its script has succeeded.
	daemonDelay = 10 * time.Second
)

// runlevels holds the operations that differ between OpenRC and System V.
type runlevels interface {
	state(ctx context.Context, s script) (string, error)
	enabled(s script) (bool, error)
	setEnabled(ctx context.Context, s script, on bool) error
	// pidFiles returns the files that may have the process ids of the service.
	pidFiles(s script) ([]string, error)
	// marks returns the files that appear when the service is started or enabled.
	marks(s script) (started string, links []string, err error)
}

// scripts is the provider for init scripts.
type scripts struct {
	sys System
	rc  runlevels
}

func (p scripts) inspect(ctx context.Context, id string) (script, error) {
	s, err := loadScript(p.sys, id)
	if err != nil || !s.present {
		return s, err
	}

	if s.atBoot, err = p.rc.enabled(s); err != nil {
		return s, err
	}

	s.state, err = p.rc.state(ctx, s)
	return s, err
}

// inspectIdle is like inspect, but first waits for running calls of the script to end. System V has no lock that
// prevents two concurrent starts.
func (p scripts) inspectIdle(ctx context.Context, id string) (script, error) {
	_, err := poll(ctx, settleJob, func() (bool, error) {
		t, err := findTransition(id)
		return !t.script, err
	})
	if err != nil {
		return script{}, err
	}

	return p.inspect(ctx, id)
}

// poll repeats a test until it passes or fails with an error, or until limit has passed.
func poll(ctx context.Context, limit time.Duration, test func() (bool, error)) (bool, error) {
	for deadline := time.Now().Add(limit); ; {
		if ok, err := test(); ok || err != nil || time.Now().After(deadline) {
			return ok, err
		}

		if !sleep.For(ctx, scriptPoll) {
			return false, fmt.Errorf("wait for the service: %w", context.Cause(ctx))
		}
	}
}

func (p scripts) read(ctx context.Context, id string) (status, error) {
	s, err := p.inspectIdle(ctx, id)
	return status{
		switches:             switches{Running: !s.stopped() && (s.state != stateUnknown || s.atBoot), Enabled: s.atBoot},
		name:                 s.name,
		file:                 s.path(),
		present:              s.present,
		failed:               s.state == stateCrashed,
		startsWithoutPackage: s.native && s.atBoot,
		details:              resource.State{"state": s.state},
	}, err
}

// check compares the service with w. If "running" differs and nothing is starting or stopping the service, it checks a
// second time, because a restart may have ended between the status action and the search for running scripts.
func (p scripts) check(ctx context.Context, id string, w Want) (d resource.Diff, err error) {
	for range 2 {
		s, err := p.inspect(ctx, id)
		if err != nil {
			return d, err
		}

		d = compare(w, s)
		if d.Expected["running"] == nil {
			return d, nil
		}

		if t, err := findTransition(id); err != nil || t.script || t.runlevel {
			d.Settle = settleJob
			return d, err
		}
	}

	return d, nil
}

// apply waits until no other call of the script is running, and then stops, enables or disables, and starts the service
// as needed, in that order. It returns at the first error.
func (p scripts) apply(ctx context.Context, id string, w Want) (resource.Diff, error) {
	service, err := p.inspectIdle(ctx, id)
	if err != nil {
		return resource.Diff{}, err
	}

	diff := compare(w, service)
	start, stop, enable, disable := neededSteps(w, diff)
	if start || enable {
		err = service.checkUsable()
	}

	if stop && err == nil && !service.stopped() {
		err = p.change(ctx, service, "stop")
	}

	if (enable || disable) && err == nil {
		err = p.setEnabled(ctx, service, enable)
	}

	if start && err == nil && service.state != stateStarted {
		err = p.start(ctx, service)
	}

	return diff, err
}

func (p scripts) setEnabled(ctx context.Context, s script, on bool) error {
	if err := p.rc.setEnabled(ctx, s, on); err != nil {
		return err
	}

	if enabled, err := p.rc.enabled(s); err != nil || enabled == on {
		return err
	}

	return fmt.Errorf("the link of %s in the default runlevel did not change; check the runlevels in the script's header",
		s.path())
}

func (p scripts) start(ctx context.Context, s script) error {
	if s.state == stateRespawning {
		return p.change(ctx, s, "restart")
	}

	if s.native && s.state == stateCrashed { // OpenRC refuses to start it, and may fail to stop it
		if err := run(ctx, p.sys, s.path(), "zap"); err != nil {
			return err
		}
	}

	return p.change(ctx, s, "start")
}

// change runs the script's action verb, and waits until the service has reached the expected state, because many
// scripts exit with 0 no matter what their daemon does. If the script lacks the action, reload falls back to restart,
// and restart to stop and start.
func (p scripts) change(ctx context.Context, s script, verb string) error {
	const unimplemented = 3 // in the Linux Standard Base
	result, err := s.call(ctx, p.sys, verb)
	switch unsupported := lacksAction(result) || result.ExitCode == unimplemented; {
	case err != nil:
		return err
	case unsupported && verb == "reload":
		return p.change(ctx, s, "restart")
	case unsupported && verb == "restart":
		if err := p.change(ctx, s, "stop"); err != nil {
			return err
		}

		return p.change(ctx, s, "start")
	case result.ExitCode != 0:
		return failure(result, s.path(), verb)
	}

	reached, err := poll(ctx, daemonDelay, func() (_ bool, err error) {
		s.state, err = p.rc.state(ctx, s)
		running, _ := s.running()
		return running.satisfies(verb != "stop"), err
	})
	if err != nil || reached {
		return err
	}

	return fmt.Errorf("%s %s succeeded, but the state of the service is %q; see the daemon's log", s.path(), verb, s.state)
}

func (p scripts) act(ctx context.Context, id string, a action) error {
	s, err := p.inspectIdle(ctx, id)
	switch {
	case err != nil:
		return err
	case !s.present:
		return s.checkUsable()
	case a.onlyRunning && (s.stopped() || (s.state == stateUnknown && !s.atBoot)):
		return nil
	case s.stopped():
		return p.start(ctx, s)
	case a.reload:
		return p.change(ctx, s, "reload")
	}

	return p.change(ctx, s, "restart")
}

// done reports whether an interrupted restart has taken effect. A start writes pid files or a marker, so the restart
// happened if one of them is newer than started. It returns resource.ErrOutcomeUnknown if it cannot tell: for a reload,
// which writes nothing, or if none of these files exists.
func (p scripts) done(ctx context.Context, id string, a action, started time.Time) (bool, error) {
	s, err := p.inspectIdle(ctx, id)
	switch {
	case err != nil:
		return false, err
	case s.stopped() && a.onlyRunning:
		// The action skips a stopped service. If the interrupted restart is what stopped it, repeating the action would
		// report success and leave the service down.
		return false, resource.ErrOutcomeUnknown
	case s.stopped():
		return false, nil
	}

	files, err := p.rc.pidFiles(s)
	mark, _, markErr := p.rc.marks(s)
	if err := cmp.Or(err, markErr); err != nil {
		return false, err
	}

	anyFileExists := false
	for _, name := range append(files, mark) {
		// After an error, info is zero, so the file does not count as new.
		info, err := p.sys.Lstat(name)
		if info.Modified.After(started) {
			return true, nil
		}

		anyFileExists = anyFileExists || err == nil
	}

	if a.reload || !anyFileExists {
		return false, resource.ErrOutcomeUnknown
	}

	return false, nil
}
