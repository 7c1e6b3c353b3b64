package system

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxLinks is how many symbolic links Linux follows in one path.
const maxLinks = 40

type mounts struct{ machine }

// mountTriggers returns the mount point as a path to watch. Watching a path also reports when something is mounted
// there.
func mountTriggers(point string) []string { return []string{point} }

// Record extends textfile's Record with the mount point, so that the agent later removes it if Apply has created it.
func (c mountType) Record(
	ctx context.Context, id string, want json.RawMessage, copies resource.Copies,
) (resource.Original, error) {
	o, err := c.Type.Record(ctx, id, want, copies)
	o.Dir = id
	return o, err
}

func (k mounts) Parts(_ context.Context, id string, _ *resourcetype.Mount) ([]textfile.Part, error) {
	return []textfile.Part{k.fstabPart(id)}, nil
}

// Current returns what is mounted as a line of fstab, or "".
func (k mounts) Current(_ context.Context, id string) (string, error) {
	live, err := mountedAt(id)
	if err != nil || live == nil {
		return "", err
	}

	a := live.attributes()
	a.Device, err = stableDeviceName(a.Device)
	return fstabLine(a), err
}

// errNeedsUnmount is returned if a remount did not change some options. fstab is written anyway, so that the next mount
// applies them.
var errNeedsUnmount = errors.New("a remount does not change that: unmount it or reboot, and apply it again")

// Revert implements textfile.Live. It mounts what state describes, or unmounts if state is empty, and then restores
// fstab. If a remount cannot reset an option, it still restores fstab and returns errNeedsUnmount.
func (k mounts) Revert(ctx context.Context, id, state string, restoreFiles func() error) error {
	now, err := k.Current(ctx, id)
	switch {
	case err != nil || now == state:
	case state == "":
		err = k.unmount(ctx, id)
	default:
		err = k.reactivate(ctx, id, state)
	}

	if err != nil && !errors.Is(err, errNeedsUnmount) {
		return err
	}

	if err := errors.Join(restoreFiles(), k.reloadSystemd(ctx)); err != nil {
		return err
	}

	return err // nil or errNeedsUnmount
}

// reactivate mounts what the recorded state describes, and verifies the result.
func (k mounts) reactivate(ctx context.Context, id, state string) error {
	if err := k.activate(ctx, new(parseFstabLine(state))); err != nil {
		return err
	}

	return k.verifyReverted(ctx, id, state)
}

// verifyReverted returns errNeedsUnmount if an option of the entry that is about to be restored is still in effect.
func (k mounts) verifyReverted(ctx context.Context, id, state string) error {
	entries, fileErr := k.Lines(k.fstabPart(id))
	now, err := k.Current(ctx, id)
	if err = cmp.Or(fileErr, err); err != nil {
		return err
	}

	if kept := leftoverOptions(entries, state, now); len(kept) > 0 {
		return fmt.Errorf("%s is still mounted with %s; %w", id, strings.Join(kept, ","), errNeedsUnmount)
	}

	return nil
}

func (k mounts) Read(_ context.Context, id string) (resource.State, error) {
	lines, fileErr := k.Lines(k.fstabPart(id))
	live, err := mountedAt(id)
	state := resource.State{"present": live != nil || len(lines) > 0, "mounted": live != nil, "persist": len(lines) > 0}
	if live != nil {
		state["device"] = live.Device
		state["fstype"] = live.FSType
		state["options"] = live.Options
	}

	return state, cmp.Or(fileErr, err)
}

// Plan implements textfile.Kind. It compares both the entry in /etc/fstab and what is mounted now with the desired
// state, and returns the difference and a function that removes it. Unless "mounted" is declared, the file system must
// be mounted, except that one which is mounted on demand may be in either state.
func (k mounts) Plan(ctx context.Context, id string, want *resourcetype.Mount) (resource.Diff, func() error, error) {
	want.FSType = cmp.Or(want.FSType, "auto")
	want.Options = cmp.Or(want.Options, "defaults")
	lines, fileErr := k.Lines(k.fstabPart(id))
	live, err := mountedAt(id)
	diff := textfile.Presence(want.Ensure, live != nil || len(lines) > 0)
	if err = cmp.Or(fileErr, err); err != nil || want.Ensure == resource.Absent {
		// Reverting to the empty state unmounts, and setting no lines deletes the entry in fstab.
		return diff, func() error { return k.Revert(ctx, id, "", func() error { return k.Set(ctx, k.fstabPart(id)) }) }, err
	}

	fstabDiff := compareFstab(want, lines)
	rewrite := !fstabDiff.Empty()
	wantMounted, err := shouldBeMounted(id, want, live != nil, rewrite)

	// So far diff is non-empty only if there is neither a mount nor an entry in fstab. That is reported as "missing"
	// without further details, unless exactly this state is declared.
	if diff.Empty() || (!wantMounted && !rewrite) {
		diff = fstabDiff
		compare(&diff, "mounted", wantMounted, live != nil)
	}

	if wantMounted && live != nil {
		err = k.compareLive(ctx, &diff, want, live)
	} else if wantMounted && !rewrite {
		diff.Settle = restOfBoot() // the boot may be about to mount it
	}

	return diff, func() error { return k.apply(ctx, id, want, wantMounted, rewrite) }, err
}

// shouldBeMounted returns the declared value of "mounted", or else its default. rewrite says that the entry in fstab is
// about to change.
func shouldBeMounted(id string, a *resourcetype.Mount, isMounted, rewrite bool) (_ bool, err error) {
	onDemand := a.HasOption("noauto")
	if !isMounted && !rewrite && !onDemand && a.HasOption("x-systemd.automount") {
		onDemand, err = awaitsAccess(id)
	}

	if a.Mounted != nil {
		return *a.Mounted, err
	}

	return isMounted || !onDemand, err
}

// apply mounts or unmounts the file system, and then updates fstab if rewrite is set. This order keeps entries that do
// not work out of fstab.
func (k mounts) apply(ctx context.Context, id string, a *resourcetype.Mount, mounted, rewrite bool) error {
	var entries []string
	if trueByDefault(a.Persist) {
		entries = []string{fstabLine(a)}
	}

	var err error
	if mounted {
		err = k.activate(ctx, a)
	} else {
		err = k.unmount(ctx, id)
	}

	if (err != nil && !errors.Is(err, errNeedsUnmount)) || !rewrite {
		return err
	}

	if err := errors.Join(k.Set(ctx, k.fstabPart(id), entries...), k.reloadSystemd(ctx)); err != nil {
		return err
	}

	return err // nil or errNeedsUnmount
}

// restOfBoot returns how long the boot may still be mounting file systems, loading modules and starting services.
func restOfBoot() time.Duration {
	var info syscall.Sysinfo_t
	if syscall.Sysinfo(&info) != nil {
		return 0
	}

	return max(0, 2*time.Minute-time.Duration(info.Uptime)*time.Second)
}

// compareFstab compares the mount point's lines in fstab with the declared entry.
func compareFstab(a *resourcetype.Mount, lines []string) (d resource.Diff) {
	compare(&d, "persist", trueByDefault(a.Persist), len(lines) > 0)
	if !d.Empty() {
		return d
	}

	for _, line := range lines {
		entry := parseFstabLine(textfile.Clip(line))
		compare(&d, "device", a.Device, entry.Device)
		if a.FSType != "auto" {
			compare(&d, "fstype", a.FSType, entry.FSType)
		}

		if entry.Options != a.Options {
			d.Add("options", a.Options, hidePasswords(entry.Options))
		}

		compare(&d, "dump", a.Dump, entry.Dump)
		compare(&d, "pass", a.Pass, entry.Pass)
	}

	return d
}

func (k mounts) compareLive(ctx context.Context, d *resource.Diff, a *resourcetype.Mount, live *liveMount) error {
	same, err := k.sameDevice(ctx, a, live)
	if !same {
		d.Add("device", a.Device, live.attributes().Device)
	}

	if !sameType(a, live) {
		d.Add("fstype", a.FSType, live.FSType)
	}

	compare(d, "options", a.Options, optionsInEffect(a, live))
	return err
}

// activate ensures that the file system described by a is the one mounted at a.Path. It mounts it if nothing is there,
// remounts the same file system with new options, or replaces a different one. Mounting verifies the result, because
// with nofail mount(8) succeeds even if the device is missing.
func (k mounts) activate(ctx context.Context, a *resourcetype.Mount) error {
	live, err := mountedAt(a.Path)
	if err != nil {
		return err
	}

	// Refuse a device path that an unprivileged user could redirect.
	if path.IsAbs(a.Device) {
		if err := k.checkPath(a.Device); err != nil {
			return err
		}
	}

	if live == nil {
		return k.mount(ctx, *a, a.Path)
	}

	same, err := k.sameDevice(ctx, a, live)
	if err != nil {
		return err
	}

	if same && sameType(a, live) {
		return k.remount(ctx, a, live)
	}

	// The new file system is tried elsewhere first, so that a mistake does not cost the old one.
	if err := k.mountElsewhere(ctx, *a, func(string) error { return nil }); err != nil {
		return err
	}

	if err := k.unmountTop(ctx, a.Path); err != nil {
		return err
	}

	return k.activate(ctx, a) // the wanted one may have been below
}

// mountElsewhere mounts a file system at a temporary path that only root can change, calls use with that path, and
// unmounts it again.
func (k mounts) mountElsewhere(ctx context.Context, a resourcetype.Mount, use func(point string) error) (err error) {
	point := "/run/muster-mount-" + fileName(a.Path)
	defer func() {
		cleanupErr := errors.Join(k.unmount(ctx, point), sys.UnlessMissing(k.Machine.Remove(point)))
		err = cmp.Or(err, cleanupErr)
	}()

	// An interrupted call may have left something mounted there.
	if err := k.unmount(ctx, point); err != nil {
		return err
	}

	if err := k.mount(ctx, a, point); err != nil {
		return err
	}

	return use(point)
}

// checkPath returns sys.ErrUnsafePath if an unprivileged user could redirect mount(8) by changing the path. It checks
// the directory that contains name, and the directory of each link on the way to its target.
func (k mounts) checkPath(name string) error {
	for range maxLinks {
		dir, _ := path.Split(strings.TrimRight(name, "/")) // path.Dir would drop a link before ".."
		if err := k.Machine.CheckProtected(dir); err != nil {
			return err
		}

		target, err := os.Readlink(strings.TrimRight(name, "/"))
		if errors.Is(err, syscall.EINVAL) {
			return nil
		} else if err != nil {
			return sys.UnlessMissing(err)
		}

		name = target
		if !path.IsAbs(target) {
			name = dir + target
		}
	}

	return fmt.Errorf("%s: %w", name, syscall.ELOOP)
}

// mount mounts a at point, creating the mount point if necessary, and verifies the result. If a user could redirect
// that path, it mounts elsewhere and binds the result into place. After a failure it removes the directories that it
// created, because the agent keeps no record of a resource that had no effect.
func (k mounts) mount(ctx context.Context, a resourcetype.Mount, point string) (err error) {
	a.Path = point
	missing, err := listMissing(point)
	if err != nil {
		return err
	}

	defer func() {
		if err != nil {
			for _, name := range missing {
				_ = k.Machine.Remove(name) // it stays if it is in use
			}
		}
	}()

	if err := k.createMountPoint(&a); err != nil {
		return err
	}

	switch err = k.checkPath(point); {
	case errors.Is(err, sys.ErrUnsafePath):
		err = k.mountElsewhere(ctx, a, func(source string) error { return k.Machine.Bind(source, point) })
	case err != nil:
		return err
	default:
		// A mount helper, such as one for FUSE, may leave a daemon running.
		_, err = k.Run(ctx, sys.Command{
			Argv:          []string{"mount", "-t", a.FSType, "-o", a.Options, "--", a.Device, point},
			StartsDaemons: true,
		})
	}

	if err != nil {
		return err
	}

	if err := k.verifyMounted(ctx, &a); err != nil {
		return errors.Join(err, k.unmount(ctx, point))
	}

	return nil
}

// listMissing returns a path and the directories above it as far as they do not exist, the deepest first.
func listMissing(name string) (missing []string, err error) {
	for ; ; name = path.Dir(name) {
		if _, err := os.Lstat(name); !errors.Is(err, os.ErrNotExist) {
			return missing, err
		}

		missing = append(missing, name)
	}
}

// createMountPoint creates a missing mount point. That is a directory, or an empty file for a bind mount of a file.
func (k mounts) createMountPoint(a *resourcetype.Mount) error {
	if found, err := exists(a.Path); err != nil || found {
		return err
	}

	if a.HasOption("bind") {
		source, err := os.Stat(a.Device)
		if err != nil {
			return fmt.Errorf("%w; if the application makes it, set the mount's place to before-services", err)
		}

		if !source.IsDir() {
			if err := k.Machine.MkdirAll(path.Dir(a.Path)); err != nil {
				return err
			}

			return k.Machine.WriteFile(a.Path, nil, sys.Attr{Perm: 0o644})
		}
	}

	return k.Machine.MkdirAll(a.Path)
}

// remount changes the options of a mounted file system, starting from the defaults so that removed options are reset.
// It passes the device as well as the mount point, because mount(8) would otherwise add the options of the old fstab
// entry. It returns errNeedsUnmount if the kernel keeps an old value.
func (k mounts) remount(ctx context.Context, a *resourcetype.Mount, live *liveMount) error {
	options := "remount,rw,suid,dev,exec,"
	if a.HasOption("bind") { // it inherits the restrictions of its source
		var source unix.Statfs_t
		if err := unix.Statfs(a.Device, &source); err != nil {
			return fmt.Errorf("examine %s: %w", a.Device, err)
		}

		for flag, option := range map[int64]string{
			unix.ST_RDONLY: "ro,",
			unix.ST_NOSUID: "nosuid,",
			unix.ST_NODEV:  "nodev,",
			unix.ST_NOEXEC: "noexec,",
		} {
			if int64(source.Flags)&flag != 0 { //nolint:unconvert // the type of Flags depends on the architecture
				options += option
			}
		}
	}

	argv := []string{"mount", "-o", options + resetOptions(a, live) + a.Options}
	err := k.checkPath(a.Path)

	// A user could redirect the path, so pass mount(8) an open descriptor, and keep it from calling a helper.
	switch {
	case errors.Is(err, sys.ErrUnsafePath): // a helper would resolve the name of the descriptor
		err = k.Machine.WithMountPoint(a.Path, func(pinned string) error {
			return k.run(ctx, append(argv, "--no-canonicalize", "--internal-only", "--", live.Device, pinned)...)
		})
	case err != nil:
		return err
	default:
		err = k.run(ctx, append(argv, "--", live.Device, a.Path)...)
	}

	if err != nil {
		return err
	}

	if live, err := mountedAt(a.Path); err != nil {
		return err
	} else if live != nil && len(contradictedOptions(a, live)) > 0 {
		return fmt.Errorf("%s is still mounted with %s; %w", a.Path, optionsInEffect(a, live), errNeedsUnmount)
	}

	return k.verifyMounted(ctx, a)
}

func (k mounts) verifyMounted(ctx context.Context, a *resourcetype.Mount) error {
	live, err := mountedAt(a.Path)
	if err != nil {
		return err
	}

	if live == nil {
		return errors.New("mount succeeded, but nothing is mounted: check that the device exists")
	}

	var d resource.Diff
	if err := k.compareLive(ctx, &d, a, live); err != nil || d.Empty() {
		return err
	}

	return fmt.Errorf("the kernel mounts it as %q: declare that if you mean it", fstabLine(live.attributes()))
}

// unmount unmounts everything that is stacked on a path.
func (k mounts) unmount(ctx context.Context, point string) error {
	for {
		if live, err := mountedAt(point); err != nil || live == nil {
			return err
		}

		if err := k.unmountTop(ctx, point); err != nil {
			return err
		}
	}
}

func (k mounts) unmountTop(ctx context.Context, point string) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("%s stays mounted (fuser -vm shows what uses it): %w", point, err)
		}
	}()

	err = k.checkPath(point)
	if errors.Is(err, sys.ErrUnsafePath) {
		return k.Machine.Unmount(point)
	}

	if err != nil {
		return err
	}

	return k.run(ctx, "umount", "--", point)
}
