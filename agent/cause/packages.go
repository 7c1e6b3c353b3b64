package cause

import (
	"regexp"
	"strings"
	"time"
)

// change is what a package transaction did to one package.
type change struct {
	period
	name, verb string
	command    string // the command line, or only the program
	user       string // who requested it, or ""
}

// ownCommand matches the agent's calls of apt and apk.
var ownCommand = regexp.MustCompile(`-o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=|apk --wait=600 `)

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

// pastTense returns the word of a report for a verb of a log, or "" if it changes no package.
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

func (l packageLog) parse(text string, now time.Time) (changes []change) {
	commandLine := regexp.MustCompile(l.command)
	changeLine := regexp.MustCompile(l.change)
	if l.tool == "apk" {
		now = now.UTC()
	}

	var previous time.Time
	command := l.tool
	latest := map[string]int{}
	for line := range strings.SplitSeq(text, "\n") {
		if m := match(commandLine, line); m != nil {
			previous = parseTime(m["time"], now)
			if m["command"] != "" {
				command = m["command"]
			}

			continue
		}

		m := match(changeLine, line)
		if m == nil {
			continue
		}

		p := period{previous, previous.Add(apkDuration)}
		if m["time"] != "" { // some tools log a package after its change
			t := parseTime(m["time"], now)
			p.to = t.Add(time.Second)
			if t.Sub(previous) > maxStep {
				p.from = t
				command = l.tool
			}

			previous = t
		}

		if verb := pastTense(m["verb"]); verb != "" {
			latest[m["name"]] = len(changes)
			changes = append(changes, change{period: p, name: m["name"], verb: verb, command: command})
		} else if i, ok := latest[m["name"]]; ok && p.to.Sub(changes[i].to) < maxStep {
			changes[i].to = p.to // dpkg is still working on the package
		}
	}

	return changes
}

// addAptHistory adds the command and the user to the changes that dpkg made for apt.
func addAptHistory(changes []change, history string, now time.Time) {
	for paragraph := range strings.SplitSeq(history, "\n\n") {
		fields := map[string]string{}
		verbs := map[string]string{}
		for line := range strings.SplitSeq(paragraph, "\n") {
			key, value, _ := strings.Cut(line, ": ")
			fields[key] = value
			for item := range strings.SplitSeq(value, "), ") {
				name, _, _ := strings.Cut(item, ":")
				if pastTense(key) != "" {
					verbs[name] = pastTense(key)
				}
			}
		}

		p := period{parseTime(fields["Start-Date"], now), parseTime(fields["End-Date"], now)}
		if p.to.IsZero() {
			p.to = p.from.Add(time.Hour)
		}

		for i, c := range changes {
			if verbs[c.name] == c.verb && p.overlaps(at(c.from)) && fields["Commandline"] != "" {
				changes[i].command = fields["Commandline"]
				changes[i].user, _, _ = strings.Cut(fields["Requested-By"], " ")
			}
		}
	}
}
