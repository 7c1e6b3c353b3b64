package cause

import (
	"context"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/muster-hq/muster/agent/sys"
)

// maxLog is how many bytes are read from the end of each log.
const maxLog = 256 << 10

// logs holds the parsed logs of a machine. Each list is sorted with the oldest entry first.
type logs struct {
	read     time.Time
	changes  []change
	sessions []session // of sudo and su
	logins   []session
	records  []record
	writes   []write
}

// readLogs reads and parses the recent part of all logs, and skips the ones that it cannot read.
func (f *Finder) readLogs(ctx context.Context) *logs {
	now := time.Now()
	if zone, err := time.LoadLocationFromTZData("", []byte(f.tail("/etc/localtime", maxLog))); err == nil {
		now = now.In(zone) // the zone may have changed since the agent started
	}

	l := &logs{
		read:    now,
		changes: readChanges(f.log, now),
		writes:  parseAudit(f.log("/var/log/audit/audit.log")),
		logins:  parseWtmp([]byte(f.tail("/var/log/wtmp", maxLog-maxLog%utmpSize()))),
	}
	f.endAbandoned(l.logins)
	if _, err := f.machine.Lstat("/run/systemd/journal/socket"); err == nil {
		users, _ := f.machine.Users() // without them, names are not checked
		l.addEntries(f.readJournal(ctx), users)
	} else {
		l.addAuthLog(f.log("/var/log/auth.log")+f.log("/var/log/secure"), now)
	}

	f.endAbandoned(l.logins)
	f.endAbandoned(l.sessions)
	slices.SortStableFunc(l.logins, func(a, b session) int { return a.from.Compare(b.from) })
	return l
}

// endAbandoned ends the sessions whose process is gone without a record of their end.
func (f *Finder) endAbandoned(sessions []session) {
	for i, s := range sessions {
		if !s.to.IsZero() {
			continue
		}

		if _, err := f.machine.Lstat("/proc/" + strconv.Itoa(s.pid)); err != nil {
			sessions[i].to = s.from.Add(time.Second)
		}
	}
}

// log returns the end of a log, which may begin in its rotated file.
func (f *Finder) log(name string) string {
	text := f.tail(name, maxLog)
	return f.tail(name+".1", maxLog-len(text)) + text
}

// tail returns up to n bytes from the end of a file. It returns "" if the file is unreadable, or world-writable and
// therefore untrustworthy.
func (f *Finder) tail(name string, n int) string {
	file, _, err := f.machine.OpenContent(name)
	if err != nil {
		return ""
	}
	defer file.Close()

	info, err := sys.Stat(file)
	if err != nil || info.Perm&0o002 != 0 {
		return ""
	}

	data := make([]byte, min(info.Size, int64(n)))
	if _, err := io.ReadFull(io.NewSectionReader(file, info.Size-int64(len(data)), info.Size), data); err != nil {
		return ""
	}

	return string(data)
}

// parseTime parses a timestamp from a log, or returns the zero time. A missing zone or year is taken from now. If that
// puts the time in the future, it is from the previous year.
func parseTime(text string, now time.Time) time.Time {
	for _, layout := range []string{time.DateTime, time.RFC3339, "2006-01-02T15:04:05Z0700"} {
		if t, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return t
		}
	}

	for _, year := range []int{now.Year(), now.Year() - 1} {
		t, err := time.ParseInLocation("2006 "+time.Stamp, strconv.Itoa(year)+" "+text, now.Location())
		if err == nil && t.Before(now.Add(time.Hour)) {
			return t
		}
	}

	return time.Time{}
}
