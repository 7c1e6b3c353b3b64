package repos

import (
	"testing"

	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
)

func TestEntriesOfOthersShowNoPasswords(t *testing.T) {
	got := entries{}.format(parseEntry(
		"[x]\nbaseurl=https://me:secret@example.com/$basearch\npassword=secret\ngpgcheck=0\nenabled=0\npath=/\n;old=1\n"))
	if want := "[enabled=0 password=*** trusted=yes] https://***@example.com/$basearch"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// FuzzEntry checks that each accepted location is read as it was written: anything else would be permanent drift.
func FuzzEntry(f *testing.F) {
	f.Add("http://example.com/centos/$releasever/os/$basearch/")
	f.Add("[mirrors=metalink priority=10 signed-by=https://example.com/key,/etc/key] " +
		"https://example.com/metalink?repo=epel-9&arch=$basearch")
	f.Add("[trusted=yes] file:///srv/repo")
	f.Add("[trusted=no] https://example.com/$repo/os/$arch")
	f.Fuzz(func(t *testing.T, location string) {
		parseEntry(location)
		s, err := aptsource.Parse(location, nil)
		for manager, d := range map[string]dialect{"dnf": dnf{}, "zypper": zypper{}, "pacman": pacman{}, "apk": apk{}} {
			e := entries{dialect: d, manager: manager}
			comments := ""
			if err != nil || e.check("x", s) != nil {
				continue
			}

			if len(s.KeyFiles()) > 0 {
				comments = noteSignedBy + s.Option(aptsource.SignedBy) + "\n"
			}

			_, entry, _ := d.cut(d.render("x", s, comments), "x")
			if got := e.format(parseEntry(entry)); got != e.format(s) {
				t.Errorf("%s reads %q as %q", manager, e.format(s), got)
			}
		}
	})
}
