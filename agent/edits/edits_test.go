package edits

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/agent/sys"
)

// rig is a store, and a machine on which everyone can write to /shared.
type rig struct {
	*Store
	t       *testing.T
	machine *sys.Machine
}

func newRig(t *testing.T) *rig {
	machine, err := sys.New(sys.Options{Root: t.TempDir()})
	r := &rig{NewStore(t.TempDir(), slog.New(slog.DiscardHandler)), t, machine}
	r.must(err)
	t.Cleanup(func() { r.must(machine.Close()) })
	r.must(machine.Mkdir("/shared", sys.Attr{Perm: 0o777, UID: -1, GID: -1}))
	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) create(name string, size int64) {
	r.must(os.WriteFile(r.machine.HostPath(name), nil, 0o755))
	r.must(os.Truncate(r.machine.HostPath(name), size))
}

func (r *rig) save(step Step, name string) (note string, _ error) {
	return r.Protect(r.t.Context(), step, func(ctx context.Context) error { return From(ctx).Save(r.machine, name) })
}

// copyOf creates a file, and returns the path of its copy.
func (r *rig) copyOf(name string, size int64) string {
	r.create(name, size)
	note, err := r.save(Step{}, name)
	r.must(err)
	return strings.TrimPrefix(note, "saved the edited file as ")
}

func (r *rig) expectExists(name string, want bool) {
	r.t.Helper()
	if _, err := os.Stat(name); (err == nil) != want {
		r.t.Errorf("%s should exist: %v, but the error is %v", name, want, err)
	}
}

func TestCopyIsPrivateAndExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		saved := r.copyOf("/f", 1)
		if info, err := os.Stat(saved); err != nil || info.Mode() != 0o600 {
			t.Fatalf("the copy is %v (error %v), want mode 0600", info, err)
		}

		go r.Run(t.Context())
		<-time.After(maxAge - pruneInterval)
		r.expectExists(saved, true)
		<-time.After(3 * pruneInterval)
		r.expectExists(saved, false)
	})
}

func TestLinksAndPipesAreNotRead(t *testing.T) {
	r := newRig(t)
	r.create("/secret", 1)
	r.must(os.Symlink("../secret", r.machine.HostPath("/shared/link")))
	r.must(os.Symlink("..", r.machine.HostPath("/shared/up")))
	r.must(syscall.Mkfifo(r.machine.HostPath("/shared/pipe"), 0o644))
	for _, name := range []string{"/shared/link", "/shared/up/secret", "/shared/pipe", "/shared", "/missing"} {
		if note, err := r.save(Step{}, name); note != "" || err != nil {
			t.Errorf("%s: the note is %q and the error %v, want neither", name, note, err)
		}
	}
}

func TestHugeFileFailsAStepUnlessAUserOrARollbackIsInvolved(t *testing.T) {
	r := newRig(t)
	r.create("/f", 1<<40)
	r.create("/shared/f", 1<<40)
	if _, err := r.save(Step{}, "/f"); err == nil {
		t.Error("root's file may be overwritten without a copy")
	}

	for name, step := range map[string]Step{"/shared/f": {}, "/f": {IsRollback: true}} {
		if note, err := r.save(step, name); err != nil || !strings.HasPrefix(note, "could not save a copy of "+name) {
			t.Errorf("%s: the note is %q and the error %v", name, note, err)
		}
	}

	r.expectExists(r.dir, false)
}

func TestUserPushesOutOnlyTheirOwnCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.limit = 256 << 10
		ofRoot := r.copyOf("/f", 200<<10)
		ofOther := filepath.Join("user-7", time.Now().UTC().Format(timeLayout), "f")
		r.must(r.write(ofOther, strings.NewReader("fix")))

		var flood []string
		for range 4 {
			<-time.After(time.Second)
			flood = append(flood, r.copyOf("/shared/f", 100<<10))
		}

		r.noteGrowth(pruneAfter)
		r.expectExists(ofRoot, true)
		r.expectExists(filepath.Join(r.dir, ofOther), true)
		for i, name := range flood {
			r.expectExists(name, i >= 2)
		}
	})
}
