package dpkg

import (
	"strings"
	"testing"
)

const (
	sum    = "0123456789abcdef0123456789abcdef"
	status = "Package: a\nConffiles:\n /etc/a b " + sum + "\n /etc/old " + sum +
		" obsolete\nDescription: x\n /etc/text " + sum + "\n"
)

func parse(text string) map[string]File {
	all := map[string]File{}
	add := statusParser(all)
	for line := range strings.SplitSeq(text, "\n") {
		add(line)
	}

	return all
}

func TestOnlyCurrentConffilesCount(t *testing.T) {
	if all := parse(status); len(all) != 1 ||
		all["/etc/a b"] != (File{Package: "a", Path: "/etc/a b", MD5: sum, Conffile: true}) {
		t.Errorf("got %+v", all)
	}
}

func FuzzStatus(f *testing.F) {
	f.Add(status)
	f.Fuzz(func(t *testing.T, text string) {
		for name, file := range parse(text) {
			if name == "" || !strings.Contains(text, name+" "+file.MD5) {
				t.Errorf("got %+v", file)
			}
		}
	})
}
