package cause

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/pattern"
)

// entry is a message of the systemd journal. A sender cannot choose the fields that begin with an underscore.
type entry struct {
	Time    int64  `json:"__REALTIME_TIMESTAMP,string"` // when journald read it, which is late on a busy machine
	Sent    int64  `json:"_SOURCE_REALTIME_TIMESTAMP,string"`
	PID     int    `json:"_PID,string"`
	UID     string `json:"_UID"`
	GID     string `json:"_GID"`
	Comm    string `json:"_COMM"` // missing if the process ended too soon
	Sender  string `json:"_SYSTEMD_UNIT"`
	Program string `json:"SYSLOG_IDENTIFIER"`
	Unit    string `json:"UNIT"`
	Message string `json:"MESSAGE"`
}

func (e entry) time() time.Time { return time.UnixMicro(cmp.Or(e.Sent, e.Time)) }

// record is a message of systemd about a unit, or of a tool about accounts.
type record struct {
	at          time.Time
	unit        string
	accounts    []string
	text        string // "" if only the time is of use
	endedItself bool   // text says that the unit ended without being stopped
}

func accountTools() []string {
	return []string{
		"useradd", "usermod", "userdel", "groupadd", "groupmod", "groupdel", "gpasswd", "passwd", "chpasswd", "chsh", "chfn",
	}
}

// readJournal returns the latest messages. journalctl prints the newest first, so that a timeout loses the oldest.
func (f *Finder) readJournal(ctx context.Context) []entry {
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()

	argv := []string{"journalctl", "--quiet", "--reverse", "--lines=1000", "--output=json",
		"--output-fields=_SOURCE_REALTIME_TIMESTAMP,_PID,_UID,_GID,_COMM,_SYSTEMD_UNIT,SYSLOG_IDENTIFIER,UNIT,MESSAGE"}
	for _, program := range append(accountTools(), "systemd", "sudo", "su", "sshd", "sshd-session") {
		argv = append(argv, "SYSLOG_IDENTIFIER="+program)
	}

	r, _ := f.machine.Run(ctx, sys.Command{Argv: argv, Limit: 4 * maxLog}) // partial output is useful too
	if strings.Contains(r.Stderr, "--output-fields") {                     // unknown before systemd 236
		argv = slices.DeleteFunc(argv, func(arg string) bool { return strings.HasPrefix(arg, "--output-fields") })
		r, _ = f.machine.Run(ctx, sys.Command{Argv: argv, Limit: 4 * maxLog})
	}

	return parseJournal(r.Stdout)
}

func parseJournal(text string) (entries []entry) {
	for line := range strings.Lines(text) {
		var e entry
		if json.Unmarshal([]byte(line), &e) == nil {
			entries = append(entries, e)
		}
	}

	slices.Reverse(entries)
	return entries
}

var (
	sudoLine = pattern.Lazy(
		`^ *(\S+) : (?:HOST=\S+ ; )?(?:TTY=(\S+) ; )?PWD=(.*?) ; USER=(\S+) ; (?:.*? ; )??COMMAND=(.*)`)
	sessionLine = pattern.Lazy(`^pam_unix\(\S+\): session (opened|closed) for user ([^\s(]+)(?:\S* by ([^\s(]*))?`)
	sshLine     = pattern.Lazy(`^Accepted \S+ for (\S+) from (\S+) port`)
	accountName = pattern.Lazy(`(?:name=|'|changed for |^user |(?:to|from|of) group )([\w.$-]+)`)
	unitEnd     = pattern.Lazy(`: Main process exited, code=(\w+), status=(\S+)$`)
)

// addEntries adds the journal messages that only root can have sent, so that users cannot forge a cause. sudo logs its
// command with the invoking user's ids, so that line is used only if the same process then opens a session as root, and
// if the line names no other user.
func (l *logs) addEntries(entries []entry, users []sys.User) {
	commands := map[int]string{}
	stopping := map[string]bool{}
	for _, e := range entries {
		switch {
		case e.Comm != "" && e.Comm != e.Program && e.PID != 1, isOwnUnit(e.Sender):
		case e.Program == "sudo" && strings.Contains(e.Message, "COMMAND="):
			if !namesOtherUser(e, users) {
				commands[e.PID] = e.Message
			}
		case e.UID != "0" && e.GID != "0":
		case e.PID == 1:
			l.addUnitRecord(e, stopping)
		case slices.Contains(accountTools(), e.Program):
			l.addAccountRecord(e)
		default:
			l.addSession(e, commands[e.PID])
		}
	}
}

// namesOtherUser reports whether a line of sudo begins with a name that is known not to be its sender's. A process can
// log such a line and then become sudo, with arguments that make the real line unreadable.
func namesOtherUser(e entry, users []sys.User) bool {
	name, _, _ := strings.Cut(strings.TrimLeft(e.Message, " "), " : ")
	i := slices.IndexFunc(users, func(u sys.User) bool { return u.Name == name || strconv.Itoa(u.UID) == e.UID })
	return e.UID != "0" && i >= 0 && (users[i].Name != name || strconv.Itoa(users[i].UID) != e.UID)
}

func isOwnUnit(unit string) bool { return strings.HasPrefix(unit, "muster-") }

// addSession updates the logins and sessions from one journal message of sshd, sudo or su, which may open or close one.
// command is the line with the command that the same sudo process logged earlier, if any.
func (l *logs) addSession(e entry, command string) {
	if m := sshLine().FindStringSubmatch(e.Message); m != nil && strings.HasPrefix(e.Program, "sshd") {
		l.logins = append(l.logins, session{period: period{from: e.time()}, pid: e.PID, user: m[1], as: m[1], origin: m[2]})
	}

	m := sessionLine().FindStringSubmatch(e.Message)
	switch {
	case m == nil:
	case m[1] == "closed":
		end(l.sessions, e.time(), func(s session) bool { return s.pid == e.PID })
		end(l.logins, e.time(), func(s session) bool { return s.pid == e.PID })
	case e.Program == "sudo":
		if s, ok := parseSudo(command, e.PID, e.time()); ok {
			l.sessions = append(l.sessions, s)
		}
	case e.Program == "su" && m[3] != "":
		l.sessions = append(l.sessions, session{
			period:  period{from: e.time()},
			pid:     e.PID,
			user:    m[3],
			as:      m[2],
			command: "su",
		})
	}
}

// parseSudo parses the line of a command that sudo has allowed.
func parseSudo(message string, pid int, t time.Time) (session, bool) {
	m := sudoLine().FindStringSubmatch(message)
	if m == nil {
		return session{}, false
	}

	return session{
		period:  period{from: t},
		pid:     pid,
		user:    m[1],
		tty:     m[2],
		dir:     m[3],
		as:      m[4],
		command: m[5],
		sudo:    true,
	}, true
}

func (l *logs) addAccountRecord(e entry) {
	if strings.Contains(e.Message, "fail") {
		return
	}

	r := record{at: e.time(), text: e.Program + " changed it"}
	for _, m := range accountName().FindAllStringSubmatch(e.Message, -1) {
		r.accounts = append(r.accounts, m[1])
	}

	l.records = append(l.records, r)
}

// addUnitRecord turns a message from systemd into a record of when a unit started or stopped and, if it ended by
// itself, why. stopping tracks the units that systemd was asked to stop. Their exit messages are ignored, because they
// are an effect and not a cause.
func (l *logs) addUnitRecord(e entry, stopping map[string]bool) {
	r := record{at: e.time(), unit: e.Unit}
	m := unitEnd().FindStringSubmatch(e.Message) // m[1] is how the process ended, and m[2] its status or signal
	switch {
	case strings.HasPrefix(e.Message, "Start"):
		stopping[e.Unit] = false
	case strings.HasPrefix(e.Message, "Stopping "):
		stopping[e.Unit] = true
	case stopping[e.Unit]:
		return
	case strings.HasSuffix(e.Message, "result 'oom-kill'."):
		r.text = "the kernel killed it for lack of memory"
	case m != nil && m[1] == "exited":
		r.text = "its main process exited with status " + m[2]
	case m != nil:
		r.text = "its main process was killed by signal " + m[2]
	case strings.HasSuffix(e.Message, ": Deactivated successfully."), strings.HasSuffix(e.Message, ": Succeeded."):
		r.text = "its main process ended, and systemd had not stopped it"
		r.endedItself = true
	case strings.HasPrefix(e.Message, "Stopped "): // a unit that stops at once has no line "Stopping"
		// systemd did stop it after all, so withdraw the previous record's explanation.
		if n := len(l.records); n > 0 && l.records[n-1].unit == e.Unit && l.records[n-1].endedItself {
			l.records[n-1].text = ""
		}

		return
	default:
		return
	}

	l.records = append(l.records, r)
}
