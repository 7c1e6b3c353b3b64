package system

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// disabledSuffix makes systemd ignore a drop-in file.
const disabledSuffix = ".disabled"

// dropInDirs returns where systemctl edit puts files for the units of a timer.
func dropInDirs(id string) (dirs []string) {
	for _, dir := range []string{unitDir, systemdDir + "/"} {
		dirs = append(dirs, dir+timerUnit(id)+".d/", dir+serviceUnit(id)+".d/")
	}

	return dirs
}

func timerTriggers(id string) []string {
	names := []string{"/etc/passwd"}
	for _, dir := range dropInDirs(id) {
		names = append(names, dir+sys.AnyEntry)
	}

	return names
}

// findOverrides returns the timer's systemd drop-in files that override a setting which its attributes manage, such as
// OnCalendar or ExecStart. Drop-ins with other settings are allowed, because an application may declare them.
func findOverrides(id string) (names []string, err error) {
	managedSetting := regexp.MustCompile(`(?m)^\s*(OnCalendar|On\w+Sec|Persistent|Unit|User|ExecStart)\s*=`)
	for _, dir := range dropInDirs(id) {
		files, err := os.ReadDir(dir)
		if sys.UnlessMissing(err) != nil {
			return nil, err
		}

		for _, f := range files {
			// systemd ignores such files.
			if !strings.HasSuffix(f.Name(), ".conf") || strings.HasPrefix(f.Name(), ".") {
				continue
			}

			text, err := os.ReadFile(dir + f.Name())
			if sys.UnlessMissing(err) != nil {
				return nil, err
			}

			if managedSetting.Match(text) {
				names = append(names, dir+f.Name())
			}
		}
	}

	return names, nil
}

// DisableOverrides renames drop-in files so that systemd ignores them. They are not deleted, because people wrote them.
func DisableOverrides(names []string) error {
	for _, name := range names {
		if err := moveAside(name + disabledSuffix); err != nil {
			return err
		}

		if err := os.Rename(name, name+disabledSuffix); err != nil {
			return err
		}
	}

	return nil
}

// moveAside adds the first unused number to the name of a file, if the file exists.
func moveAside(name string) error {
	for n := 1; ; n++ {
		numbered := fmt.Sprint(name, ".", n)
		if _, err := os.Lstat(numbered); errors.Is(err, fs.ErrNotExist) {
			return sys.UnlessMissing(os.Rename(name, numbered))
		} else if err != nil {
			return err
		}
	}
}

// Record extends textfile's Record with the names of the drop-in files that Apply will disable.
func (c timerType) Record(
	ctx context.Context, id string, want json.RawMessage, copies resource.Copies,
) (resource.Original, error) {
	o, err := c.Type.Record(ctx, id, want, copies)
	if err != nil {
		return o, err
	}

	names, err := findOverrides(id)
	if err != nil || len(names) == 0 {
		return o, err
	}

	o.State, err = json.Marshal(names)
	return o, err
}

// Restore extends textfile's Restore, which plans to return a timer to its original state when no application declares
// it any more. Apply disabled the systemd drop-in files that overrode the timer by renaming them, so the plan also
// renames them back, unless the release is a purge.
func (c timerType) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	plan, err := c.Type.Restore(ctx, id, r)
	if err != nil || r.Purge {
		return plan, err
	}

	var recorded []string
	if err := r.Decode(&recorded); err != nil {
		return plan, err
	}

	disabled, err := findDisabled(recorded)
	if err != nil || len(disabled) == 0 {
		return plan, err
	}

	finish := plan.Do // it reloads systemd
	if finish == nil {
		finish = c.machine.reloadSystemd
	}

	if plan.Effect == resource.Stays {
		plan.Effect = resource.Restored
		plan.Detail = "its drop-in files"
	}

	plan.Do = func(ctx context.Context) error {
		for _, name := range disabled {
			if err := os.Rename(name+disabledSuffix, name); err != nil {
				return err
			}
		}

		return finish(ctx)
	}

	return plan, nil
}

// findDisabled filters names down to the drop-in files that now exist only with disabledSuffix.
func findDisabled(names []string) (disabled []string, err error) {
	for _, name := range names {
		if _, err = os.Lstat(name); errors.Is(err, fs.ErrNotExist) {
			if _, err = os.Lstat(name + disabledSuffix); err == nil {
				disabled = append(disabled, name)
			}
		}

		if sys.UnlessMissing(err) != nil {
			return nil, err
		}
	}

	return disabled, nil
}
