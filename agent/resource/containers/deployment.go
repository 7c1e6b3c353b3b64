package containers

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/system"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// minUptime is how long a container without a health check must run to count as working.
	minUptime = 10 * time.Second
	// readyPoll is the pause between two looks at a container that is starting.
	readyPoll = 500 * time.Millisecond
	// rollbackMargin is the time that a rollback may take in addition to the container's start timeout.
	rollbackMargin = 3 * time.Minute
)

// deploy starts or restarts the container with the attributes want. Everything that can fail without touching the
// running container happens first.
func (ct *container) deploy(ctx context.Context, want *resourcetype.Container) error {
	next, err := ct.prepare(ctx, want)
	if err != nil && ct.Current != nil {
		return fmt.Errorf("%w; the container was left as it is", err)
	} else if err != nil {
		return err
	}

	failure := ct.switchTo(ctx, next)
	switch {
	case failure == nil:
		return nil

	// There is no other version to return to, and systemd keeps trying this one.
	case next == ct.Current:
		return failure
	}

	// The step may have failed because its time was over.
	limit := rollbackMargin
	if ct.Current != nil {
		limit += ct.Current.startTimeout()
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()

	previous := ct.Current
	return previous.maskVariables(ct.rollBack(ctx, want, failure), want.Environment)
}

// prepare returns the version for want, with its image on the machine. That is ct.Current if no attribute has changed.
func (ct *container) prepare(ctx context.Context, want *resourcetype.Container) (*version, error) {
	if err := ct.checkPodman(ctx); err != nil {
		return nil, err
	}

	err := ct.refuseForeign(ctx)
	if err != nil {
		return nil, err
	}

	var img image
	if current := ct.Current; current != nil && current.Attributes.Image == want.Image {
		img = current.Image
		err = ct.ensureImage(ctx, current, want)
		if compareAttributes(configurationOf(want), current.Attributes).Empty() {
			return current, err
		}
	} else {
		img, err = ct.resolve(ctx, want)
	}

	if err != nil {
		return nil, err
	}

	next := newVersion(ct.name, want, img)
	return next, ct.verifyQuadlet(ctx, next)
}

// rollBack returns to the current version after another one has failed, or removes the container if it is new. It
// returns an error with the failure and the outcome.
func (ct *container) rollBack(ctx context.Context, want *resourcetype.Container, failure error) error {
	if ct.Current == nil {
		if err := ct.remove(ctx); err != nil {
			return fmt.Errorf("it failed and could not be removed (%w): %w", err, failure)
		}

		return failure
	}

	if err := ct.switchBack(ctx, want); err != nil {
		return fmt.Errorf("the new version failed, and so did the previous one: %w\nthe previous version: %w", failure, err)
	}

	return fmt.Errorf("rolled back to the previous version, because the new one failed: %w", failure)
}

func (ct *container) switchBack(ctx context.Context, want *resourcetype.Container) error {
	if err := ct.ensureImage(ctx, ct.Current, want); err != nil {
		return err
	}

	return ct.switchTo(ctx, ct.Current)
}

// switchTo restarts the container as version v, and makes v the current version if it works.
func (ct *container) switchTo(ctx context.Context, v *version) error {
	ct.Changing = true
	ct.noteUse(v)
	if err := ct.save(ctx); err != nil {
		return err
	}

	if network := v.namedNetwork(); network != "" {
		if _, err := ct.run(ctx, "podman", "network", "create", "--ignore", "--", network); err != nil {
			return err
		}
	}

	if err := ct.replaceFiles(ctx, v.files(ct.name)); err != nil {
		return err
	}

	failure := ct.restart(ctx, v)
	if failure != nil && v != ct.Current {
		return failure
	}

	// Even if the current version doesn't work now, its files are in place, and systemd may get it to run later.
	previous := ct.record
	ct.Current = v
	ct.Changing = false
	if err := ct.save(ctx); err != nil {
		ct.record = previous
		return errors.Join(failure, err)
	}

	return failure
}

// replaceFiles writes the container's files, disables whatever overrides them, and reloads systemd. A zero File is
// deleted.
func (ct *container) replaceFiles(ctx context.Context, files map[string]textfile.File) error {
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := ct.editor.Put(ctx, textfile.Part{Path: name}, files[name]); err != nil {
			return err
		}
	}

	overrides, err := findOverrides(ct.name)
	if err != nil {
		return err
	}

	if err := system.DisableOverrides(overrides); err != nil {
		return err
	}

	_, err = ct.run(ctx, "systemctl", "daemon-reload")
	return err
}

// restart restarts the unit, whose files belong to v, and waits until the container works. An error quotes the
// container's log.
func (ct *container) restart(ctx context.Context, v *version) error {
	// Stop separately, so that the quoted log has none of the previous container's lines.
	if err := ct.stop(ctx); err != nil {
		return err
	}

	start := time.Now()
	if err := ct.startAndWait(ctx, v); err != nil {
		return fmt.Errorf("%w%s", err, ct.quoteLog(ctx, start))
	}

	return ct.noteRules(ctx, v)
}

func (ct *container) startAndWait(ctx context.Context, v *version) error {
	_, err := ct.run(ctx, "systemctl", "start", "--", unitName(ct.name))
	if exit, ok := errors.AsType[*resource.ExitError](err); ok && strings.Contains(exit.Stderr, "journalctl") {
		return errors.New("it could not be started") // the log has the reason
	}

	if err != nil {
		return err
	}

	return ct.waitUntilReady(ctx, v)
}

var errKilled = errors.New("it did not shut down in time and was killed, so it may have lost data: check its data, " +
	"and apply again. To allow more time, add PodmanArgs=--stop-timeout=SECONDS to quadlet")

// stop stops the unit, if systemd knows it. If that kills the container, stop sets ct.stopErr and succeeds.
func (ct *container) stop(ctx context.Context) error {
	unit, err := ct.unitState(ctx)
	if err != nil || unit["ActiveState"] == "inactive" {
		return err
	}

	if _, err := ct.run(ctx, "systemctl", "stop", "--", unitName(ct.name)); err != nil {
		return err
	}

	stopped, err := ct.unitState(ctx)
	if err != nil {
		return err
	}

	// 137 stands for SIGKILL. A unit that had no process still shows how its last one ended.
	if unit["MainPID"] != "0" && (stopped["ExecMainStatus"] == "137" || stopped["Result"] == "timeout") {
		ct.stopErr = errKilled
	}

	// A container that ends by a signal leaves its unit failed, and the machine degraded. A pattern need not match.
	_, err = ct.run(ctx, "systemctl", "reset-failed", "--", unitName(ct.name)+"*")
	return err
}

// waitUntilReady waits until the container that has just started as version v is healthy, or has run for minUptime if
// it has no health check.
func (ct *container) waitUntilReady(ctx context.Context, v *version) error {
	deadline := time.Now().Add(v.startTimeout())
	last := new(liveState)
	for {
		live, err := ct.inspect(ctx)
		switch {
		case err != nil:
			return err
		case !live.isRunning() || (last.ID != "" && live.ID != last.ID):
			return fmt.Errorf("it exited%s", quoteHealth(last))
		case live.Image != v.Image.ID:
			return fmt.Errorf("it runs the image %.12s instead of %.12s: remove the drop-in file below %s that replaces it",
				live.Image, v.Image.ID, quadletDir)
		case live.isReady():
			return nil
		case live.hasHealthCheck() && time.Now().After(deadline):
			return fmt.Errorf("it was not healthy within %.0f seconds%s", v.startTimeout().Seconds(), quoteHealth(live))
		}

		last = live
		if live.hasHealthCheck() && ct.runHealthCheck(ctx, deadline) {
			continue
		}

		if !sleep.For(ctx, readyPoll) {
			return context.Cause(ctx)
		}
	}
}

// runHealthCheck runs the health check without waiting for Podman's timer, and reports whether it passed. Podman
// records the result.
func (ct *container) runHealthCheck(ctx context.Context, deadline time.Time) bool {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	_, err := ct.run(ctx, "podman", "healthcheck", "run", "--", ct.name)
	return err == nil
}

// noteRules records whether the container that has just started has NAT rules. Some networks and firewall drivers have
// none that hasRules finds.
func (ct *container) noteRules(ctx context.Context, v *version) error {
	ct.HasRules = false
	if !v.Attributes.HasOwnNetwork() {
		return nil
	}

	live, err := ct.inspect(ctx)
	if err != nil {
		return err
	}

	if ct.HasRules, err = ct.hasRules(ctx, v, live); err != nil || ct.HasRules {
		return err
	}

	// The rules may have been flushed during the start.
	if _, err := ct.run(ctx, "podman", "network", "reload", "--", ct.name); err != nil {
		return err
	}

	ct.HasRules, err = ct.hasRules(ctx, v, live)
	return err
}

// remove stops the container and deletes its files. Its volumes and images stay.
func (ct *container) remove(ctx context.Context) error {
	ct.Changing = true
	if err := ct.save(ctx); err != nil {
		return err
	}

	if err := ct.stop(ctx); err != nil {
		return err
	}

	deleted := map[string]textfile.File{quadletPath(ct.name): {}, environmentPath(ct.name): {}}
	if err := ct.replaceFiles(ctx, deleted); err != nil {
		return err
	}

	ct.Current = nil
	ct.Changing = false
	return ct.save(ctx)
}
