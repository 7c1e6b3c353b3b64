package cause

import (
	"cmp"
	"encoding/binary"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/internal/pattern"
)

// session is a login, or a command of sudo or su.
type session struct {
	period
	pid          int
	user, as     string // the person, and the account that the session runs as
	tty, origin  string
	dir, command string
	sudo         bool
	unverified   bool // any user could have written its line
}

// who names the user and the place of a session.
func (s session) who() string {
	switch {
	case s.origin != "":
		return s.user + " from " + nameOrDots(s.origin)
	case s.tty != "":
		return s.user + " on " + s.tty
	}

	return s.user
}

// end ends the open sessions that match.
func end(sessions []session, t time.Time, matches func(session) bool) {
	for i, s := range sessions {
		if s.to.IsZero() && matches(s) {
			sessions[i].to = t
		}
	}
}

// loginOf returns the login at whose terminal a command was given.
func (l *logs) loginOf(command session) (session, bool) {
	for _, login := range slices.Backward(l.logins) {
		sameSecond := period{command.from, command.from.Add(time.Second)}
		if login.user == command.user && login.tty == command.tty && login.overlaps(sameSecond) {
			return login, true
		}
	}

	return session{}, false
}

// The types of records in utmp(5).
const (
	utmpBoot   = 2
	utmpLogin  = 7
	utmpLogout = 8
)

// utmpSize returns the size of a record. On arm64, its session and its time have 64 bits.
func utmpSize() int {
	if runtime.GOARCH == "arm64" {
		return 400
	}

	return 384
}

// parseWtmp returns the logins in the binary records of /var/log/wtmp, oldest first. A login ends with the next login
// or logout on its terminal, or with the next boot. The offsets are from struct utmp in utmp(5).
func parseWtmp(data []byte) (logins []session) {
	for ; len(data) >= utmpSize(); data = data[utmpSize():] {
		number := func(offset int) int64 { return int64(binary.NativeEndian.Uint32(data[offset:])) }

		// The time is in seconds and microseconds. Its fields are wider on arm64.
		t := time.Unix(number(340), number(344)*1000)
		if runtime.GOARCH == "arm64" {
			t = time.Unix(number(344), number(352)*1000)
		}

		tty := unix.ByteSliceToString(data[8:40])
		user := unix.ByteSliceToString(data[44:76])
		origin := unix.ByteSliceToString(data[76:332])
		kind := binary.NativeEndian.Uint16(data)
		end(logins, t, func(s session) bool {
			return kind == utmpBoot || (s.tty == tty && (kind == utmpLogin || kind == utmpLogout))
		})
		if kind == utmpLogin {
			logins = append(logins, session{
				period: period{from: t},
				pid:    int(number(4)),
				user:   user,
				as:     user,
				tty:    tty,
				origin: origin,
			})
		}
	}

	return logins
}

var syslogSudo = pattern.Lazy(`^(?:(\w+ +\d+ \S+)|(\S+)) \S+ (?:auth\w*\.\w+ )?sudo(?:\[\d+\])?: (.*)`)

// maxSudoLine is the length in bytes above which a line is taken as forged: sudo splits its messages at 980. The work
// of searching a line grows with the square of its length.
const maxSudoLine = 2048

// addAuthLog adds the commands of sudo in a file of syslog. Any user can send such lines, so a line counts only if wtmp
// shows that its user was logged in at its terminal.
func (l *logs) addAuthLog(text string, now time.Time) {
	for line := range strings.Lines(text) {
		m := syslogSudo().FindStringSubmatch(line)
		if m == nil || len(line) > maxSudoLine {
			continue
		}

		t := parseTime(cmp.Or(m[1], m[2]), now)
		if strings.Contains(m[3], "session closed") {
			end(l.sessions, t.Add(time.Second), func(session) bool { return true }) // the lines may have no process id
		}

		s, ok := parseSudo(m[3], 0, t)
		if login, found := l.loginOf(s); ok && found {
			s.pid = login.pid
			s.unverified = true
			l.sessions = append(l.sessions, s)
		}
	}
}
