package system

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

type sysctl struct{ machine }

func sysctlPath(key string) string {
	return "/proc/sys" + path.Clean("/"+strings.NewReplacer(".", "/", "/", ".").Replace(key))
}

func sysctlTriggers(key string) []string {
	names := []string{sysctlPath(key)}
	for _, dir := range sysctlDirs() {
		names = append(names, dir+sys.AnyEntry)
	}

	return names
}

// The files that the agent edits.
const (
	ownSysctlFile  = "/etc/sysctl.d/zz-muster.conf"
	lastSysctlFile = "/etc/sysctl.conf"
)

// sysctlParts returns the key's lines in the agent's file, which sorts after the numbered ones, and in the file that
// sysctl(8) reads last.
func sysctlParts(key string) (own, last textfile.Part) {
	assigns := textfile.Where(func(line string) bool {
		name, _ := parseAssignment(line)
		return name == key
	})

	return textfile.Part{Path: ownSysctlFile, Select: assigns, Disposable: true},
		textfile.Part{Path: lastSysctlFile, Select: assigns, Complete: true}
}

func singleSpaced(text string) string { return strings.Join(strings.Fields(text), " ") }

// sameValue reports whether two values mean the same to the kernel. A wanted number may have any base. If wanted has
// fewer numbers than observed, only those are compared, because the kernel keeps the rest.
func sameValue(wanted, observed string) bool {
	w := strings.Fields(wanted)
	o := strings.Fields(observed)
	return slices.Equal(w, o) ||
		(len(w) > 0 && len(w) <= len(o) && slices.EqualFunc(w, o[:len(w)], func(a, b string) bool {
			number, err := strconv.ParseInt(a, 0, 64)
			return err == nil && strconv.FormatInt(number, 10) == b
		}))
}

func (k sysctl) Parts(_ context.Context, id string, _ *resourcetype.Sysctl) ([]textfile.Part, error) {
	own, last := sysctlParts(id)
	return []textfile.Part{own, last}, nil
}

// Current returns the value with its line end, or "" if the kernel lacks the key or does not show it.
func (k sysctl) Current(_ context.Context, id string) (string, error) {
	value, err := os.ReadFile(sysctlPath(id))
	if err != nil && isWriteOnly(id) {
		return "", nil
	}

	return string(value), sys.UnlessMissing(err)
}

func (k sysctl) Revert(ctx context.Context, id, state string, restoreFiles func() error) error {
	now, err := k.Current(ctx, id)
	if err = errors.Join(err, restoreFiles()); err != nil || now == "" || state == "" || now == state {
		return err
	}

	err = os.WriteFile(sysctlPath(id), []byte(state), 0)

	// Only a boot resets kernel.modules_disabled and the like.
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.EPERM) {
		return nil
	}

	return err
}

func (k sysctl) Read(ctx context.Context, id string) (resource.State, error) {
	own, _ := sysctlParts(id)
	lines, err := k.Lines(own)
	if err != nil {
		return nil, err
	}

	state := resource.State{"present": len(lines) > 0}
	if info, err := os.Stat(sysctlPath(id)); err != nil || info.Mode()&0o004 == 0 { // what only root may read can be a key
		return state, sys.UnlessMissing(err)
	}

	value, err := k.Current(ctx, id)
	state["value"] = singleSpaced(value)
	return state, err
}

// Plan implements textfile.Kind. It first looks for problems that the agent cannot fix, which are another file that
// overrides the key at boot, and a write-only key. For those, the returned function fails with an explanation.
func (k sysctl) Plan(ctx context.Context, id string, a *resourcetype.Sysctl) (resource.Diff, func() error, error) {
	if a.Optional && a.Ensure != resource.Absent {
		if _, err := os.Lstat(sysctlPath(id)); err != nil {
			return resource.Diff{}, func() error { return nil }, sys.UnlessMissing(err)
		}
	}

	var reason string
	switch file, err := findOverride(id, a); {
	case err != nil:
		return resource.Diff{}, nil, err
	case file != "" && a.Ensure == resource.Absent:
		reason = file + " sets it at boot: remove its line there, for example with a lines resource, or declare a value"
	case file != "":
		reason = file + " sets another value at boot: remove its line there, for example with a lines resource"
	case a.Ensure != resource.Absent && trueByDefault(a.Apply) && isWriteOnly(id):
		reason = id +
			" is write-only, so it is an action and has no value to compare: write it in a handler, or set apply to false"
	default:
		return k.plan(ctx, id, a)
	}

	return textfile.Ineffective(reason), func() error { return errors.New(reason) }, nil
}

// plan is Plan for a key that no other file overrides. It compares the declared value with the agent's own file, with
// /etc/sysctl.conf, and with the running kernel. The returned function sets the kernel's value first, so that a
// rejected value is never stored.
func (k sysctl) plan(
	ctx context.Context, id string, want *resourcetype.Sysctl,
) (diff resource.Diff, apply func() error, err error) {
	// own selects the key's lines in the agent's file, and last its lines in /etc/sysctl.conf, which is read last.
	own, last := sysctlParts(id)
	ownLines, ownErr := k.Lines(own)
	lastLines, lastErr := k.Lines(last)
	live, err := k.Current(ctx, id)
	if err = cmp.Or(ownErr, lastErr, err); err != nil || want.Ensure == resource.Absent {
		// Setting no lines removes the key from both files. The running kernel keeps its value.
		return textfile.Presence(want.Ensure, len(ownLines)+len(lastLines) > 0), func() error {
			return errors.Join(k.Set(ctx, own), k.Set(ctx, last))
		}, err
	}

	value := strings.TrimSpace(*want.Value)
	diff, overridden := compareStored(want, ownLines, lastLines)

	// live is empty if the kernel lacks the key.
	kernelDiffers := trueByDefault(want.Apply) && (live == "" || !sameValue(value, live))
	if kernelDiffers && live == "" {
		diff = textfile.Ineffective("the kernel has no such parameter")
		diff.Settle = restOfBoot() // its module may not be loaded yet
	} else if kernelDiffers {
		diff.Add("value", *want.Value, singleSpaced(live))
	}

	return diff, func() error {
		if kernelDiffers {
			if err := k.setLive(ctx, id, value, live); err != nil {
				return err
			}
		}

		return k.store(ctx, id, want, overridden)
	}, nil
}

// compareStored compares the key's lines in the agent's file and in /etc/sysctl.conf with the declared value.
// overridden says that /etc/sysctl.conf, which is read last, has a different one.
func compareStored(a *resourcetype.Sysctl, ownLines, lastLines []string) (d resource.Diff, overridden bool) {
	persist := trueByDefault(a.Persist)
	compare(&d, "persist", persist, len(ownLines) > 0)
	if !persist {
		return d, false
	}

	for i, line := range slices.Concat(ownLines, lastLines) {
		if _, stored, _ := strings.Cut(line, "="); !sameValue(strings.TrimSpace(*a.Value), stored) {
			d.Add("value", *a.Value, textfile.Clip(singleSpaced(stored)))
			overridden = i >= len(ownLines)
		}
	}

	return d, overridden
}

// store writes the key to the agent's file, or removes it there if it should not persist. With overridden it also
// corrects the key in /etc/sysctl.conf.
func (k sysctl) store(ctx context.Context, id string, a *resourcetype.Sysctl, overridden bool) error {
	own, last := sysctlParts(id)
	if !trueByDefault(a.Persist) {
		return k.Set(ctx, own)
	}

	line := id + " = " + strings.TrimSpace(*a.Value)
	if err := k.Set(ctx, own, line); err != nil || !overridden {
		return err
	}

	return k.Set(ctx, last, line)
}

// setLive sets a kernel parameter whose current value is old. If the kernel rejects or alters the new value, setLive
// restores the old one, because the kernel may have accepted a part of it.
func (k sysctl) setLive(ctx context.Context, id, value, old string) error {
	if old == "" {
		return fmt.Errorf("the kernel has no parameter %s: check its name or load its module, "+
			"or set optional to true to skip it on such hosts", id)
	}

	refused := os.WriteFile(sysctlPath(id), []byte(value+"\n"), 0)
	now, err := k.Current(ctx, id)
	switch {
	case refused != nil:
		err = fmt.Errorf("the kernel refuses the value: %w", refused)
	case err == nil && !sameValue(value, now):
		err = fmt.Errorf("the kernel turns the value into %q: declare that if you mean it", singleSpaced(now))
	}

	if err != nil && now != old {
		return errors.Join(err, os.WriteFile(sysctlPath(id), []byte(old), 0))
	}

	return err
}
