//go:build lab

package repos_test

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/resource/repos"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/test/lab/guest"
)

// Locations of the test's repositories.
const (
	signed  = "[signed-by=/srv/right.asc] file:/srv/signed ./"
	trusted = "[trusted=yes] file:/srv/flat ./"
	sources = "/etc/apt/sources.list.d"
)

func TestApt(t *testing.T) {
	if !guest.Inside() {
		own := guest.NewRepo(t)
		flat := guest.NewRepo(t)
		other := guest.NewRepo(t)
		own.Add(t, guest.Deb{Name: "only-there", Version: "2"})
		flat.Add(t, guest.Deb{Name: "only-there", Version: "1"})
		right := own.Sign(t)
		wrong := other.Sign(t)
		g := guest.Boot(t, guest.Options{})
		other.Use(t, g)
		own.Copy(t, g, "/srv/signed")
		flat.Copy(t, g, "/srv/flat")
		g.Put(t, right, "/srv/right.asc", 0o644)
		g.Put(t, wrong, "/srv/wrong.asc", 0o644)
		g.RunInside(t)
		return
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	c := repos.New(m, repos.Options{LockWait: time.Minute})
	resourcetest.Run(t, c, resourcetest.Case{
		ID:       "Our repository",
		Want:     want(signed),
		Other:    want(trusted),
		Absent:   `{"ensure":"absent"}`,
		Snapshot: snapshot,
		Slow:     true,
		Invalid: map[string]string{
			want("file:/srv/flat\nTrusted: yes"):                 "write one line",
			want("https://joe:hush@deb.example.com s main"):      "login or password",
			want("[allow-insecure=yes] https://deb.example.com"): "not known",
		},
		BadIDs: map[string]string{"": "name of a repository", "x\ny": "name of a repository"},
	})

	t.Run("refused", func(t *testing.T) { refused(t, c) })
	t.Run("the machine's own files", func(t *testing.T) { ownSources(t, c) })
	t.Run("its packages can be installed", func(t *testing.T) { installs(t, m, c) })
	t.Run("a conflicting edit", func(t *testing.T) { conflictingEdit(t, c) })
	t.Run("cut off", cutOff)
	t.Run("watch", func(t *testing.T) { watches(t, c) })
}

func TestApt3SaysWhyItRejectsASignature(t *testing.T) {
	if !guest.Inside() {
		own := guest.NewRepo(t)
		own.Add(t, guest.Deb{Name: "only-there", Version: "2"})
		own.Sign(t)
		g := guest.Boot(t, guest.Options{System: guest.Debian13})
		own.Copy(t, g, "/srv/signed")
		g.Put(t, guest.NewRepo(t).Sign(t), "/srv/wrong.asc", 0o644)
		g.RunInside(t)
		return
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	location := want("[signed-by=/srv/wrong.asc] file:/srv/signed ./")
	_, err = repos.New(m, repos.Options{}).Apply(t.Context(), "site", json.RawMessage(location))
	t.Log(err)
	if err == nil || !strings.Contains(err.Error(), "Missing key") || !strings.Contains(err.Error(), "another key") {
		t.Error("the error doesn't say that the key is wrong")
	}
}

func want(location string) string {
	b, _ := json.Marshal(map[string]string{"location": location})
	return string(b)
}

// snapshot returns all files of apt's configuration.
func snapshot(t *testing.T) string {
	var b strings.Builder
	err := filepath.WalkDir("/etc/apt", func(name string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}

		text, err := os.ReadFile(name)
		b.WriteString(name + "\n" + string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	return b.String()
}

func apply(t *testing.T, c resource.Type, id, want string) resource.Diff {
	t.Helper()
	d, err := c.Apply(t.Context(), id, json.RawMessage(want))
	if err != nil {
		t.Fatalf("Apply(%s, %s): %v", id, want, err)
	}

	return d
}

func refused(t *testing.T, c *repos.Type) {
	before := snapshot(t)
	for location, text := range map[string]string{
		"[signed-by=/srv/wrong.asc] file:/srv/signed": "public key is not available",
		"[signed-by=/srv/none.asc] file:/srv/signed":  "make it a file of the application",
		"file:/srv/signed":                            "public key is not available",
		"file:/srv/flat":                              "does not have a Release file",
		"file:/srv/nowhere":                           "does not have a Release file",
		"[trusted=no] file:/srv/repo ./":              "Conflicting values set for option Trusted",
	} {
		d, err := c.Apply(t.Context(), "refused", json.RawMessage(want(location)))
		if err == nil || !strings.Contains(err.Error(), text) || !d.Empty() {
			t.Errorf("Apply(%s) = %v, %v, want %q", location, d, err, text)
		}

		t.Log(err)
	}

	if _, err := c.Apply(t.Context(), "refused", nil); err == nil || !strings.Contains(err.Error(), "specify one") {
		t.Errorf("Apply without a location: %v", err)
	}

	if after := snapshot(t); after != before {
		t.Errorf("something changed:\n%s\nbefore:\n%s", after, before)
	}
}

// conflictingEdit edits a repository so that it works alone, but disagrees with another source.
func conflictingEdit(t *testing.T, c *repos.Type) {
	apply(t, c, "first", want(signed))
	defer apply(t, c, "first", `{"ensure":"absent"}`)
	apply(t, c, "second", want(trusted))
	defer apply(t, c, "second", `{"ensure":"absent"}`)

	conflicting := want("[trusted=yes signed-by=/srv/right.asc] file:/srv/signed ./")
	_, err := c.Apply(t.Context(), "second", json.RawMessage(conflicting))
	if err == nil || !strings.Contains(err.Error(), "Conflicting values") {
		t.Errorf("Apply = %v, want a conflict", err)
	}

	if d := apply(t, c, "second", want(trusted)); !d.Empty() {
		t.Errorf("the refused edit has changed the repository: %v", d)
	}

	// A repository doesn't conflict with its own previous version.
	apply(t, c, "first", conflicting)
}

func ownSources(t *testing.T, c *repos.Type) {
	const stanza = "Types: deb\nURIs: file:/srv/flat\nSuites: ./\nTrusted: yes\n"
	own := filepath.Join(sources, "debian.sources")
	if err := os.WriteFile(own, []byte(stanza+"Enabled: no\n\n"+stanza), 0o644); err != nil {
		t.Fatal(err)
	}

	defer os.Remove(own)

	if _, err := c.Apply(t.Context(), "debian", json.RawMessage(want(signed))); err == nil ||
		!strings.Contains(err.Error(), "another name") {
		t.Errorf("Apply over the machine's own sources: %v", err)
	}

	if d := apply(t, c, "debian", `{"ensure":"absent"}`); !d.Empty() {
		t.Errorf("the machine's own sources were removed: %v", d)
	}

	if _, err := os.Stat(own); err != nil {
		t.Error(err)
	}

	if err := os.WriteFile(own, []byte(stanza), 0o644); err != nil {
		t.Fatal(err)
	}

	if d := apply(t, c, "debian", want(trusted)); !d.Empty() {
		t.Errorf("an equivalent file was not accepted: %v", d)
	}
}

func installs(t *testing.T, m *sys.Machine, c *repos.Type) {
	p := packages.New(m, packages.Options{LockWait: time.Minute})
	for location, version := range map[string]string{trusted: "1", signed: "2"} {
		apply(t, c, "new", want(location))
		apply(t, p, "only-there", `{"version":"`+version+`"}`)
		if s, err := p.Read(t.Context(), "only-there"); err != nil || s["version"] != version {
			t.Errorf("from %s: %v, %v", location, s, err)
		}

		apply(t, c, "new", `{"ensure":"absent"}`)
		if out, err := exec.Command("apt-get", "update").CombinedOutput(); err != nil {
			t.Errorf("apt-get update: %v\n%s", err, out)
		}
	}
}

// cutOff interrupts Apply at several points and applies again.
func cutOff(t *testing.T) {
	power := errors.New("cut off")
	for _, at := range []struct {
		op    sys.Op
		after int
	}{{sys.OpRename, 0}, {sys.OpExec, 1}, {sys.OpRemove, 0}, {sys.OpWrite, 1}, {sys.OpRename, 1}} {
		seen := 0
		m, err := sys.New(sys.Options{Before: func(op sys.Op, _ string) error {
			if op == at.op {
				seen++
			}

			if seen == at.after+1 { // every later call fails
				return power
			}

			return nil
		}})
		if err != nil {
			t.Fatal(err)
		}

		c := repos.New(m, repos.Options{LockWait: time.Minute})
		if _, err := c.Apply(t.Context(), "cut", json.RawMessage(want(signed))); !errors.Is(err, power) {
			t.Errorf("%v: Apply = %v", at, err)
		}

		if _, err := os.Stat(filepath.Join(sources, "cut.sources")); err == nil {
			t.Errorf("%v: the file is there already", at)
		}

		seen = 100
		apply(t, c, "cut", want(signed))
		apply(t, c, "cut", `{"ensure":"absent"}`)
		if rest, _ := filepath.Glob(filepath.Join(sources, ".*")); len(rest) > 0 {
			t.Errorf("%v: %v is left", at, rest)
		}
	}
}

func watches(t *testing.T, c *repos.Type) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	changes := make(chan string, 1000)
	ended := make(chan error, 1)
	go func() { ended <- c.Watch(ctx, []string{"a b", "other"}, func(id string) { changes <- id }) }()
	wants := []string{want(trusted), `{"ensure":"absent"}`}
	for n := 0; len(changes) == 0 && ctx.Err() == nil; n++ {
		apply(t, c, "a b", wants[n%2])
	}

	select {
	case id := <-changes:
		if id != "a b" {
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
