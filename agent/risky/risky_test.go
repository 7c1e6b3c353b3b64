package risky

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/archives"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/resource/git"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
)

// fixture is a trial on a machine whose files /a and /b contain "old".
type fixture struct {
	*Trial
	t    *testing.T
	root string
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, root: t.TempDir()}
	system, err := sys.New(sys.Options{Root: f.root, Unprivileged: os.Geteuid() != 0})
	f.must(err)
	t.Cleanup(func() { system.Close() })
	m := &Machine{
		Log:   slog.New(slog.DiscardHandler),
		State: t.TempDir(),
		Types: resource.Set{"files": files.New(system, files.Options{})},
	}

	f.Trial = m.Open("order", "change 1", nil)
	f.must(errors.Join(os.WriteFile(f.root+"/a", []byte("old"), 0o600), os.WriteFile(f.root+"/b", []byte("old"), 0o600)))
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// change runs a step that writes "new".
func (f *fixture) change(num int, name string, risky bool) error {
	s := wire.Step{Type: "files", Resource: name, Verb: wire.VerbApply, Want: json.RawMessage(`{"content":"new"}`)}
	if risky {
		s.Risky = &wire.Risky{Timeout: 3600}
	}

	if err := f.Before(f.t.Context(), num, s, nil); err != nil {
		return err
	}

	_, err := f.m.Types.Get("files").Apply(f.t.Context(), name, s.Want)
	return err
}

// expect checks the contents of both files, and a part of the stored record.
func (f *fixture) expect(contents, record string) {
	f.t.Helper()
	a, _ := os.ReadFile(filepath.Join(f.root, "a"))
	b, _ := os.ReadFile(filepath.Join(f.root, "b"))
	r, err := ReadRecord(f.m.State)
	if string(a)+" "+string(b) != contents || err != nil || !strings.Contains(r.String(), record) {
		f.t.Errorf("files %q %q, record %q, %v; want %q and %q", a, b, r, err, contents, record)
	}
}

func TestFailureBeforeFirstRiskyStepUndoesNothing(t *testing.T) {
	f := newFixture(t)
	f.must(f.change(0, "/a", false))
	f.must(f.Confirm(t.Context(), Rejection{Reason: "task 1 failed"}, nil))
	f.expect("new old", "")
}

func TestResumedTrialKeepsItsSnapshotsAndDeadline(t *testing.T) {
	f := newFixture(t)
	f.must(errors.Join(f.change(0, "/a", false), f.change(1, "/b", true)))
	deadline := f.Deadline
	f.must(f.m.Recover(t.Context(), "order"))
	f.Trial = f.m.Open("order", "", nil)
	f.must(f.change(1, "/b", true))
	if f.Deadline != deadline {
		t.Error("a repeated step moved the deadline")
	}

	f.must(f.Confirm(t.Context(), Rejection{Reason: "task 2 failed"}, nil))
	f.expect("old old", "undone: task 2 failed\nput back: /b, /a")
}

func TestGuardOverrulesAgentThatHangs(t *testing.T) {
	f := newFixture(t)
	f.must(f.change(0, "/a", true))
	f.Latest = 0
	f.must(errors.Join(f.m.save(&f.Record), f.m.RunGuard(t.Context())))
	if err := f.change(1, "/b", false); !errors.Is(err, ErrNotBegun) {
		t.Errorf("a step after undoing: %v", err)
	}

	f.must(f.Confirm(t.Context(), Rejection{}, nil))
	f.expect("old old", "did not confirm the change in time")
}

func TestInterruptedUndoIsCompleted(t *testing.T) {
	f := newFixture(t)
	f.must(f.change(0, "/a", true))
	f.Reason = "the first reason"
	f.must(errors.Join(f.m.save(&f.Record), f.m.Recover(t.Context(), "order")))
	f.expect("old old", "undone: the first reason")
}

func TestUndoContinuesAfterErrorAndReportsIt(t *testing.T) {
	f := newFixture(t)
	f.must(errors.Join(f.change(0, "/a", true), f.change(1, "/b", true),
		os.Remove(f.root+"/b"), os.Mkdir(f.root+"/b", 0o700)))
	f.must(f.Confirm(t.Context(), Rejection{Reason: "why"}, nil))
	f.expect("old ", "undone in part: why\nput back: /a\nnot undone: /b (")
}

func TestUndoReportsEditsThatAreLost(t *testing.T) {
	const archive, checkout = `{"path":"$D/app","source":"$D/`, `{"path":"$D/app","force":true,"url":"$D/origin","revision":"`
	for name, c := range map[string]struct{ resourceType, id, first, second, content, report string }{
		"archive": {
			"archives", "$D/app#a", archive + `1"}`, archive + `2"}`, "one", "(edits by hand are lost: page (content))",
		},
		"same archive": {"archives", "$D/app#a", archive + `1"}`, archive + `1"}`, "one", "not undone: archive"},
		"failed archive": {
			"archives", "$D/app#a", archive + `1"}`, archive + `gone"}`, "edited", "undone: why\nput back: archive",
		},
		"checkout": {
			"git", "$D/app", checkout + `v1"}`, checkout + `main"}`, "one",
			"not undone: checkout $D/app (edits by hand are lost: page)",
		},
		"same commit": {"git", "$D/app", checkout + `v1"}`, checkout + `v1"}`, "one", "not undone: checkout"},
		"failed fetch": {
			"git", "$D/app", checkout + `v1"}`, checkout + `gone"}`, "edited", "undone: why\nput back: checkout",
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			d := resourcetest.NewDirectory(t, c.id)
			f.m.Types = resource.Set{"archives": archives.New(d.Machine, d.Path+"/state"), "git": git.New(d.Machine)}
			d.Type = f.m.Types.Get(c.resourceType)
			d.Sh(`git init -qb main origin; cd origin; git config user.name t; git config user.email t@example.org
				echo one > page; tar cf ../1 page; git add page; git commit -qm 1; git tag v1
				echo two > page; tar cf ../2 page; git commit -qam 2`)
			d.Apply(c.first)
			d.Sh("echo edited > app/page")
			s := wire.Step{Type: c.resourceType, Resource: d.ID, Verb: wire.VerbApply, Want: []byte(d.Expand(c.second))}
			s.Risky = &wire.Risky{Timeout: 3600}
			f.must(f.Before(t.Context(), 0, s, []byte(d.Expand(c.first))))
			_, _ = d.Type.Apply(t.Context(), d.ID, s.Want) // some cases fail
			f.must(f.Confirm(t.Context(), Rejection{Reason: "why"}, nil))
			f.expect("old old", d.Expand(c.report))
			d.Expect("cat app/page", c.content)
		})
	}
}

func TestCancellationEndsTheWait(t *testing.T) {
	f := newFixture(t)
	f.must(f.change(0, "/a", true))
	f.Canceled = func() bool { return true }
	f.must(f.Confirm(t.Context(), Rejection{}, func(context.Context) error { return errors.New("cut off") }))
	f.expect("old old", CanceledReason)
}

func TestStepDoesNotBeginWithoutGuard(t *testing.T) {
	f := newFixture(t)
	system, err := sys.New(sys.Options{})
	f.must(err)
	f.m.Guard = &Guard{System: system, Argv: []string{"false"}}
	if err := f.change(0, "/a", true); !errors.Is(err, ErrNotBegun) {
		t.Errorf("a step without a guard: %v", err)
	}
}
