package system

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const (
	unitDir = "/etc/systemd/system/"
	// timerSettle is how long a timer may wait for its start at boot.
	timerSettle = 5 * time.Minute
)

// The indexes of timerParts.
const (
	serviceFile = iota
	timerFile
	environmentFile
	bootLink
)

type timers struct {
	machine
	units resource.Watcher
}

func timerUnit(id string) string { return "muster-" + fileName(id) + ".timer" }

// serviceUnit returns the name of a timer's service. Its prefix is longer than the timer's, so that a timer named
// "agent" cannot replace muster-agent.service.
func serviceUnit(id string) string { return "muster-timer-" + fileName(id) + ".service" }

func timerParts(id string) []textfile.Part {
	return []textfile.Part{
		serviceFile:     {Path: unitDir + serviceUnit(id)},
		timerFile:       {Path: unitDir + timerUnit(id)},
		environmentFile: {Path: unitDir + serviceUnit(id) + ".env"}, // systemd shows Environment= to every user
		bootLink:        {Path: unitDir + "timers.target.wants/" + timerUnit(id)},
	}
}

// quoteWord protects a word from splitting and from specifiers. systemd knows all escapes of Go.
func quoteWord(word string) string { return strconv.Quote(strings.ReplaceAll(word, "%", "%%")) }

// unquoteWords reverses quoteWord for each word of a string.
func unquoteWords(text string) (words []string) {
	for text = strings.TrimSpace(text); text != ""; text = strings.TrimSpace(text) {
		word, rest, _ := strings.Cut(text, " ")
		if quoted, err := strconv.QuotedPrefix(text); err == nil {
			word, _ = strconv.Unquote(quoted) // it is valid
			rest = text[len(quoted):]
		}

		words = append(words, strings.ReplaceAll(word, "%%", "%"))
		text = rest
	}

	return words
}

// timerFiles returns the desired content of each of timerParts, and the units' Description= setting. That setting
// contains a digest of the units, so that systemctl show reveals which version systemd has loaded.
func timerFiles(id string, a *resourcetype.Timer) (files []textfile.File, description string) {
	var command []string
	for _, word := range a.Command {
		// systemd would expand a single $ as a variable.
		command = append(command, quoteWord(strings.ReplaceAll(word, "$", "$$")))
	}

	environment := header
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`)
	for _, name := range slices.Sorted(maps.Keys(a.Environment)) {
		environment += name + `="` + escape.Replace(a.Environment[name]) + "\"\n"
	}

	service := fmt.Sprintf("[Service]\nType=oneshot\nUser=%s\nEnvironmentFile=%s\nExecStart=%s\n",
		cmp.Or(a.User, "root"), timerParts(id)[environmentFile].Path, strings.Join(command, " "))
	timer := fmt.Sprintf(
		"[Timer]\nUnit=%s\nOnCalendar=%s\nPersistent=%t\nAccuracySec=1s\n\n[Install]\nWantedBy=timers.target\n",
		serviceUnit(id), a.Calendar, a.Persistent)
	description = fmt.Sprintf("%s (version %.4x)", fileName(id), sha256.Sum256([]byte(service+timer)))
	unit := header + "[Unit]\nDescription=" + description + "\n\n"
	files = []textfile.File{
		serviceFile:     rootFile(unit+service, 0o644),
		timerFile:       rootFile(unit+timer, 0o644),
		environmentFile: rootFile(environment, 0o600),
		bootLink:        {},
	}

	// This is the link that systemctl enable would make. Without it, the zero File stands for no link.
	if trueByDefault(a.Enabled) {
		files[bootLink] = textfile.Link(unitDir + timerUnit(id))
	}

	return files, description
}

// assignments returns the last value of each key in lines of the form key=value.
func assignments(text string) map[string]string {
	values := map[string]string{}
	for line := range strings.SplitSeq(text, "\n") {
		key, value, _ := strings.Cut(line, "=")
		values[key] = textfile.Clip(value)
	}

	return values
}

// compareUnits returns the attributes that differ from a. text is the service and timer units concatenated, and
// variables is the environment file.
func compareUnits(a *resourcetype.Timer, text, variables string) (d resource.Diff) {
	values := assignments(text)
	environment := map[string]string{}
	compare(&d, "calendar", a.Calendar, values["OnCalendar"])
	compare(&d, "user", cmp.Or(a.User, "root"), cmp.Or(values["User"], "root"))
	compare(&d, "persistent", a.Persistent, slices.Contains([]string{"true", "yes", "on", "1"}, values["Persistent"]))

	// Undo the quoting that timerFiles applies.
	if command := unquoteWords(strings.ReplaceAll(values["ExecStart"], "$$", "$")); !slices.Equal(command, a.Command) {
		d.Add("command", a.Command, command)
	}

	for name, value := range assignments(variables) {
		if unquoted, err := strconv.Unquote(value); err == nil {
			value = unquoted
		}

		if name != "" && name[0] != '#' {
			environment[name] = value
		}
	}

	if !maps.Equal(environment, a.Environment) {
		d.Add("environment", a.Environment, environment)
	}

	return d
}

func (k timers) Parts(_ context.Context, id string, _ *resourcetype.Timer) ([]textfile.Part, error) {
	return timerParts(id), nil
}

// status returns the timer's Description= if it is active, and otherwise "". changing reports whether systemd has a job
// queued for it.
func (k timers) status(ctx context.Context, id string) (started string, changing bool, err error) {
	if booted, err := exists(systemdDir); !booted {
		return "", false, err
	}

	out, err := k.Run(ctx, sys.Command{Argv: []string{
		"systemctl", "show", "--property=ActiveState,Description,Job", "--", timerUnit(id),
	}})
	values := assignments(out)
	if values["ActiveState"] == "" {
		if err != nil {
			return "", false, err
		}

		return "", false, errors.New("systemctl show printed no state")
	}

	if values["ActiveState"] == "active" {
		started = values["Description"]
	}

	return started, values["Job"] != "" && values["Job"] != "0", err
}

// Current implements textfile.Live. It returns the timer's Description= if it is active, and otherwise "".
func (k timers) Current(ctx context.Context, id string) (string, error) {
	started, _, err := k.status(ctx, id)
	return started, err
}

// Revert implements textfile.Live, and is also how a change is applied. It stops the timer, calls writeFiles, reloads
// systemd, and starts the timer unless state is empty. Stopping first ensures that an interruption shows up as a
// difference.
func (k timers) Revert(ctx context.Context, id, state string, writeFiles func() error) error {
	now, err := k.Current(ctx, id)
	if err != nil {
		return err
	}

	if now != "" {
		if err := k.run(ctx, "systemctl", "stop", "--", timerUnit(id)); err != nil {
			return err
		}
	}

	if err := writeFiles(); err != nil {
		return err
	}

	if err := k.reloadSystemd(ctx); err != nil || (now == "" && state == "") {
		return err
	}

	if state == "" { // a failed run would leave the machine degraded; a pattern, unlike a name, need not match
		return k.run(ctx, "systemctl", "reset-failed", "--", serviceUnit(id)+"*")
	}

	return k.run(ctx, "systemctl", "start", "--", timerUnit(id))
}

func (k timers) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	byUnit := map[string]string{}
	for _, id := range ids {
		byUnit[timerUnit(id)] = id
	}

	return k.units.Watch(ctx, slices.Collect(maps.Keys(byUnit)), func(unit string) { changed(byUnit[unit]) })
}

func (k timers) Read(ctx context.Context, id string) (resource.State, error) {
	f, fileErr := k.Get(timerParts(id)[timerFile])
	link, linkErr := k.Get(timerParts(id)[bootLink])
	started, err := k.Current(ctx, id)
	return resource.State{
		"present":  f.Exists,
		"enabled":  link.Exists,
		"running":  started != "",
		"calendar": assignments(string(f.Data))["OnCalendar"],
	}, cmp.Or(fileErr, linkErr, err)
}

func (k timers) Verify(ctx context.Context, a *resourcetype.Timer) error {
	if a.Ensure == resource.Absent {
		return nil
	}

	booted, err := exists(systemdDir)
	if err != nil {
		return err
	}

	if !booted {
		return errors.New("timers need systemd, which does not run on this machine: use a cron resource")
	}

	err = k.run(ctx, "systemd-analyze", "calendar", "--", a.Calendar)
	if _, refused := errors.AsType[*resource.ExitError](err); refused {
		return fmt.Errorf(`%w; write the calendar as in systemd.time(7), such as "daily" or "Mon..Fri 02:30"`, err)
	}

	return err
}

// Plan implements textfile.Kind. It returns how a systemd timer differs from its desired state, and a function that
// removes the difference. It compares the timer's files, and whether systemd is running the current version of the
// timer. Drop-in files that override its settings, and a missing user, are differences too.
func (k timers) Plan(
	ctx context.Context, id string, want *resourcetype.Timer,
) (diff resource.Diff, apply func() error, err error) {
	parts := timerParts(id)
	files := make([]textfile.File, len(parts))
	for i, p := range parts {
		if files[i], err = k.Get(p); err != nil {
			return diff, nil, err
		}
	}

	// runningVersion is the Description= of the active timer, which contains a digest of its units. It is empty if the
	// timer is stopped.
	runningVersion, changing, err := k.status(ctx, id)
	if err != nil {
		return diff, nil, err
	}

	var overrides []string
	if want.Ensure == resource.Absent {
		hasFiles := slices.ContainsFunc(files, func(f textfile.File) bool { return f.Exists })
		diff = textfile.Presence(want.Ensure, runningVersion != "" || hasFiles)
	} else {
		diff = compareTimer(id, want, files, runningVersion)
		overrides, err = findOverrides(id)
		if diff.Empty() && len(overrides) > 0 {
			diff = textfile.Ineffective(overrides[0] + " overrides the description")
		} else if diff.Empty() && err == nil {
			diff, err = k.compareUser(ctx, want.User)
		}
	}

	// systemd is about to start or stop the timer, so the difference is not drift yet.
	if changing {
		diff.Settle = timerSettle
	}

	return diff, func() error { return k.apply(ctx, id, want, overrides) }, err
}

// apply stops the timer, writes or deletes its files, disables the drop-in files overrides, and starts the timer again
// if it is enabled.
func (k timers) apply(ctx context.Context, id string, a *resourcetype.Timer, overrides []string) error {
	wanted, description := timerFiles(id, a)
	if a.Ensure == resource.Absent {
		clear(wanted)
	} else if a.User != "" {
		if err := k.checkUser(ctx, a.User); err != nil {
			return err
		}
	}

	// Revert leaves the timer stopped for an empty state.
	if !wanted[bootLink].Exists {
		description = ""
	}

	return k.Revert(ctx, id, description, func() error {
		for i, p := range timerParts(id) {
			if err := k.Put(ctx, p, wanted[i]); err != nil {
				return err
			}
		}

		return DisableOverrides(overrides)
	})
}

// compareTimer compares the timer's files and running state with a. found holds the content of timerParts, and started
// is the Description= of the running timer, or "" if it is stopped.
func compareTimer(id string, a *resourcetype.Timer, found []textfile.File, started string) (d resource.Diff) {
	if len(found[serviceFile].Data) == 0 || len(found[timerFile].Data) == 0 { // missing or masked
		return textfile.Presence(resource.Present, false)
	}

	wanted, description := timerFiles(id, a)
	for i, p := range timerParts(id)[:bootLink] {
		if whole := compareFile(p, found[i], wanted[i]); !whole.Empty() {
			units := string(found[serviceFile].Data) + "\n" + string(found[timerFile].Data)
			d = compareUnits(a, units, string(found[environmentFile].Data))
			if d.Empty() {
				return whole
			}
		}
	}

	compare(&d, "enabled", trueByDefault(a.Enabled), found[bootLink].Exists)
	compare(&d, "running", trueByDefault(a.Enabled), started != "")
	if d.Empty() && started != "" && started != description {
		return textfile.Ineffective("systemd has loaded another version of " + timerUnit(id))
	}

	return d
}
