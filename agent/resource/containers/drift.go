package containers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// How long a transitional state may last before it is drift.
const (
	jobSettle   = 5 * time.Minute // systemd is starting or stopping the unit, or the whole machine
	rulesSettle = 2 * time.Second // Podman replaces the rules during a reload
	startMargin = 30 * time.Second
)

// remedy is the least that removes a difference.
type remedy int

const (
	restart remedy = iota
	reloadNetwork
	wait
)

// finding is a difference and its remedy.
type finding struct {
	resource.Diff
	remedy remedy
}

// differs returns a finding that no attribute can express.
func differs(format string, args ...any) (f finding) {
	f.Add(resourcetype.Differs, false, fmt.Sprintf(format, args...))
	return f
}

// compare returns the first way in which the container differs from want: in its attributes, its files or its state.
func (ct *container) compare(ctx context.Context, want *resourcetype.Container) (finding, error) {
	switch {
	case ct.Current == nil:
		return ct.compareUnrecorded(ctx, want)
	case want.Ensure == resource.Absent:
		return finding{Diff: textfile.Presence(resource.Absent, true)}, nil
	}

	if diff := compareAttributes(configurationOf(want), ct.Current.Attributes); !diff.Empty() {
		diff.Loss = ct.describeDetachedVolumes(want)
		return finding{Diff: diff}, nil
	}

	if ct.Changing {
		return differs("its last change was interrupted"), nil
	}

	if found, err := ct.compareFiles(); err != nil || !found.Empty() {
		return found, err
	}

	return ct.compareState(ctx)
}

// compareUnrecorded is compare for a container of which no version was started yet.
func (ct *container) compareUnrecorded(ctx context.Context, want *resourcetype.Container) (finding, error) {
	live, err := ct.inspectIfSetUp(ctx)
	switch {
	case err == nil && ct.isForeign(live):
		return differs(foreignText), nil
	case want.Ensure != resource.Absent: // if Podman doesn't work, the deployment has a better explanation
		return finding{Diff: textfile.Presence(resource.Present, false)}, nil
	case err != nil:
		return finding{}, err
	}

	return finding{Diff: textfile.Presence(resource.Absent, ct.Changing || live.ID != "")}, nil
}

func (ct *container) inspectIfSetUp(ctx context.Context) (*liveState, error) {
	// A check must not make Podman set up its storage. No container runs until Podman has created this file.
	_, err := os.Lstat("/run/libpod/alive")
	if errors.Is(err, fs.ErrNotExist) {
		return new(liveState), nil
	}

	if err != nil {
		return nil, err
	}

	return ct.inspect(ctx)
}

// compareAttributes returns the attributes that differ. It shows no variables, because the current ones may be secret
// although the wanted ones are not.
func compareAttributes(want, current resourcetype.Container) (diff resource.Diff) {
	asObject := func(attributes resourcetype.Container) map[string]any {
		data, _ := json.Marshal(attributes)         // it was decoded from JSON
		object, _ := resourcetype.ParseObject(data) // and is an object
		return object
	}

	wanted := asObject(want)
	observed := asObject(current)
	for _, name := range slices.Concat(slices.Collect(maps.Keys(wanted)), slices.Collect(maps.Keys(observed))) {
		switch {
		case reflect.DeepEqual(wanted[name], observed[name]):
		case name == "environment":
			diff.Add(name, resourcetype.Mask, resourcetype.Mask)
		default:
			diff.Add(name, wanted[name], observed[name])
		}
	}

	return diff
}

func (ct *container) compareFiles() (finding, error) {
	files := ct.Current.files(ct.name)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		found, err := ct.editor.Get(textfile.Part{Path: name})
		switch wanted := files[name]; {
		case err != nil:
			return finding{}, err
		case !found.Exists:
			return differs("%s is missing", name), nil
		case string(found.Data) != string(wanted.Data):
			return differs("%s was edited", name), nil
		case found.Attr != wanted.Attr:
			return differs("%s must belong to root and have the mode %o", name, wanted.Attr.Perm), nil
		}
	}

	overrides, err := findOverrides(ct.name)
	if len(overrides) > 0 {
		return differs("%s overrides its configuration", overrides[0]), nil
	}

	return finding{}, err
}

// compareState compares the running container with the current version.
func (ct *container) compareState(ctx context.Context) (finding, error) {
	live, err := ct.inspect(ctx)
	if err != nil {
		return finding{}, err
	}

	// Read the unit second, so that it explains why the container is missing.
	unit, err := ct.unitState(ctx)
	if err != nil {
		return finding{}, err
	}

	switch {
	case !live.isRunning() || unit["ActiveState"] != "active":
		return ct.describeStop(ctx, unit, live), nil
	case !ct.isOwn(live):
		return differs("someone has replaced it with another container of that name"), nil
	case live.Image != ct.Current.Image.ID:
		return differs("it runs the image %.12s instead of %.12s", live.Image, ct.Current.Image.ID), nil
	}

	if file, err := ct.findReplacedFile(live); err != nil {
		return finding{}, err
	} else if file != "" {
		return differs("it still sees an old version of %s", file), nil
	}

	if ct.HasRules {
		if hasRules, err := ct.hasRules(ctx, ct.Current, live); err != nil {
			return finding{}, err
		} else if !hasRules {
			found := differs("its NAT rules are missing, so it is cut off from the network")
			found.remedy = reloadNetwork
			found.Settle = rulesSettle
			return found, nil
		}
	}

	// A container that crashes again and again must not count as repaired whenever it has just started.
	if unit["NRestarts"] != "0" && time.Since(live.State.StartedAt).Abs() < health.MinUptime {
		found := differs("it has started, but is not ready")
		found.Context = resource.State{"running": false}
		found.remedy = wait
		found.Settle = startMargin
		return found, nil
	}

	return finding{}, nil
}

// describeStop returns the finding for a container that does not run, or whose unit is not active.
func (ct *container) describeStop(ctx context.Context, unit map[string]string, live *liveState) (found finding) {
	if strings.HasPrefix(unit["SubState"], "auto-restart") {
		found = differs("it has exited")
		found.Context = resource.State{"running": false}
	} else {
		found.Add("running", true, false)
		if unit["Job"] != "" || unit["ActiveState"] == "deactivating" {
			found.Settle = jobSettle
		} else if unit["ActiveState"] == "active" && live.State.Status != "paused" {
			found.Settle = startMargin // systemd and Podman were asked at different moments
		}
	}

	if ct.units.IsBootingOrStopping(ctx) {
		found.Settle = jobSettle
	}

	return found
}

// unitState returns properties of the container's unit.
func (ct *container) unitState(ctx context.Context) (map[string]string, error) {
	out, err := ct.run(ctx, "systemctl", "show",
		"--property=LoadState,ActiveState,SubState,Job,NRestarts,MainPID,ExecMainStatus,Result", "--", unitName(ct.name))
	properties := map[string]string{}
	for line := range strings.SplitSeq(out, "\n") {
		key, value, _ := strings.Cut(line, "=")
		properties[key] = value
	}

	return properties, err
}

// findReplacedFile returns a mounted file that was replaced on the host after the container started, or "". A bind
// mount keeps showing the old file, which the kernel then lists as deleted.
func (ct *container) findReplacedFile(live *liveState) (string, error) {
	mounted, _ := ct.Current.Attributes.Sources()
	if len(mounted) == 0 {
		return "", nil
	}

	mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", live.State.Pid))
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the container may just have exited
		return "", err
	}

	for _, file := range mounted {
		// The kernel's path is relative to the file system, so only its end is known.
		if strings.Contains(string(mounts), "/"+path.Base(file)+"//deleted ") {
			return file, nil
		}
	}

	return "", nil
}
