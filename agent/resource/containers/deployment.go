package containers

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/system"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/resourcetype"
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

	return ct.switchTo(ctx, next)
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

// switchTo restarts the container as version v, which becomes current. The agent finds out whether it works.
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

	if err := ct.stop(ctx); err != nil {
		return err
	}

	// From here on, a step that is repeated after a crash must not restart the container, which may be migrating.
	ct.Current = v
	ct.HasRules = false
	ct.Changing = false
	if err := ct.save(ctx); err != nil {
		return err
	}

	// systemd keeps trying a container that cannot be started, so it looks like one that crashes. Its log has the reason.
	_, err := ct.run(ctx, "systemctl", "start", "--", unitName(ct.name))
	if exit, ok := errors.AsType[*resource.ExitError](err); ok && strings.Contains(exit.Stderr, "journalctl") {
		return nil
	} else if err != nil {
		return err
	}

	if err := ct.noteRules(ctx, v); err != nil {
		return err
	}

	return ct.save(ctx)
}

// replaceFiles writes the container's files, disables whatever overrides them, and reloads systemd. A zero File is
// deleted.
func (ct *container) replaceFiles(ctx context.Context, files map[string]textfile.File) error {
	var written map[string]textfile.File
	if ct.Current != nil {
		written = ct.Current.files(ct.name)
	}

	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := ct.editor.Put(ctx, textfile.Part{Path: name, Written: written[name].Data}, files[name]); err != nil {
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

// noteRules records whether the container that has just started has NAT rules. Some networks and firewall drivers have
// none that hasRules finds.
func (ct *container) noteRules(ctx context.Context, v *version) error {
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
		return nil //nolint:nilerr // the container has exited already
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
