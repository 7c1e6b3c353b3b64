//go:build lab

package packages_test

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/guest"
)

func TestApt(t *testing.T) {
	if os.Getenv(installSlowVariable) != "" {
		installSlow(t)
		return
	}

	if !guest.Inside() {
		t.Parallel()
		r := guest.NewRepo(t)
		r.Add(t, guest.Deb{
			Name:    "slow",
			Version: "1",
			Scripts: map[string]string{"postinst": "#!/bin/sh\n" +
				"echo begun >>/root/slow; while [ ! -e /root/go-on ]; do sleep 0.05; done; echo words; echo done >>/root/slow\n"},
		})

		for _, v := range []string{"1.0", "2.0"} {
			r.Add(t, guest.Deb{
				Name:    "demo",
				Version: v,
				Files:   map[string]string{"/etc/demo.conf": "shipped " + v + "\n", "/usr/bin/demo": "#!/bin/sh\n"},
			})
		}

		r.Add(t, guest.Deb{Name: "demo++", Version: "1:3~rc1-1"})
		r.Add(t, deb("fan", "Recommends: idol"), deb("idol"), deb("successor"))
		r.Add(t, guest.Deb{Name: "needy", Version: "1", Depends: "not-to-be-had"})
		r.Add(t, guest.Deb{
			Name:    "sulky",
			Version: "1",
			Scripts: map[string]string{"postinst": "#!/bin/sh\ntest -e /root/may-install || { echo sulking >&2; exit 1; }\n"},
		})

		g := guest.Boot(t, guest.Options{})
		r.Use(t, g)
		g.RunInside(t)
		return
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	c := packages.New(m, packages.Options{LockWait: time.Minute})
	snapshot := func(t *testing.T) string {
		out, err := exec.Command("dpkg-query", "-W", "-f=${Package} ${Version} ${Status}\n").CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}

		return string(out)
	}

	resourcetest.Run(t, c, resourcetest.Case{
		ID:           "demo",
		Want:         `{"version":"1.0"}`,
		Other:        `{"version":"2.0"}`,
		Absent:       `{"ensure":"absent"}`,
		Snapshot:     snapshot,
		Slow:         true,
		KeepsChanges: true,
		Invalid:      map[string]string{`{"version":"1;2"}`: "version of a package"},
		BadIDs:       map[string]string{"demo-": "name of a package", "-o": "name of a package"},
	})

	t.Run("latest and configuration files", func(t *testing.T) { latest(t, c) })
	t.Run("recommends", func(t *testing.T) { recommends(machine{t, c, t.Context()}) })
	t.Run("purged", func(t *testing.T) { purged(t, c) })
	t.Run("failures", func(t *testing.T) { failures(t, c, snapshot) })
	t.Run("a dpkg that was cut off", func(t *testing.T) { cutOff(t, c) })
	t.Run("the agent is killed", func(t *testing.T) { agentKilled(t, c) })
	t.Run("watch", func(t *testing.T) { watches(t, c) })
}

// installSlowVariable is set in the process that is killed during an installation.
const installSlowVariable = "MUSTER_TEST_DOOMED"

func installSlow(t *testing.T) {
	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	_, err = packages.New(m, packages.Options{}).Apply(t.Context(), "slow", nil)
	t.Fatalf("it ended: %v", err)
}

func agentKilled(t *testing.T, c *packages.Type) {
	agent := exec.Command(os.Args[0], "-test.run", "^TestApt$")
	agent.Env = append(os.Environ(), installSlowVariable+"=1")
	if err := agent.Start(); err != nil {
		t.Fatal(err)
	}

	poll.Until(t, "the installation to begin", func() bool {
		_, err := os.Stat("/root/slow")
		return err == nil
	})

	if err := agent.Process.Kill(); err != nil {
		t.Fatal(err)
	}

	_ = agent.Wait()
	again := make(chan error, 1)
	go func() {
		_, err := c.Apply(t.Context(), "slow", nil)
		again <- err
	}()

	if err := os.WriteFile("/root/go-on", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	if err := <-again; err != nil {
		t.Errorf("Apply after the agent was killed: %v", err)
	}

	if text, _ := os.ReadFile("/root/slow"); string(text) != "begun\ndone\n" {
		t.Errorf("the package's script did not run exactly once:\n%s", text)
	}

	if s, err := c.Read(t.Context(), "slow"); err != nil || s["installed"] != true {
		t.Errorf("Read = %v, %v", s, err)
	}
}

func apply(t *testing.T, c *packages.Type, id, want string) resource.Diff {
	t.Helper()
	d, err := c.Apply(t.Context(), id, json.RawMessage(want))
	if err != nil {
		t.Fatalf("Apply(%s, %s): %v", id, want, err)
	}

	return d
}

func latest(t *testing.T, c *packages.Type) {
	apply(t, c, "demo", `{"version":"1.0"}`)
	if err := os.WriteFile("/etc/demo.conf", []byte("changed here\n"), 0o644); err != nil {
		t.Fatal(err)
	}

	d, err := c.Check(t.Context(), "demo", json.RawMessage(`{"ensure":"latest"}`))
	if err != nil || d.Expected["version"] != "2.0" || d.Observed["version"] != "1.0" {
		t.Errorf("Check = %v, %v", d, err)
	}

	apply(t, c, "demo", `{"ensure":"latest"}`)
	if s, err := c.Read(t.Context(), "demo"); err != nil || s["version"] != "2.0" || s["installed"] != true {
		t.Errorf("Read = %v, %v", s, err)
	}

	if text, _ := os.ReadFile("/etc/demo.conf"); string(text) != "changed here\n" {
		t.Errorf("the changed configuration file is now %q", text)
	}

	apply(t, c, "demo++", `{"version":"1:3~rc1-1"}`)
}

func recommends(m machine) {
	m.apply("fan", `{"recommends":false}`)
	m.hasState("not-installed", "idol")
	m.apply("fan", absent)
	m.apply("fan", `{"recommends":true}`)
	m.hasState("installed", "idol")
}

func purged(t *testing.T, c *packages.Type) {
	apply(t, c, "demo", `{"ensure":"absent"}`)
	if _, err := os.Stat("/etc/demo.conf"); err != nil {
		t.Errorf("absent took the configuration file: %v", err)
	}

	if d, err := c.Check(t.Context(), "demo", json.RawMessage(`{"ensure":"purged"}`)); err != nil || d.Empty() {
		t.Errorf("Check(purged) after absent = %v, %v", d, err)
	}

	apply(t, c, "demo", `{"ensure":"purged"}`)
	if _, err := os.Stat("/etc/demo.conf"); err == nil {
		t.Error("purged left the configuration file")
	}
}

func failures(t *testing.T, c *packages.Type, snapshot func(*testing.T) string) {
	before := snapshot(t)
	for _, x := range []struct{ id, want, text string }{
		{"no-such-package", `{}`, "does not exist in the machine's package sources"},
		{"no.such", `{}`, "does not exist in the machine's package sources"}, // a pattern for apt
		{"demo", `{"version":"9"}`, "they have 2.0, 1.0"},
		{"needy", `{}`, "needy : Depends: not-to-be-had but it is not installable"},
	} {
		d, err := c.Apply(t.Context(), x.id, json.RawMessage(x.want))
		if err == nil || !strings.Contains(err.Error(), x.text) || !d.Empty() {
			t.Errorf("Apply(%s) = %v, %v, want %q", x.id, d, err, x.text)
		}

		t.Log(err)
	}

	if snapshot(t) != before {
		t.Error("something changed")
	}

	if _, err := c.Apply(t.Context(), "sulky", nil); err == nil ||
		(!strings.Contains(err.Error(), "; sulking;") && !strings.Contains(err.Error(), ": sulking;")) {
		t.Errorf("Apply = %v", err)
	} else {
		t.Log(err)
	}

	if s, err := c.Read(t.Context(), "sulky"); err != nil || s["installed"] != false {
		t.Errorf("half installed is %v, %v", s, err)
	}

	// apt tries to configure the broken package again in both of these.
	apply(t, c, "successor", `{}`)
	apply(t, c, "successor", `{"ensure":"absent"}`)

	if err := os.WriteFile("/root/may-install", nil, 0o600); err != nil {
		t.Fatal(err)
	}

	apply(t, c, "sulky", `{}`)
}

func cutOff(t *testing.T, c *packages.Type) {
	apply(t, c, "demo", `{"ensure":"purged"}`)

	// apt takes this file as a sign of an interrupted dpkg.
	journal := "/var/lib/dpkg/updates/0000"
	out, err := exec.Command("dpkg-query", "-s", "sulky").Output()
	if err == nil {
		err = os.WriteFile(journal, out, 0o644)
	}

	if err != nil {
		t.Fatal(err)
	}

	apply(t, c, "demo", `{"version":"1.0"}`)
	if _, err := os.Stat(journal); err == nil {
		t.Error("the interrupted dpkg was not completed")
	}
}

func watches(t *testing.T, c *packages.Type) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	changes := make(chan string, 1000)
	ended := make(chan error, 1)
	go func() { ended <- c.Watch(ctx, []string{"demo"}, func(id string) { changes <- id }) }()
	wants := []string{`{"ensure":"absent"}`, `{"version":"1.0"}`}
	for n := 0; len(changes) == 0 && ctx.Err() == nil; n++ {
		apply(t, c, "demo", wants[n%2])
	}

	select {
	case id := <-changes:
		if id != "demo" {
			t.Errorf("event for %q", id)
		}
	case <-ctx.Done():
		t.Fatal("no event")
	}

	cancel()
	if err := <-ended; err != nil {
		t.Errorf("Watch = %v", err)
	}
}
