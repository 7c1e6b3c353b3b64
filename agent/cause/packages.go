package cause

import (
	"cmp"
	"regexp"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/pattern"
)

// change is what a package transaction did to one package.
type change struct {
	period
	name, verb string
	command    string // the command line, or only the program
	user       string // who requested it, or ""
}

// ownCommand matches the agent's calls of apt and apk.
var ownCommand = pattern.Lazy(`-o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=|apk --wait=600 `)

// packageLog is a log with one line for each changed package. Its patterns have the groups time, command, verb and
// name.
type packageLog struct{ tool, file, command, change string }

func packageLogs() []packageLog {
	const rpmName = `(?:\d+:)?(?P<name>\S+?)(?:-\d[^-\s]*-[^-\s]+)?$`
	return []packageLog{
		{"dpkg", "dpkg.log", `^(?P<time>\S+ \S+) startup `,
			`^(?P<time>\S+ \S+) (?P<verb>install|upgrade|remove|purge|status \S+) (?P<name>[^\s:]+)`},
		{"dnf", "dnf.rpm.log", `^(?P<time>\S+) INFO --- logging`,
			`^(?P<time>\S+) SUBDEBUG (?P<verb>Installed|Upgraded?|Downgraded?|Reinstall|Erase|Obsoleted): ` + rpmName},
		{"yum", "yum.log", `^$`, `^(?P<time>.{15}) (?P<verb>Installed|Updated|Erased): ` + rpmName},
		{"zypper", "zypp/history", `^(?P<time>[^|]+)\|command\|[^|]*\|(?P<command>[^|]*)`,
			`^(?P<time>[^|]+)\|(?P<verb>install|remove) *\|(?P<name>[^|]+)`},
		{"pacman", "pacman.log", `^\[(?P<time>\S+)\] \[PACMAN\] Running '(?P<command>.*)'`,
			`^\[(?P<time>\S+)\] \[ALPM\] (?P<verb>\w+ed) (?P<name>\S+) \(`},
		{"apk", "apk.log", "^Running `(?P<command>.*)` at (?P<time>.*)", `^\( *\d+/\d+\) (?P<verb>\w+ing) (?P<name>[^\s@]+)`},
	}
}

// readChanges parses the logs of all package managers.
func readChanges(read func(name string) string, now time.Time) (all []change) {
	for _, l := range packageLogs() {
		if text := read("/var/log/" + l.file); text != "" {
			all = append(all, l.parse(text, now)...)
		}
	}

	addAptHistory(all, read("/var/log/apt/history.log"), now)
	return all
}

// pastTense translates a verb from a package log to "installed", "replaced" or "removed". It returns "" for a verb that
// changes no package.
func pastTense(verb string) string {
	switch strings.ToLower(verb[:min(len(verb), 3)]) {
	case "ins":
		return "installed"
	case "upg", "upd", "dow", "rei", "rep": // dpkg calls a downgrade an upgrade
		return "replaced"
	case "rem", "pur", "era", "obs":
		return "removed"
	}

	return ""
}

// match returns the named groups of a pattern, or nil.
func match(pattern *regexp.Regexp, line string) map[string]string {
	values := pattern.FindStringSubmatch(line)
	if values == nil {
		return nil
	}

	groups := map[string]string{}
	for i, name := range pattern.SubexpNames() {
		groups[name] = values[i]
	}

	return groups
}

const (
	// maxStep is the longest pause between two lines of one transaction.
	maxStep = 10 * time.Minute
	// apkDuration is assumed for a transaction of apk, which logs only its start.
	apkDuration = time.Minute
)

// parse returns the package changes in the log text, oldest first. Each has the command of its transaction and the
// period in which it may have changed files. now provides the year and zone for timestamps that lack them.
func (l packageLog) parse(text string, now time.Time) []change {
	commandLine := regexp.MustCompile(l.command)
	changeLine := regexp.MustCompile(l.change)
	if l.tool == "apk" {
		now = now.UTC()
	}

	p := packageLogParser{tool: l.tool, now: now, command: l.tool, latest: map[string]int{}}
	for line := range strings.SplitSeq(text, "\n") {
		if fields := match(commandLine, line); fields != nil {
			p.previous = parseTime(fields["time"], now)
			p.command = cmp.Or(fields["command"], p.command)
		} else if fields := match(changeLine, line); fields != nil {
			p.addLine(fields)
		}
	}

	return p.changes
}

// packageLogParser is the state of packageLog.parse between lines.
type packageLogParser struct {
	tool     string
	now      time.Time
	previous time.Time // of the last line with a timestamp
	command  string    // of the current transaction
	changes  []change
	latest   map[string]int // index in changes, by package name
}

// addLine handles a line about one package. Some tools log a package only after changing it, so its period starts at
// the previous line.
func (p *packageLogParser) addLine(fields map[string]string) {
	during := period{p.previous, p.previous.Add(apkDuration)}
	if fields["time"] != "" {
		logged := parseTime(fields["time"], p.now)
		during.to = logged.Add(time.Second)
		if logged.Sub(p.previous) > maxStep { // a new transaction, whose command is unknown
			during.from = logged
			p.command = p.tool
		}

		p.previous = logged
	}

	name := fields["name"]
	if verb := pastTense(fields["verb"]); verb != "" {
		p.latest[name] = len(p.changes)
		p.changes = append(p.changes, change{period: during, name: name, verb: verb, command: p.command})
	} else if i, ok := p.latest[name]; ok && during.to.Sub(p.changes[i].to) < maxStep {
		p.changes[i].to = during.to // dpkg is still working on the package
	}
}

// addAptHistory fills in the command and the user of the changes that dpkg made on behalf of apt. dpkg's log has
// neither, so the changes are matched with the transactions in apt's history by package, verb and time.
func addAptHistory(changes []change, history string, now time.Time) {
	for paragraph := range strings.SplitSeq(history, "\n\n") {
		fields, verbs := parseAptTransaction(paragraph)
		during := period{parseTime(fields["Start-Date"], now), parseTime(fields["End-Date"], now)}
		if during.to.IsZero() { // still running, or interrupted
			during.to = during.from.Add(time.Hour)
		}

		for i, c := range changes {
			if verbs[c.name] == c.verb && during.overlaps(at(c.from)) && fields["Commandline"] != "" {
				changes[i].command = fields["Commandline"]
				changes[i].user, _, _ = strings.Cut(fields["Requested-By"], " ")
			}
		}
	}
}

// parseAptTransaction parses one paragraph of apt's history. It returns the fields by key, and what happened to each
// package by name.
func parseAptTransaction(paragraph string) (fields, verbs map[string]string) {
	fields = map[string]string{}
	verbs = map[string]string{}
	for line := range strings.SplitSeq(paragraph, "\n") {
		key, value, _ := strings.Cut(line, ": ")
		fields[key] = value

		verb := pastTense(key)
		if verb == "" {
			continue
		}

		// For example: "Install: nginx:amd64 (1.22.1), curl:amd64 (7.88.1, automatic)".
		for item := range strings.SplitSeq(value, "), ") {
			name, _, _ := strings.Cut(item, ":")
			verbs[name] = verb
		}
	}

	return fields, verbs
}
