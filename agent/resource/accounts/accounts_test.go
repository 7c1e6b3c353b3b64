//go:build lab

package accounts_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/groups"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/resource/users"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/test/lab/guest"
)

func shell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}

	return string(out)
}

// apply expects an error with a message, or none if the message is empty.
func apply(t *testing.T, c resource.Type, id, want, text string) {
	t.Helper()
	_, err := c.Apply(t.Context(), id, json.RawMessage(want))
	if (err == nil) != (text == "") || (err != nil && !strings.Contains(err.Error(), text)) {
		t.Errorf("Apply(%s, %s) = %v, want %q", id, want, err, text)
	}
}

// TestBusyBox tests the choice and the refusals. Debian builds BusyBox without adduser, so the rest runs only if
// MUSTER_TEST_BUSYBOX names one that has it.
func TestBusyBox(t *testing.T) {
	if !guest.Inside() {
		g := guest.Boot(t, guest.Options{Init: guest.OpenRC})
		if program := os.Getenv("MUSTER_TEST_BUSYBOX"); program != "" {
			g.Put(t, program, "/usr/bin/busybox", 0o755)
		}

		g.RunInside(t)
		return
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	u := users.New(m, users.Options{})
	g := groups.New(m, groups.Options{})
	shell(t, "usermod -aG games daemon; rm /usr/sbin/user??? /usr/sbin/group??? /etc/gshadow")
	apply(t, u, "web", `{}`, "neither useradd nor")
	shell(t, "for applet in adduser deluser addgroup delgroup chpasswd; do ln -sf /usr/bin/busybox /usr/sbin/$applet; done")
	if p := u.Provider(t.Context()); p.Name != "busybox" || p != g.Provider(t.Context()) {
		t.Fatalf("Provider = %+v", p)
	}

	apply(t, u, "daemon", `{"shell":"/bin/sh"}`, "apk add shadow")
	apply(t, u, "games", `{"ensure":"absent"}`, "keep the group games")
	apply(t, g, "daemon", `{"gid":4000}`, "apk add shadow")

	t.Run("changes", func(t *testing.T) {
		if !strings.Contains(shell(t, "busybox --list"), "adduser") {
			t.Skip("opt-in: set MUSTER_TEST_BUSYBOX to the path of a static BusyBox that has adduser, which Debian's lacks")
		}

		testBusyBoxChanges(t, u, g)
	})
}

func testBusyBoxChanges(t *testing.T, u *users.Type, g *groups.Type) {
	snapshot := func(t *testing.T) string { return shell(t, "cat /etc/passwd /etc/group; cut -d: -f1,2 /etc/shadow") }
	resourcetest.Run(t, g, resourcetest.Case{
		ID:       "team",
		Want:     `{"gid":4000}`,
		Absent:   `{"ensure":"absent"}`,
		Snapshot: snapshot,
	})

	resourcetest.Run(t, u, resourcetest.Case{
		ID:       "web",
		Want:     `{"uid":4001,"home":"/srv/a/web","shell":"/bin/sh","fullName":"-x","groups":["adm","mail"],"password":"$6$a$b"}`,
		Other:    `{"groups":["mail","news"],"password":"$6$a$c"}`,
		Absent:   `{"ensure":"absent"}`,
		Snapshot: snapshot,
		Slow:     true,
	})

	apply(t, u, "service", `{"system":true}`, "")
	apply(t, u, "visitor", `{"home":"/opt","loginGroup":"8"}`, "")
	if got := shell(t, "id -gn service visitor; stat -c %u /opt /srv/a/web"); got != "service\nmail\n0\n4001\n" {
		t.Errorf("groups and owners of homes:\n%s", got)
	}
}
