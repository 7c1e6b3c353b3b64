package cause

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// tick is how far the times of files lag behind the clock.
	tick = 10 * time.Millisecond
	// eventDelay is the longest time from a change to its event.
	eventDelay = time.Second
	// maxIdle is the time without output after which a terminal is no longer suspected.
	maxIdle = time.Minute
	// maxPackages is how many packages are searched for a file.
	maxPackages = 50
)

// search is the search for the cause of one drift.
type search struct {
	*Finder
	*logs
	Drift
	path   string    // of the resource, or ""
	owner  string    // of the file
	names  []string  // by which logs and commands refer to the resource
	window period    // in which it changed
	moment time.Time // at which it changed; zero if that is not known
}

func (f *Finder) newSearch(d Drift) *search {
	s := &search{Finder: f, Drift: d, window: period{d.Since, time.Now()}, moment: d.Event}
	if earliest := d.Event.Add(-eventDelay); earliest.After(d.Since) {
		s.window.from = earliest
	}

	s.path, s.names = f.subject(d.Type, d.ID)
	if s.path == "" {
		return s
	}

	// A file's ctime pins down the moment. A directory's does not, because it also changes with its entries.
	if info, err := f.machine.Lstat(s.path); err == nil && !info.Type.IsDir() &&
		s.window.overlaps(period{info.Changed, info.Changed.Add(tick)}) {
		s.moment = info.Changed
		s.window = period{info.Changed, info.Changed.Add(tick)}
		s.owner = f.machine.UserName(int(info.UID))
	}

	return s
}

// subject returns what to look for in the logs to find who changed a resource of the given type and id: the file that
// holds it, or else the names by which commands and log messages refer to it. Both are empty if there is nothing to
// look for.
func (f *Finder) subject(resourceType, id string) (file string, names []string) {
	first, rest, _ := strings.Cut(id, "#")
	switch resourceType {
	case "files", "directories", "links":
		return id, nil
	case "permissions": // the id is a pattern
		return "", []string{first}
	case "hosts":
		return "/etc/hosts", nil
	case "cron":
		return "/etc/cron.d/muster-" + rest, nil
	case "sudoers":
		return "/etc/sudoers.d/" + id, nil
	case "timezone":
		return "/etc/localtime", nil
	case "hostname":
		return "", []string{"set-hostname", "/etc/hostname"}
	case "sshkeys":
		if home := f.homeOf(first); home != "" {
			return path.Join(home, ".ssh/authorized_keys"), nil
		}
	case "users", "groups", "sysctl":
		return "", []string{id}
	case "services":
		name := strings.TrimSuffix(id, ".service")
		return "", []string{name, name + ".service"}
	case "containers":
		unit := "muster-container-" + id
		return "", []string{id, unit, unit + ".service"}
	case "packages": // the id may list a name per package manager, as in "apache2,dnf=httpd"
		for name := range strings.SplitSeq(id, ",") {
			name, _, _ = strings.Cut(name[strings.Index(name, "=")+1:], ":")
			names = append(names, name)
		}

		return "", names
	}

	// Resources that are part of a file have an id of the form PATH#NAME.
	if path.IsAbs(first) {
		return first, nil
	}

	return "", nil
}

func (f *Finder) homeOf(user string) string {
	all, _ := f.machine.Users() // after an error, no cause is found
	for _, u := range all {
		if u.Name == user {
			return u.Home
		}
	}

	return ""
}

// isNamedBy reports whether an argument of a command in a working directory is the resource or a directory above it.
func (s *search) isNamedBy(dir, arg string) bool {
	if s.path == "" {
		return slices.Contains(s.names, arg)
	}

	return strings.HasPrefix(s.path+"/", resolve(dir, arg)+"/")
}

// hasMember reports whether a file is inside the resource, if that is a checkout or an archive.
func (s *search) hasMember(file string) bool {
	return oneOf("git archives virtualenvs", s.Type) && strings.HasPrefix(file, s.path+"/")
}

// byRecord returns the last thing that systemd or an account tool such as usermod logged about the resource, or "". It
// sets s.moment to the time of that message.
func (s *search) byRecord() string {
	for _, r := range slices.Backward(s.records) {
		unit := s.Type == "services" && slices.Contains(s.names, r.unit)
		account := oneOf("users groups", s.Type) && slices.Contains(r.accounts, s.ID)
		if (unit || account) && s.window.overlaps(at(r.at)) {
			if account && s.worked(at(r.at)) {
				return ""
			}

			s.moment = r.at
			return r.text
		}
	}

	return ""
}

// byTransaction describes the latest package transaction that changed the resource, which is either the package itself
// or something in it. It returns "" if there is none, or if the agent may have made it.
func (s *search) byTransaction() string {
	searched := 0
	for _, c := range slices.Backward(s.changes) {
		if !c.overlaps(s.window) {
			continue
		}

		// belongsTo reads files, so only the newest maxPackages changes are examined that way.
		searched++
		if !slices.Contains(s.names, c.name) && (searched > maxPackages || !s.belongsTo(c.name)) {
			continue
		}

		if s.isOwn(c) {
			return ""
		}

		// The command's other arguments may be secret, so only common words are shown.
		text := quote(c.command, func(arg string) bool { return arg == c.name })
		if who := s.requester(c); who != "" {
			text += " by " + who
		}

		return fmt.Sprintf("%s %s the package %s", text, c.verb, c.name)
	}

	return ""
}

// isOwn reports whether the agent itself may have made a package change. Most package logs name no user and have only
// whole seconds, so a change counts as the agent's if the agent was working at the time.
func (s *search) isOwn(c change) bool {
	switch {
	case ownCommand().MatchString(c.command):
		return true
	case c.user != "":
		return false
	case s.Type == "packages" && !s.moment.IsZero():
		return s.worked(at(s.moment))
	}

	return s.worked(c.period)
}

// belongsTo reports whether a package probably provides the resource. It goes by conventional paths in /etc, and by
// dpkg's file lists and postinst scripts. Other package managers have no lists that are cheap to read.
func (s *search) belongsTo(pkg string) bool {
	var endings []string
	switch {
	case s.path != "":
		if strings.HasPrefix(s.path, "/etc/"+pkg+"/") || s.path == "/etc/"+pkg+".conf" {
			return true
		}

		// With a merged /usr, the package may list the path without that prefix.
		endings = []string{"\n" + s.path + "\n", "\n" + strings.TrimPrefix(s.path, "/usr") + "\n"}
	case s.Type == "services":
		endings = []string{"/system/" + s.names[1] + "\n", "/init.d/" + s.names[0] + "\n"}
	default:
		return false
	}

	info := "/var/lib/dpkg/info/" + path.Base(pkg)

	// A file that the package's installation script names was probably written by that script.
	if _, words := split(strings.ReplaceAll(s.tail(info+".postinst", maxLog), "\n", " ")); slices.Contains(words, s.path) {
		return true
	}

	// Many packages list the same directory, so the list proves nothing about a directory.
	list := "\n" + s.tail(info+".list", maxLog)
	return s.Type != "directories" && slices.ContainsFunc(endings, func(e string) bool {
		return strings.Contains(list, e)
	})
}

// requester names the person who ran a package manager, or returns "".
func (s *search) requester(c change) string {
	tool, _ := split(c.command)
	for _, command := range slices.Backward(s.sessions) {
		program, args := split(command.command)
		if program == "yum" && tool == "dnf" { // a link since RHEL 8
			program = tool
		}

		same := command.user == c.user ||
			(c.user == "" && !command.unverified && program == tool && slices.Contains(args, c.name))
		if same && command.overlaps(c.period) && command.overlaps(s.window) {
			return s.whoRan(command)
		}
	}

	return c.user
}

func (s *search) whoRan(command session) string {
	login, _ := s.loginOf(command)
	command.origin = login.origin
	return command.who()
}

// byAudit describes the last process that changed the resource's file according to auditd. It returns "" if there is
// none, or if it may have been the agent. The log has the time at which the file was opened, which can be slightly
// before the change.
func (s *search) byAudit() string {
	for _, w := range slices.Backward(s.writes) {
		if s.path == "" || w.path != s.path || w.at.Add(tick).Before(s.Since) ||
			!s.window.overlaps(period{w.at, w.at.Add(eventDelay)}) {
			continue
		}

		if strings.Contains(w.program, "muster-agent") && w.uid == "0" { // any user can give a program this name
			return ""
		}

		text := fmt.Sprintf("the process %s (%s)", nameOrDots(w.program), w.pid)
		if uid, err := strconv.ParseInt(w.user, 10, 32); err == nil && uid >= 0 { // a daemon has 4294967295
			return text + " in a login of " + s.machine.UserName(int(uid))
		}

		if s.worked(at(w.at)) {
			return ""
		}

		return text
	}

	return ""
}

// byCommand describes the last command of sudo that names the resource.
func (s *search) byCommand() string {
	for _, command := range slices.Backward(s.sessions) {
		program, args := split(command.command)
		names := slices.ContainsFunc(append(args, program), func(arg string) bool {
			name, _, _ := strings.Cut(arg, "=") // sysctl KEY=VALUE
			return name != "" && (s.isNamedBy(command.dir, name) || s.hasMember(resolve(command.dir, name)))
		})

		if names && s.mayChange(command) && command.overlaps(period{s.window.from, s.window.to.Add(logDelay)}) {
			return s.describe(command)
		}
	}

	return ""
}

func (s *search) mayChange(session session) bool {
	return (session.as == "root" || session.as == s.owner) && !onlyReads(session.command)
}

func (s *search) describe(command session) string {
	text := quote(command.command, func(arg string) bool { return s.isNamedBy(command.dir, arg) })
	if command.sudo {
		text = "`sudo " + text[1:]
	}

	text += " by " + s.whoRan(command)
	if command.unverified {
		text = "unverified, from syslog: " + text // first, since long strings are cut
	}

	return text
}

// bySession is the last resort for finding who caused a drift. It describes the person who had enough permissions and
// was active at the moment of the change, preferably by their sudo or su command and otherwise by their login.
//
// It returns "" if the moment is unknown, the agent was working then, or several people qualify, because naming one of
// them would be a guess.
func (s *search) bySession() string {
	if s.moment.IsZero() || s.worked(at(s.moment)) {
		return ""
	}

	var user, command, login string
	for _, session := range slices.Concat(s.sessions, s.logins) {
		if !s.mayChange(session) || !s.wasActive(session) {
			continue
		}

		if user != "" && user != session.user {
			return ""
		}

		user = session.user
		switch {
		case session.command != "": // sudo or su
			command = s.describe(session) + " ran at that time"
		case login == "" || login == session.who():
			login = session.who()
		default: // several logins of the same person, so don't name a place
			login = user
		}
	}

	if login != "" {
		login = "the login of " + login + ", active at that time"
	}

	return cmp.Or(command, login)
}

// wasActive reports whether a session (a login, or a command run with sudo or su) may have changed the resource at
// s.moment, even though its command does not name the resource. It is used to guess who caused a drift. A session that
// started more than maxIdle earlier counts only if it is an interactive shell with activity around that moment.
func (s *search) wasActive(session session) bool {
	program, args := split(session.command)
	moment := period{s.moment, s.moment.Add(tick)}
	switch {
	case session.unverified, oneOf(fileTools, program) && (s.path != "" || oneOf("services packages", s.Type)):
		// An unverified session comes from a log line that may be forged. A file tool such as cp changes only the files that
		// it names, and this command does not name the resource.
		return false
	case oneOf(managers, program) && s.Type == "packages":
		// Any run of apt or dnf counts as an event for every watched package, so the timing proves nothing about this one.
		return false
	case oneOf(killers, program):
		// kill, pkill and killall can only affect a service, whose process may end up to eventDelay after the command.
		return s.Type == "services" && session.overlaps(period{s.moment.Add(-eventDelay), s.moment}) &&
			session.overlaps(s.window)
	case !session.overlaps(moment):
		return false
	case s.moment.Sub(session.from) < maxIdle:
		return true
	case session.tty == "" || (program != "" && (!oneOf(shells, program) || len(args) > 1)):
		// The session is old, and is not an interactive shell.
		return false
	case !session.to.IsZero(): // the shell has been closed, and counts if that happened soon after the change
		return session.to.Sub(s.moment) < maxIdle
	}

	// The shell is still open. Its terminal's modification time shows when it last printed something.
	terminal, err := s.machine.Lstat(path.Join("/dev", session.tty))
	return err == nil && s.moment.Sub(terminal.Modified).Abs() < maxIdle
}
