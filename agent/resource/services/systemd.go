package services

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
)

// systemd is the provider for units. Each call has its own connection to the bus, so that one that hangs does not block
// others.
type systemd struct {
	sys System
	bus string
}

// unitName adds ".service" to an id without a suffix. See systemd.unit(5).
func unitName(id string) string {
	for _, suffix := range []string{".service", ".socket", ".timer", ".path", ".target", ".mount"} {
		if strings.HasSuffix(id, suffix) && len(id) > len(suffix) {
			return id
		}
	}

	return id + ".service"
}

func (s systemd) read(ctx context.Context, id string) (status, error) {
	b, err := s.dial(ctx)
	if err != nil {
		return status{}, err
	}

	defer b.close()
	u, err := s.inspect(ctx, b, unitName(id))
	return status{
		switches:             switches{Running: !u.stopped(), Enabled: u.enabled() == yes},
		name:                 u.id,
		file:                 cmp.Or(u.source, u.fragment),
		present:              u.exists() || !u.stopped(),
		failed:               u.active == "failed",
		startsWithoutPackage: u.file == "enabled",
		triggered:            u.triggered,
		idle:                 u.isIdle(),
		oneshot:              u.oneshot,
		details:              resource.State{"state": u.active + "/" + u.sub, "unitFileState": u.file},
	}, err
}

// check compares a unit with w. While the machine boots or shuts down, a stopped unit is given time to settle before it
// counts as drift.
func (s systemd) check(ctx context.Context, id string, w Want) (resource.Diff, error) {
	b, err := s.dial(ctx)
	if err != nil {
		return resource.Diff{}, err
	}

	defer b.close()

	booting := b.bootsOrShutsDown(ctx) // a boot may begin or end while the unit is read
	u, err := s.inspect(ctx, b, unitName(id))
	if err != nil {
		return resource.Diff{}, err
	}

	d := compare(w, u)
	d.IsUncertain = u.awaitsCondition(w)
	if !d.Empty() && u.stopped() && (booting || b.bootsOrShutsDown(ctx)) {
		d.Settle = max(d.Settle, settleJob)
	}

	return d, nil
}

// apply makes systemd reread changed unit files, and then stops, enables or disables, and starts the unit as needed, in
// that order. A unit that is missing, masked or broken is an error only if it has to be started or enabled.
func (s systemd) apply(ctx context.Context, id string, w Want) (resource.Diff, error) {
	name := unitName(id)
	conn, err := s.dial(ctx)
	if err != nil {
		return resource.Diff{}, err
	}

	defer conn.close()

	u, err := s.inspectReloaded(ctx, conn, name)
	if err != nil {
		return resource.Diff{}, err
	}

	diff := compare(w, u)
	conn.startTimeout = w.Timeout()
	if diff.Empty() && !u.awaitsCondition(w) {
		return diff, nil
	}

	start, stop, enable, disable := neededSteps(w, diff)
	if err := u.checkUsable(name); err != nil && (start || enable) {
		return diff, err
	}

	if stop {
		if err := s.stop(ctx, conn, u, disable); err != nil {
			return diff, err
		}
	}

	if enable || disable {
		if err := s.setEnabled(ctx, conn, name, u, enable); err != nil {
			return diff, err
		}
	}

	if start || u.awaitsCondition(w) {
		return s.start(ctx, conn, u, diff)
	}

	return diff, nil
}

// start starts a unit, and completes the difference that apply returns.
func (s systemd) start(ctx context.Context, b *bus, u unit, diff resource.Diff) (resource.Diff, error) {
	if err := s.activate(ctx, b, "StartUnit", u); err != nil {
		return diff, err
	}

	// systemd may forget that a one-shot unit has run, so the agent keeps its own record.
	if u.oneshot {
		return diff, s.recordRun(u)
	}

	started, err := b.unit(ctx, u.id)
	switch {
	case err != nil:
		return diff, err
	case started.skipped && !started.wanted && len(started.triggers) == 0:
		// systemd unloads an inactive unit that nothing refers to, so the next check would take it for stopped.
		return diff, fmt.Errorf("systemd did not start %s, because a condition of its unit file is not met: "+
			"if that is intended, add an [Install] section and enable the service", u.id)
	case started.skipped:
		diff.Summary = "warning: systemd did not start " + u.id + ", because a condition of its unit file is not met"
	case u.skipped:
		diff.Add("running", true, false)
	}

	return diff, nil
}

// stop stops a unit. If it is being disabled, the triggers that are disabled with it are stopped first, or they would
// start it again.
func (s systemd) stop(ctx context.Context, b *bus, u unit, disabling bool) error {
	if disabling {
		for _, trigger := range s.ownTriggers(u) {
			if err := b.job(ctx, "StopUnit", trigger); err != nil {
				return err
			}
		}
	}

	return b.job(ctx, "StopUnit", u.id)
}

// checkUsable returns an error if the unit cannot be started or enabled.
func (u unit) checkUsable(name string) error {
	switch {
	case !u.exists():
		return fmt.Errorf("%s does not exist on this machine; install the package that contains it, or check the name", name)
	case u.load == "masked" || strings.HasPrefix(u.file, "masked"):
		return fmt.Errorf("%s is masked; to allow it to run, use systemctl unmask %[1]s on the machine", name)
	case u.load == "error" || u.load == "bad-setting":
		return fmt.Errorf("systemd cannot use the unit file of %s (%s): %s", name, u.load, u.loadError)
	}

	return nil
}

// act restarts or reloads a unit and waits for the result. It first makes systemd reread changed unit files. With
// a.onlyRunning it leaves a stopped unit alone, unless that is idle and declared as running.
func (s systemd) act(ctx context.Context, id string, a action) error {
	name := unitName(id)
	method := "RestartUnit"
	if a.reload {
		method = "ReloadOrRestartUnit"
	}

	conn, err := s.dial(ctx)
	if err != nil {
		return err
	}

	defer conn.close()

	u, err := s.inspectReloaded(ctx, conn, name)
	if err != nil {
		return err
	}

	// Otherwise the first client would be the one to find out whether the new files work.
	needsStart := a.mustRun && u.isIdle()
	if a.onlyRunning && u.exists() && u.stopped() && !needsStart {
		return nil
	}

	if err := u.checkUsable(name); err != nil {
		return err
	}

	conn.startTimeout = a.startTimeout
	return s.activate(ctx, conn, method, u)
}

// done reports whether an interrupted action has taken effect. systemd finishes a job even if its client has died, so
// done waits for the job, and then checks that the unit became active after started. For a reload and for a one-shot
// unit, the time of the last state change counts instead.
func (s systemd) done(ctx context.Context, id string, a action, started time.Time) (bool, error) {
	conn, err := s.dial(ctx)
	if err != nil {
		return false, err
	}

	defer conn.close()

	u, err := s.inspect(ctx, conn, unitName(id))
	if err != nil {
		return false, err
	}

	u, err = conn.unitWithoutJob(ctx, u.id)
	if err != nil {
		return false, err
	}

	if u.oneshot && !u.hasRun { // systemd may have forgotten the run
		return false, resource.ErrOutcomeUnknown
	}

	since := u.activeSince
	if a.reload || u.oneshot {
		since = u.changedAt
	}

	return (u.isActive() || (u.oneshot && u.active == "inactive")) && since > uint64(max(started.UnixMicro(), 0)), nil
}

// watch subscribes to the signals of the units and to changes of unit files. A lost connection is an error.
func (s systemd) watch(ctx context.Context, ids []string, changed func(id string)) error {
	b, err := s.dial(ctx)
	if err != nil {
		return err
	}

	defer b.close()

	paths := map[string][]string{}
	for _, id := range ids {
		watched, err := s.watchService(ctx, b, unitName(id))
		if err != nil {
			return fmt.Errorf("%s: %w", id, err)
		}

		for _, path := range watched {
			paths[path] = append(paths[path], id)
		}
	}

	if err := b.watchFiles(ctx); err != nil {
		return err
	}

	return b.signals(ctx, paths, ids, changed)
}

// watchService subscribes to a unit and its triggers, and returns their paths.
func (s systemd) watchService(ctx context.Context, b *bus, name string) (paths []string, err error) {
	service, err := s.inspect(ctx, b, name)
	if err != nil {
		return nil, err
	}

	for _, name := range append(service.triggers, service.id) {
		u, err := b.unit(ctx, name)
		if err != nil {
			return nil, err
		}

		if err := b.watchUnit(ctx, u); err != nil {
			return nil, err
		}

		paths = append(paths, string(u.path))
	}

	return paths, nil
}
