package system

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const (
	busybox = "busybox"
	header  = "# Managed by Muster.\n"
)

type cron struct{ machine }

func cronTriggers(string) []string { return append(cronDaemons(), "/etc/passwd") }

// cronDaemons returns where a daemon may be.
func cronDaemons() []string {
	return []string{"/usr/sbin/cron", "/usr/sbin/crond", "/usr/bin/crond", "/sbin/crond"}
}

func detectCron() (resource.Provider, error) {
	for _, daemon := range cronDaemons() {
		switch real, err := filepath.EvalSymlinks(daemon); {
		case sys.UnlessMissing(err) != nil:
			return resource.Provider{Reason: err.Error()}, err
		case path.Base(real) == busybox:
			return resource.Provider{Name: busybox, Reason: daemon + " is a link to " + real}, nil
		case err == nil:
			return resource.Provider{Name: "cron", Reason: daemon + " exists"}, nil
		}
	}

	return resource.Provider{Reason: "neither cron nor crond is installed"}, nil
}

// Provider implements resource.Detector.
func (cronType) Provider(context.Context) resource.Provider {
	p, _ := detectCron() // the reason has the error
	return p
}

// cronJob holds the two places where a cron entry can be: a file in /etc/cron.d, or a marked line in the user's crontab
// for BusyBox, which does not read that directory.
type cronJob struct {
	user, mark string
	file, line textfile.Part
	variables  textfile.Part // the line reads them from this file, since every user can see a command
}

// cronJobOf returns the files and lines of the entry id, which is USER#NAME.
func cronJobOf(id string) cronJob {
	user, name, _ := strings.Cut(id, "#")
	if user != "root" {
		name = id
	}

	mark := " # muster-" + fileName(name)
	return cronJob{
		user:      user,
		mark:      mark,
		file:      textfile.Part{Path: "/etc/cron.d/muster-" + fileName(name)},
		variables: textfile.Part{Path: "/etc/muster-cron-" + fileName(name) + ".env"},
		line: textfile.Part{
			Complete: true,
			Path:     "/var/spool/cron/crontabs/" + user,
			Perm:     0o600,
			Select:   textfile.Where(func(line string) bool { return strings.HasSuffix(line, mark) }),
		},
	}
}

func (k cron) Parts(_ context.Context, id string, _ *resourcetype.CronEntry) ([]textfile.Part, error) {
	job := cronJobOf(id)
	return []textfile.Part{job.file, job.line, job.variables}, nil
}

func (k cron) observe(job cronJob) (textfile.File, []string, error) {
	f, fileErr := k.Get(job.file)
	lines, err := k.Lines(job.line)
	return f, lines, cmp.Or(fileErr, err)
}

func (k cron) Read(_ context.Context, id string) (resource.State, error) {
	f, lines, err := k.observe(cronJobOf(id))
	return resource.State{"present": f.Exists || len(lines) > 0}, err
}

// cronCommand returns a command as cron passes it to the shell.
func cronCommand(text string) string { return strings.ReplaceAll(strings.TrimSpace(text), `\%`, "%") }

func (j cronJob) content(a *resourcetype.CronEntry) textfile.File {
	text := header
	for _, name := range slices.Sorted(maps.Keys(a.Environment)) {
		quote := `"`
		if strings.Contains(a.Environment[name], quote) {
			quote = "'"
		}

		text += name + "=" + quote + a.Environment[name] + quote + "\n"
	}

	command := strings.ReplaceAll(cronCommand(a.Command), "%", `\%`)
	return rootFile(text+singleSpaced(a.Schedule)+" "+j.user+" "+command+"\n", 0o600)
}

// exports returns a script that sets the variables and that only the job's user can read, and the shell command that
// loads it. Both are empty if there are no variables.
func (k cron) exports(
	ctx context.Context, job cronJob, environment map[string]string,
) (f textfile.File, command string, err error) {
	if len(environment) == 0 {
		return f, "", nil
	}

	text := header
	for _, name := range slices.Sorted(maps.Keys(environment)) {
		text += "export " + name + "='" + strings.ReplaceAll(environment[name], "'", `'\''`) + "'\n"
	}

	user, found, err := k.Machine.LookupUser(ctx, job.user)
	f = rootFile(text, 0o400)
	if found {
		f.Attr.UID = user.UID
	}

	return f, ". " + job.variables.Path + "; ", err
}

// compareCronLine compares the schedule and the command in a crontab line with a. prefix is the text that is expected
// between them. It reports no difference for a line of another form.
func compareCronLine(a *resourcetype.CronEntry, line, prefix string) (d resource.Diff) {
	count := 5
	if strings.HasPrefix(line, "@") {
		count = 1
	}

	if fields := strings.SplitN(line, " ", count+1); len(fields) > count && line[0] != '#' &&
		strings.HasPrefix(fields[count], prefix) {
		compare(&d, "schedule", singleSpaced(a.Schedule), textfile.Clip(strings.Join(fields[:count], " ")))
		if command := cronCommand(fields[count][len(prefix):]); command != cronCommand(a.Command) {
			d.Add("command", a.Command, textfile.Clip(command))
		}
	}

	return d
}

// compareContent compares a file in /etc/cron.d with the declared entry. It reports a difference in terms of schedule,
// command and environment where it can, and otherwise says that the file was changed.
func (j cronJob) compareContent(a *resourcetype.CronEntry, f textfile.File) (d resource.Diff) {
	environment := map[string]string{}
	for line := range strings.Lines(textfile.Clip(string(f.Data))) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && !strings.ContainsAny(name, " \t#") {
			if len(value) > 1 && (value[0] == '"' || value[0] == '\'') {
				value = value[1 : len(value)-1]
			}

			environment[name] = value
		} else if d.Empty() {
			d = compareCronLine(a, line, j.user+" ")
		}
	}

	if !maps.Equal(environment, a.Environment) {
		d.Add("environment", a.Environment, environment)
	}

	if whole := compareFile(j.file, f, j.content(a)); whole.Empty() || d.Empty() {
		return whole
	}

	return d
}

// expandScheduleAlias returns a schedule as five fields, if it can: BusyBox may be built without words such as @daily,
// and then ignores the entry.
func expandScheduleAlias(schedule string) string {
	return strings.NewReplacer("@hourly", "0 * * * *", "@daily", "0 0 * * *",
		"@midnight", "0 0 * * *", "@weekly", "0 0 * * 0",
		"@monthly", "0 0 1 * *", "@yearly", "0 0 1 1 *", "@annually", "0 0 1 1 *").Replace(schedule)
}

// checkBusyboxLine refuses what crond of BusyBox would misread.
func checkBusyboxLine(line string) error {
	if strings.Contains(line, "#") {
		return errors.New("crond of BusyBox ends a command at #: put it into a script")
	}

	if line[0] == '@' {
		return errors.New("crond of BusyBox may ignore @reboot: use a service")
	}

	if strings.Contains(strings.Fields(line)[4], "7") {
		return errors.New("crond of BusyBox has no weekday 7: write 0 for Sunday")
	}

	return nil
}

// Plan implements textfile.Kind. It returns how a cron entry differs from its desired state, and a function that
// removes the difference. With a regular cron daemon, the entry is a file in /etc/cron.d. With BusyBox it is a marked
// line in the user's crontab, plus a file for its variables. Writing one form removes the other.
func (k cron) Plan(ctx context.Context, id string, entry *resourcetype.CronEntry) (resource.Diff, func() error, error) {
	job := cronJobOf(id)
	existing, err := k.readFiles(job)
	diff := textfile.Presence(entry.Ensure, existing.file.Exists || len(existing.lines) > 0)
	if err != nil || entry.Ensure == resource.Absent {
		// Writing the zero cronFiles removes both forms.
		return diff, func() error { return k.writeFiles(ctx, job, cronFiles{}) }, err
	}

	provider, err := detectCron()
	switch provider.Name {
	// No cron daemon is installed. Only the returned function fails, because in a dry run an earlier step may still
	// install one.
	case "":
		return textfile.Ineffective(provider.Reason), func() error {
			return errors.New(provider.Reason + ": add the package cron or cronie, or use a timer")
		}, err
	case busybox:
		return k.planBusybox(ctx, job, entry, existing)
	}

	switch {
	case !diff.Empty():
	// This line is left from a time when the machine used BusyBox.
	case len(existing.lines) > 0:
		diff = textfile.Ineffective(otherCron)
	default:
		diff = job.compareContent(entry, existing.file)
	}

	if diff.Empty() {
		diff, err = k.compareUser(ctx, job.user)
	}

	return diff, func() error {
		if err := k.checkUser(ctx, job.user); err != nil {
			return err
		}

		return k.writeFiles(ctx, job, cronFiles{file: job.content(entry)})
	}, err
}

const otherCron = "the entry was written for another kind of cron"

// planBusybox is Plan for an entry that should be present, on a machine with BusyBox's crond, which does not read
// /etc/cron.d. The entry is a line in the user's crontab that ends with a marker comment, and that loads its variables
// from a separate file. The returned function refuses a line that BusyBox would misread.
func (k cron) planBusybox(
	ctx context.Context, job cronJob, entry *resourcetype.CronEntry, found cronFiles,
) (resource.Diff, func() error, error) {
	diff := textfile.Presence(entry.Ensure, found.file.Exists || len(found.lines) > 0)
	entry.Schedule = expandScheduleAlias(entry.Schedule)
	exports, prefix, err := k.exports(ctx, job, entry.Environment)
	if err != nil {
		return diff, nil, err
	}

	line := singleSpaced(entry.Schedule) + " " + prefix + cronCommand(entry.Command)
	switch {
	// The entry is missing altogether.
	case !diff.Empty():
	// Only the file in /etc/cron.d exists.
	case len(found.lines) == 0:
		diff = textfile.Ineffective(otherCron)
	case !slices.Equal(found.lines, []string{line + job.mark}):
		diff = compareCronLine(entry, strings.TrimSuffix(found.lines[0], job.mark), prefix)
		if diff.Empty() {
			diff = textfile.Ineffective(job.line.Path + " was changed")
		}
	case string(found.variables.Data) != string(exports.Data) || found.variables.Attr != exports.Attr:
		diff = textfile.Ineffective(job.variables.Path + " was changed")
	default:
		diff, err = k.compareUser(ctx, job.user)
	}

	return diff, func() error {
		if err := k.checkUser(ctx, job.user); err != nil {
			return err
		}

		if err := checkBusyboxLine(line); err != nil {
			return err
		}

		return k.writeFiles(ctx, job, cronFiles{lines: []string{line + job.mark}, variables: exports})
	}, err
}

// cronFiles is the content of a cronJob's parts. The zero value means that none of them exists.
type cronFiles struct {
	file, variables textfile.File
	lines           []string
}

func (k cron) readFiles(job cronJob) (found cronFiles, err error) {
	if found.file, found.lines, err = k.observe(job); err != nil {
		return found, err
	}

	found.variables, err = k.Get(job.variables)
	return found, err
}

// writeFiles writes the variables first, so that the entry never runs without them.
func (k cron) writeFiles(ctx context.Context, job cronJob, content cronFiles) error {
	if err := k.Put(ctx, job.variables, content.variables); err != nil {
		return err
	}

	return errors.Join(k.Put(ctx, job.file, content.file), k.Set(ctx, job.line, content.lines...))
}
