//go:build load

package e2e

import (
	"encoding/csv"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
)

func TestQuestionsAboutFiftyHostsTakeOneCommand(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "dev")
	_, info := startDev(t, dir, "--http", testPorts(t, 1)[0], "--simulate")
	n := info.at(t, 0)
	do := func(words ...string) string {
		return n.do(info.Admin.PasswordFile, append(words, "--org", info.Organization)...)
	}
	names := func(selector string) []string {
		return strings.Fields(do("host", "list", selector, "--env", info.Environment, "--sort", "name", "-o", "name"))
	}
	c, err := n.client(info.Admin.PasswordFile)
	if err != nil {
		t.Fatal(err)
	}

	m := &machineTest{t: t, c: c, host: "web00", at: map[string]string{"org": info.Organization, "env": info.Environment}}
	m.must("platforms.create", map[string]any{
		"name":   "cloud",
		"driver": map[string]any{"className": "com.guardis.cortex.server.driver.AmazonEc2Driver"},
	}, nil)

	for _, app := range []string{"old", "new"} {
		m.must("applications.create", map[string]any{
			"name":     app,
			"packages": []any{map[string]any{"name": "nginx"}},
			"files":    []any{map[string]any{"name": "site.conf", "path": "/etc/" + app, "mode": "644"}},
		}, nil)
	}

	var old []string
	for i := range 50 {
		app := "new"
		m.host = fmt.Sprintf("web%02d", i)
		if i < 11 {
			app = "old"
			old = append(old, m.host)
		}

		m.must("hosts.create", map[string]any{"name": m.host, "platform": "cloud", "applications": []string{app}}, nil)
		m.must("host.instance.set", map[string]any{}, nil)
	}

	for _, count := range []int{10, 30, 50} {
		poll.Until(t, "the hosts to report their packages", func() bool {
			return len(names("web* state:in-sync package:nginx")) >= count
		})
	}

	// The others have 1:10.0p1-7, which is less as a string.
	want := names("web* document.packages.openssh-server:1:9.2p1-2")
	if got := names("web* package.openssh-server<9.8"); !slices.Equal(got, want) || len(got) == 0 || len(got) == 50 {
		t.Errorf("an older OpenSSH is on %v, want %v", got, want)
	}

	files, _ := filepath.Glob(filepath.Join(dir, "machines", "*", "root", "etc", "old"))
	for _, file := range files {
		if err := os.Chmod(file, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	poll.Until(t, "the drift", func() bool { return slices.Equal(names("-state:ready web*"), old) })
	out := do("drift", "list")
	t.Log("\n" + out + do("host", "list", "package.openssl<3.0.15") + do("status", "--by", "package.openssl"))
	for _, want := range append(old, "/etc/old differs on 11 hosts", "mode 0600 instead of 0644") {
		if strings.Count(out, want) != 1 {
			t.Errorf("the drift report does not contain %q once", want)
		}
	}

	if rows, err := csv.NewReader(strings.NewReader(do("drift", "list", "-l", "web0*", "-o", "csv"))).
		ReadAll(); err != nil || len(rows) != 1+10 {
		t.Errorf("the drift as CSV is %q, %v", rows, err)
	}

	poll.Until(t, "an event for each drifted host", func() bool {
		return strings.Count(do("events"), "drifted: /etc/old drifted") >= len(old)
	})
}
