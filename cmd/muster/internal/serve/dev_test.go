package serve

import (
	"testing"
)

func TestQuoted(t *testing.T) {
	for in, want := range map[string]string{
		"/a/b-c.d": "/a/b-c.d",
		"a b":      "'a b'",
		"it's":     `'it'\''s'`,
		"$x":       "'$x'",
		"é":        "'é'",
	} {
		if got := shellQuote(in); got != want {
			t.Errorf("%s: %s, expected %s", in, got, want)
		}
	}
}

func TestDevHasTheRetentionOfAServer(t *testing.T) {
	cfgs, err := (&dev{dir: t.TempDir()}).configs(3, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	server := defaultConfig("dev")
	for _, c := range cfgs {
		if c.Changes != server.Changes || c.AuditAge != server.AuditAge || c.AuditMiB != server.AuditMiB {
			t.Errorf("%s keeps %+v and %s, a server %+v and %s", c.Name, c.Changes, c.AuditAge, server.Changes, server.AuditAge)
		}
	}
}
