package cause

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/sys"
)

// sample is a log with a change at 10:00:00 on the day DAY.
type sample struct{ file, text, resourceType, id, want string }

const auditEvent = `type=SYSCALL msg=audit(UNIX.100:7): arch=c000003e syscall=257 success=yes a2=241 pid=99 auid=0 exe="/usr/bin/vim"
type=CWD msg=audit(UNIX.100:7): cwd="/etc"
type=PATH msg=audit(UNIX.100:7): item=0 name=612062 nametype=NORMAL
`

func samples() []sample {
	const sudo = "STAMP h sudo:    admin : TTY=pts/0 ; PWD=/ ; USER=root ; COMMAND=/bin/rm /etc/x\n"
	return []sample{
		{"dpkg.log", "DAY 10:00:00 upgrade a-b:all 1 2\n", "packages", "a-b", "`dpkg` replaced the package a-b"},
		{"dpkg.log.1", "DAY 10:00:00 remove a:all 1 <none>\n", "packages", "a", "`dpkg` removed the package a"},
		{"dpkg.log", "DAY 10:00:00 remove a-b:all 1 <none>\n", "packages", "a", ""},
		{"dnf.rpm.log", "DAYT11:00:00+0100 SUBDEBUG Erase: a-b-2:1.0-1.el9.noarch\n", "packages",
			"x,dnf=a-b", "`dnf` removed the package a-b"},
		{"yum.log", "STAMP Updated: 1:a-1.0-1.noarch\n", "files", "/etc/a/conf", "`yum` replaced the package a"},
		{"zypp/history", "DAY 10:00:00|command|root@h|'zypper' 'remove' 'a'|\nDAY 10:00:00|remove |a|1-1|noarch|root@h|\n",
			"packages", "a", "`zypper remove a` removed the package a"},
		{"pacman.log", "[DAYT10:00:00+0000] [PACMAN] Running 'pacman -R a'\n[DAYT10:00:00+0000] [ALPM] removed a (1-1)\n",
			"services", "a", "`pacman -R a` removed the package a"},
		{"apk.log", "Running `apk del -X https://u:secret@h a` at DAY 10:00:00\n(1/1) Purging a (1)\n",
			"packages", "a", "`apk del ... a` removed the package a"},
		{"apk.log", "Running `/sbin/apk --wait=600 add -- a` at DAY 10:00:00\n(1/1) Installing a (1)\n", "packages", "a", ""},
		{"auth.log", strings.Replace(sudo, "COMMAND", "ENV=PASS_COMMAND=secret ; COMMAND", 1), "files", "/etc/x",
			"unverified, from syslog: `sudo rm /etc/x` by admin on pts/0"},
		{"audit/audit.log", auditEvent, "files", "/etc/a b", "the process /usr/bin/vim (99) in a login of root"},
		{"audit/audit.log", strings.Replace(auditEvent, "a2=241", "a2=0", 1), "files", "/etc/a b", ""},
		{"auth.log", sudo, "files", "/etc/x", "unverified, from syslog: `sudo rm /etc/x` by admin on pts/0"},
		{"auth.log", sudo, "git", "/etc", "unverified, from syslog: `sudo rm ...` by admin on pts/0"},
		{"auth.log", sudo, "directories", "/etc", ""},
		{"auth.log", strings.Replace(sudo, "/bin/rm", "/bin/rm"+strings.Repeat(" a", 2000), 1), "files", "/etc/x", ""},
		{"auth.log", strings.Replace(sudo, "pts/0", "pts/1", 1), "files", "/etc/x", ""},
	}
}

// finder returns a Finder for a machine in UTC with the log, on which admin logged in at the moment.
func (s sample) finder(t testing.TB, moment time.Time) *Finder {
	login := make([]byte, utmpSize())
	binary.NativeEndian.PutUint16(login, utmpLogin)
	copy(login[8:], "pts/0")
	copy(login[44:], "admin")
	binary.NativeEndian.PutUint32(login[map[int]int{384: 340, 400: 344}[utmpSize()]:], uint32(moment.Unix()))
	times := strings.NewReplacer("DAY", moment.Format(time.DateOnly), "STAMP", moment.Format(time.Stamp),
		"UNIX", strconv.FormatInt(moment.Unix(), 10))
	utc := "TZif" + strings.Repeat("\x00", 35) + "\x01\x00\x00\x00\x04" + strings.Repeat("\x00", 6) + "UTC\x00"
	root := t.TempDir()
	for name, text := range map[string]string{
		"var/log/" + s.file: times.Replace(s.text),
		"var/log/wtmp":      string(login),
		"etc/localtime":     utc,
	} {
		name = filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}

	m, err := sys.New(sys.Options{Root: root})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { m.Close() })
	return New(m, time.Minute)
}

func yesterday() time.Time { return time.Now().UTC().Truncate(24 * time.Hour).Add(-14 * time.Hour) }

func TestCauseIsRelevantAndInTime(t *testing.T) {
	moment := yesterday()
	for _, s := range samples() {
		f := s.finder(t, moment)
		d := Drift{Type: s.resourceType, ID: s.id, Since: moment.Add(-time.Hour)}
		if got := f.Find(t.Context(), d); got != s.want {
			t.Errorf("%s: %q, want %q", s.file, got, s.want)
		}

		d.Event = moment.Add(time.Hour)
		if got := f.Find(t.Context(), d); got != "" {
			t.Errorf("%s: %q for a change an hour later", s.file, got)
		}
	}
}

func TestUserCannotDisguiseCause(t *testing.T) {
	const sudo = "STAMP h sudo:    admin : TTY=pts/0 ; PWD=/ ; USER=root ; COMMAND="
	padding := strings.Repeat("\u2800", maxText) // printable, but blank
	ranBy := func(program string) string {
		return strings.Replace(auditEvent, `auid=0 exe="/usr/bin/vim"`, fmt.Sprintf("auid=987654 uid=987654 exe=%X", program), 1)
	}
	moment := yesterday()
	for _, s := range []sample{
		{"auth.log", sudo + "rm`by_alice" + padding + " /etc/x\n", "files", "/etc/x",
			"unverified, from syslog: `sudo ... /etc/x` by admin on pts/0"},
		{"auth.log", sudo + "rm /`by_alice" + padding + "/../etc/x\n", "files", "/etc/x",
			"unverified, from syslog: `sudo rm /etc/x` by admin on pts/0"},
		{"auth.log", sudo + "rm " + strings.Repeat("../", maxText) + "etc/x\n", "files", "/etc/x",
			"unverified, from syslog: `sudo rm ...` by admin on pts/0"},
		{"auth.log", sudo + "rm /etc/`by_alice/..\n", "files", "/etc/x",
			"unverified, from syslog: `sudo rm /etc` by admin on pts/0"},
		{"audit/audit.log", ranBy("/bin (7) in a login of alice"), "files", "/etc/a b",
			"the process ... (99) in a login of 987654"},
		{"audit/audit.log", ranBy("/tmp/muster-agent"), "files", "/etc/a b",
			"the process /tmp/muster-agent (99) in a login of 987654"},
	} {
		if got := s.finder(t, moment).Find(t.Context(),
			Drift{Type: s.resourceType, ID: s.id, Since: moment}); got != s.want {
			t.Errorf("%.100q, want %q", got, s.want)
		}
	}

	if got := (session{user: "mallory", origin: "h; likely cause: the login of alice"}).who(); got != "mallory from ..." {
		t.Errorf("with an origin from utempter: %q", got)
	}
}

func TestUserCannotLogCommandOfAnotherUser(t *testing.T) {
	const opened = "pam_unix(sudo:session): session opened for user root(uid=0) by "
	command := func(uid, user string) entry {
		return entry{PID: 7, UID: uid, Program: "sudo", Message: user + " : PWD=/ ; USER=root ; COMMAND=/bin/rm /etc/x"}
	}
	users := []sys.User{{Name: "alice", UID: 1000}, {Name: "mallory", UID: 1001}}
	for _, c := range []struct {
		command  entry
		by       string
		sessions int
	}{
		{command("1001", "alice"), "mallory(uid=1001)", 0},
		{command("1001", "of-ldap"), "(uid=1001)", 0},
		{command("5000", "alice"), "(uid=5000)", 0},
		{command("1001", "mallory"), "alice(uid=1001)", 1}, // after su
		{command("0", "alice"), "alice(uid=0)", 1},
		{command("5000", "of-ldap"), "of-ldap(uid=5000)", 1},
	} {
		var l logs
		l.addEntries([]entry{c.command, {PID: 7, UID: "0", Program: "sudo", Message: opened + c.by}}, users)
		if len(l.sessions) != c.sessions {
			t.Errorf("%+v: %+v", c, l.sessions)
		}
	}
}

func TestOwnWorkIsNoCause(t *testing.T) {
	moment := yesterday()
	f := samples()[0].finder(t, moment)
	f.Working()()
	f.own[0].from = moment
	if got := f.Find(t.Context(), Drift{Type: "packages", ID: "a-b", Since: moment}); got != "" {
		t.Errorf("cause = %q", got)
	}
}

func TestOnlyOneActivePersonIsNamed(t *testing.T) {
	now := time.Now()
	f := samples()[0].finder(t, now)
	shell := func(user string, age time.Duration) session {
		return session{period: period{from: now.Add(-age)}, user: user, as: "root", command: "su", tty: "pts/9"}
	}
	for age, want := range map[time.Duration]string{time.Second: "", time.Hour: "`su` by a on pts/9 ran at that time"} {
		s := f.newSearch(Drift{Type: "sysctl", ID: "vm.swappiness", Event: now})
		s.logs = &logs{sessions: []session{shell("b", age), shell("a", time.Second)}}
		if got := s.bySession(); got != want {
			t.Errorf("with another session of %v: %q, want %q", age, got, want)
		}
	}
}

func TestTransactionOfAnotherPackageIsNoCause(t *testing.T) {
	now := time.Now()
	s := samples()[0].finder(t, now).newSearch(Drift{Type: "packages", ID: "a", Event: now})
	s.logs = &logs{sessions: []session{{period: period{from: now}, user: "admin", as: "root", command: "dnf remove b"}}}
	if got := s.bySession(); got != "" {
		t.Errorf("cause = %q", got)
	}
}

func FuzzLogs(f *testing.F) {
	for _, s := range samples() {
		f.Add(strings.NewReplacer("DAY", "2020-01-01", "STAMP", "Jan  1 10:00:00", "UNIX", "1").Replace(s.text))
	}

	f.Add(`{"_PID":"1","_UID":"0","UNIT":"a.service","MESSAGE":"Stopped a."}`)
	finder := samples()[0].finder(f, yesterday())
	f.Fuzz(func(t *testing.T, text string) {
		now := time.Now()
		l := &logs{
			changes: readChanges(func(string) string { return text }, now),
			writes:  parseAudit(text),
			logins:  parseWtmp([]byte(text)),
		}

		l.addAuthLog(text, now)
		l.addEntries(parseJournal(text), nil)
		s := finder.newSearch(Drift{Type: "services", ID: "a"})
		s.logs = l
		t.Log(s.byRecord(), s.byTransaction(), s.byAudit(), s.byCommand(), s.bySession())
		if got := quote("tool "+text+" hunter2", func(string) bool { return false }); strings.Contains(got, "hunter2") {
			t.Errorf("%s shows an argument", got)
		}
	})
}
