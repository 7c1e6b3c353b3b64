//go:build lab

// Package managers tests packages and repositories against each real package manager. A test runs on a private overlay
// of this machine's root directory, which it turns into a machine of that manager, so that the tools are called as in
// production.
package managers

import (
	"encoding/json"
	"flag"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/ownership"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/resource/repos"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
)

const insideVariable = "MUSTER_INSIDE_OVERLAY"

func inside() bool { return os.Getenv(insideVariable) != "" }

// runInside runs the calling test again on an overlay.
func runInside(t *testing.T, agent string) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	cmd := exec.CommandContext(t.Context(), "unshare", "--mount", "--net", "--pid", "--kill-child",
		"sh", "testdata/enter.sh", t.TempDir(), agent, self, "-test.v", "-test.run", t.Name(), "-test.timeout",
		flag.Lookup("test.timeout").Value.String())
	cmd.Env = append(os.Environ(), insideVariable+"=1", "HOME=/root", "TMPDIR=/tmp", "PATH="+sys.SearchPath)
	out, err := cmd.CombinedOutput()
	t.Logf("on the overlay:\n%s", out)
	if err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()) {
		t.Fatalf("the test on the overlay failed: %v", err)
	}
}

// machine is the overlay, with a signed repository at url.
type machine struct {
	*testing.T
	manager, url string
	sys          *sys.Machine
	packages     *packages.Type
	repos        *repos.Type
}

func newMachine(t *testing.T, manager string) machine {
	server := httptest.NewServer(http.FileServer(http.Dir("/srv")))
	t.Cleanup(server.Close)
	s, err := sys.New(sys.Options{})
	m := machine{t, manager, server.URL + "/repo", s, packages.New(s, packages.Options{}), repos.New(s, repos.Options{})}
	m.must(err)
	m.sh("prepare")
	return m
}

func (m machine) with(t *testing.T) machine {
	m.T = t
	return m
}

func (m machine) must(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

// sh runs a script that may call the functions in testdata.
func (m machine) sh(script string) string {
	m.Helper()
	out, err := exec.Command("sh", "-c", "cd /srv/testdata; . ./common.sh; . ./"+m.manager+".sh; "+script).CombinedOutput()
	if err != nil {
		m.Fatalf("%s: %v\n%s", script, err, out)
	}

	return strings.TrimSpace(string(out))
}

func (m machine) prints(script, want string) {
	m.Helper()
	if got := m.sh(script); got != want {
		m.Fatalf("%s printed %q, want %q", script, got, want)
	}
}

// has requires exactly these packages: "app 1.0 lib 1.0".
func (m machine) has(list string) {
	m.Helper()
	m.prints("listing | sort | xargs", list)
}

func (m machine) try(c resource.Type, id, want string) error {
	_, err := c.Apply(m.Context(), id, json.RawMessage(want))
	return err
}

func (m machine) apply(id, want string) {
	m.Helper()
	m.must(m.try(m.packages, id, want))
}

func (m machine) fails(err error, text string) {
	m.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		m.Fatalf("error = %v, want one with %q", err, text)
	}

	m.Log(err)
}

// refuses requires that the dry run refuses a change.
func (m machine) refuses(id, want, text string) {
	m.Helper()
	m.fails(m.packages.Preview(m.Context(), id, json.RawMessage(want)), text)
}

func step(resourceType, id, want string) *wire.Step {
	monitor := true
	return &wire.Step{
		Type:     resourceType,
		Resource: id,
		Verb:     wire.VerbApply,
		Want:     json.RawMessage(want),
		Monitor:  &monitor,
	}
}

// install applies steps and records them as the agent does. The result releases the first n of them.
func (m machine) install(steps ...*wire.Step) (uninstall func(n int)) {
	m.Helper()
	ctx := m.Context()
	ledger, err := ownership.Open(m.TempDir(), slog.New(slog.DiscardHandler))
	m.must(err)
	all := map[string]resource.Type{"packages": m.packages, "files": files.New(m.sys, files.Options{})}
	unwatched := func(string, string) json.RawMessage { return nil }
	change := ledger.Change(all, unwatched, "install", steps)
	change.Begin(ctx, -1)
	for i, s := range steps {
		m.must(change.Reach(ctx, i))
		_, err := all[s.Type].Apply(change.WithPeers(ctx, s.Type), s.Resource, s.Want)
		m.must(err)
		change.AfterApply(ctx, i)
	}

	return func(n int) {
		m.Helper()
		var releases []*wire.Step
		for _, s := range slices.Backward(steps[:n]) {
			releases = append(releases, &wire.Step{Type: s.Type, Resource: s.Resource, Verb: wire.VerbRelease})
		}

		change := ledger.Change(all, unwatched, "uninstall", releases)
		for i := range releases {
			plan, err := change.Release(ctx, i)
			m.must(err)
			if plan.Do != nil {
				m.must(plan.Do(ctx))
			}
		}
	}
}
