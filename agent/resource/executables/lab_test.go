//go:build lab

package executables_test

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/executables"
	"github.com/muster-hq/muster/agent/sys"
)

func TestRunAsOtherUser(t *testing.T) {
	if os.Geteuid() != 0 {
		if os.Getenv("CI") == "true" {
			t.Fatal("in CI this may not be skipped: it needs root")
		}

		t.Skip("it needs root")
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	c := executables.New(m, executables.Options{})
	out, err := c.Act(t.Context(), "id", resource.Action{
		Verb: "run",
		Args: json.RawMessage(`{"argv":["sh","-c","id -un; id -Gn; echo $HOME"],"user":"nobody"}`),
	})
	if err != nil || !strings.HasPrefix(out.Stdout, "nobody\nnogroup\n/nonexistent\n") {
		t.Errorf("Act = %+v, %v", out, err)
	}
}

func TestOtherUserCanOpenItsOutputsByName(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root to run as another user")
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	const script = "echo out >/dev/stdout; echo err >/dev/stderr"
	c := executables.New(m, executables.Options{})
	result, err := c.Stream(t.Context(), []string{"sh", "-ec", script}, "nobody", "", &strings.Builder{})
	if err != nil || result.Stdout != "out\nerr\n" {
		t.Errorf("Stream = %+v, %v", result, err)
	}

	out, err := c.Act(t.Context(), "id", resource.Action{
		Verb: "run",
		Args: json.RawMessage(`{"argv":["sh","-ec","` + script + `"],"user":"nobody"}`),
	})
	if err != nil || out.Stdout != "out\n" || out.Stderr != "err\n" {
		t.Errorf("Act = %+v, %v", out, err)
	}
}

func TestScriptThatCannotStartSaysWhatToDo(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root to mount a file system")
	}

	c, dir := resourceType(t, "")
	if err := os.Mkdir(dir+"/noexec", 0o755); err != nil {
		t.Fatal(err)
	}

	if err := unix.Mount("tmpfs", dir+"/noexec", "tmpfs", unix.MS_NOEXEC, "size=64k"); err != nil {
		t.Fatal(err)
	}

	defer unix.Unmount(dir+"/noexec", unix.MNT_DETACH) //nolint:errcheck // the directory of the test goes away
	for _, s := range []struct{ path, text, advice string }{
		{"/srv/crlf", "#!/bin/sh\r\necho a\r\n", "save it with LF only"},
		{"/srv/crlf-env", "#!/usr/bin/env sh\r\necho a\r\n", "save it with LF only"},
		{"/srv/crlf-option", "#!/bin/sh -e\r\necho a\r\n", "save it with LF only"},
		{"/srv/plain", "echo a\n", "begin it with one, such as #!/bin/sh"},
		{"/srv/empty", "", "begin it with one, such as #!/bin/sh"},
		{"/srv/marked", "\ufeff#!/bin/sh\n", "byte order mark"},
		{"/srv/missing", "#! /usr/bin/none -x\n", "its interpreter /usr/bin/none does not exist"},
		{"/noexec/a", "#!/bin/sh\n", "mounted with noexec"},
	} {
		if err := os.WriteFile(dir+s.path, []byte(s.text), 0o755); err != nil {
			t.Fatal(err)
		}

		_, err := c.Act(t.Context(), s.path, resource.Action{Verb: "run"})
		if err == nil || !strings.Contains(err.Error(), s.advice) {
			t.Errorf("%s: %v, want %q", s.path, err, s.advice)
		}
	}
}
