//go:build lab

package users_test

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/groups"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/resource/users"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/test/lab/guest"
)

const (
	hash1 = "$6$salt$IxDD3jeSOb5eB1CX5LBsqZFVkJdido3OUILO5Ifz5iwMuTS4XMS130MTSuDDl3aCI6WouIL9AjRbLCelDCy.g."
	hash2 = "$y$j9T$F5Jx5fExrKuPp53xLKQ..1$X3DX6M94c7o.9agCG9G317fhZg9SqC.5i5rd.RhAtQ7"
)

func snapshot(t *testing.T) string {
	var all strings.Builder
	for _, f := range []string{"passwd", "group", "shadow", "gshadow"} {
		text, err := os.ReadFile("/etc/" + f)
		if err != nil {
			t.Fatal(err)
		}

		all.Write(text)
	}

	return all.String()
}

func TestShadowTools(t *testing.T) {
	if !guest.Inside() {
		guest.Boot(t, guest.Options{}).RunInside(t)
		return
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	c := users.New(m, users.Options{})
	g := groups.New(m, groups.Options{})
	for _, name := range []string{"staff2", "extra", "samename"} {
		if _, err := g.Apply(t.Context(), name, nil); err != nil {
			t.Fatal(err)
		}
	}

	resourcetest.Run(t, c, resourcetest.Case{
		ID:       "alice",
		Want:     `{"uid":4321,"loginGroup":"staff2","groups":["extra","games"],"home":"/srv/alice","shell":"/bin/sh","fullName":"Alice A.","password":"` + hash1 + `"}`,
		Other:    `{"uid":4322,"loginGroup":"extra","groups":["games"],"home":"/srv/al","shell":"/bin/bash","fullName":"Al","password":"` + hash2 + `"}`,
		Absent:   `{"ensure":"absent"}`,
		Snapshot: snapshot,
		Slow:     true,
	})

	if _, err := os.Stat("/srv/alice"); err != nil {
		t.Errorf("the home is gone with the account: %v", err)
	}

	t.Run("changed home", func(t *testing.T) { changedHome(t, c) })
	t.Run("system user", func(t *testing.T) {
		if _, err := c.Apply(t.Context(), "nginx", json.RawMessage(`{"system":true}`)); err != nil {
			t.Fatal(err)
		}

		s, err := c.Read(t.Context(), "nginx")
		if err != nil || s["uid"].(int) >= 1000 || s["group"] != "nginx" {
			t.Errorf("Read = %v, %v", s, err)
		}

		if _, err := os.Stat(s["dir"].(string)); err == nil {
			t.Errorf("a home was made: %v", s["dir"])
		}
	})

	t.Run("a group of the same name", func(t *testing.T) {
		if _, err := c.Apply(t.Context(), "samename", json.RawMessage(`{"createHome":false}`)); err != nil {
			t.Fatal(err)
		}

		if s, err := c.Read(t.Context(), "samename"); err != nil || s["group"] != "samename" {
			t.Errorf("Read = %v, %v", s, err)
		}
	})

	t.Run("a uid that is taken", func(t *testing.T) {
		before := snapshot(t)
		if _, err := c.Apply(t.Context(), "bob", json.RawMessage(`{"uid":0}`)); err == nil ||
			!strings.Contains(err.Error(), "UID 0 is not unique") {
			t.Errorf("Apply = %v", err)
		}

		if snapshot(t) != before {
			t.Error("something changed")
		}
	})

	t.Run("a name of 32 letters is accepted", func(t *testing.T) {
		if _, err := c.Apply(t.Context(), strings.Repeat("u", 32), json.RawMessage(`{"createHome":false}`)); err != nil {
			t.Error(err)
		}

		if _, err := g.Apply(t.Context(), strings.Repeat("g", 32), nil); err != nil {
			t.Error(err)
		}
	})

	t.Run("a change waits for the lock of another program", waitsForLock)
	t.Run("an absent system user with a process is locked", func(t *testing.T) { locksUserWithProcess(t, c, m) })
	t.Run("watch", func(t *testing.T) { watches(t, c) })
}

func locksUserWithProcess(t *testing.T, c *users.Type, m *sys.Machine) {
	ctx := t.Context()
	absent := json.RawMessage(`{"ensure":"absent"}`)
	if out, err := exec.Command("useradd", "--uid", "440", "--expiredate", "30000", "busy").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	process := exec.CommandContext(ctx, "sleep", "600")
	process.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 440, Gid: 440}}
	original, err := c.Record(ctx, "busy", absent, nil)
	if err = errors.Join(err, process.Start()); err != nil {
		t.Fatal(err)
	}

	logsIn := func() bool { return exec.Command("su", "busy", "-c", "true").Run() == nil }
	if !logsIn() {
		t.Fatal("the user cannot log in")
	}

	for _, name := range []string{"busy", "root"} {
		if _, err := c.Apply(ctx, name, absent); err == nil ||
			strings.Contains(err.Error(), "is locked") != (name == "busy") {
			t.Errorf("Apply(%s) = %v", name, err)
		}
	}

	if d, err := c.Check(ctx, "busy", absent); err != nil || d.Empty() || logsIn() {
		t.Errorf("Check = %v, %v; the user can log in: %t", d, err, logsIn())
	}

	// Apply fails if it still runs
	_ = process.Process.Kill()
	_ = process.Wait()
	if _, err := c.Apply(ctx, "busy", absent); err != nil {
		t.Fatal(err)
	}

	plan, err := c.Restore(ctx, "busy", resource.Release{History: resource.History{Original: original}, Applied: absent})
	if err == nil && plan.Do != nil {
		err = plan.Do(ctx)
	}

	if entry, _ := m.Shadow("busy"); err != nil || entry.Expiry != "30000" || !logsIn() {
		t.Errorf("after uninstalling, the account expires on day %q: %v", entry.Expiry, err)
	}
}

func waitsForLock(t *testing.T) {
	const lock = "/etc/passwd.lock"
	attempts := 0
	m, err := sys.New(sys.Options{Before: func(op sys.Op, name string) error {
		if op == sys.OpExec && name == "useradd" {
			attempts++
			if attempts == 4 {
				return os.Remove(lock)
			}
		}

		return nil
	}})

	if err = errors.Join(err, os.WriteFile(lock, []byte("1"), 0o600)); err != nil {
		t.Fatal(err)
	}

	if _, err := users.New(m, users.Options{}).Apply(t.Context(), "patient",
		json.RawMessage(`{"createHome":false}`)); err != nil || attempts != 4 {
		t.Errorf("Apply = %v after %d attempts", err, attempts)
	}
}

func changedHome(t *testing.T, c *users.Type) {
	set := func(want string) {
		t.Helper()
		if _, err := c.Apply(t.Context(), "mover", json.RawMessage(want)); err != nil {
			t.Fatalf("Apply(%s): %v", want, err)
		}
	}

	exists := func(path string, want bool) {
		t.Helper()
		if _, err := os.Stat(path); (err == nil) != want {
			t.Errorf("%s: %v, want it to exist: %v", path, err, want)
		}
	}

	set(`{"home":"/srv/m0","createHome":false}`)
	exists("/srv/m0", false)
	set(`{"home":"/srv/m1","createHome":false}`)
	exists("/srv/m1", false)
	set(`{"home":"/srv/new/m2"}`) // there is no old one
	exists("/srv/new/m2/.profile", true)
	if err := os.WriteFile("/srv/new/m2/mine", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	set(`{"home":"/srv/newer/m3"}`)
	exists("/srv/newer/m3/mine", true)
	exists("/srv/new/m2", false)
	if out, err := exec.Command("usermod", "--home", "/usr/games", "mover").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	set(`{"home":"/srv/m4"}`) // the old one is not the user's
	exists("/usr/games", true)
	exists("/srv/m4/.profile", true)
	set(`{"home":"/srv/newer/m3"}`) // both exist
	exists("/srv/newer/m3/mine", true)
	exists("/srv/m4", true)
}

func watches(t *testing.T, c *users.Type) {
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()

	changes := make(chan string, 100)
	ended := make(chan error, 1)
	go func() { ended <- c.Watch(ctx, []string{"samename"}, func(id string) { changes <- id }) }()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	shells := []string{"/bin/sh", "/bin/bash"}
	for n := 0; ; n++ {
		select {
		case id := <-changes:
			if id != "samename" {
				t.Errorf("event for %q", id)
			}

			cancel()
			if err := <-ended; err != nil {
				t.Errorf("Watch = %v", err)
			}

			return
		case <-ctx.Done():
			t.Fatal("no event within 60 s")
		case <-tick.C:
			if out, err := exec.Command("usermod", "--shell", shells[n%2], "samename").CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		}
	}
}

func TestMembershipOnlyInGshadowIsRevoked(t *testing.T) {
	if !guest.Inside() {
		guest.Boot(t, guest.Options{}).RunInside(t)
		return
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	for _, tc := range []struct {
		c        resource.Type
		id, want string
	}{
		{users.New(m, users.Options{}), "daemon", `{"groups":[]}`},
		{groups.New(m, groups.Options{}), "games", `{"members":[]}`},
	} {
		before := snapshot(t)
		const script = "gpasswd -M daemon -A daemon games && sed -i '/^games:/s/daemon$//' /etc/group"
		if out, err := exec.Command("sh", "-c", script).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}

		if d, err := tc.c.Apply(t.Context(), tc.id, json.RawMessage(tc.want)); err != nil || d.Empty() {
			t.Errorf("%s: Apply = %v, %v", tc.c.Name(), d, err)
		}

		if snapshot(t) != before {
			t.Errorf("%s: daemon is still a member of games", tc.c.Name())
		}
	}
}
