package ownership

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/files"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
)

// machine has real files below a root directory.
type machine struct {
	*testing.T
	root, state string
	files       resource.Type
	operations  int
}

func newMachine(t *testing.T) *machine {
	m := &machine{T: t, root: t.TempDir(), state: t.TempDir()}
	s, err := sys.New(sys.Options{
		Root:         m.root,
		Unprivileged: true,
		Before: func(sys.Op, string) error {
			m.operations++
			return nil
		},
	})

	m.must(err)
	t.Cleanup(func() { _ = s.Close() })
	m.files = files.New(s, files.Options{})
	return m
}

func (m *machine) must(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

func (m *machine) write(name, text string) { m.must(os.WriteFile(m.root+name, []byte(text), 0o644)) }

func (m *machine) expect(name, want string) {
	m.Helper()
	if got, _ := os.ReadFile(m.root + name); string(got) != want {
		m.Errorf("%s has %q, want %q", name, got, want)
	}
}

// begin opens the ledger, as an agent that starts does, and records the files of an order.
func (m *machine) begin(order string, journaled int, verb wire.Verb, names ...string) *Change {
	l, err := Open(m.state, slog.New(slog.DiscardHandler))
	m.must(err)
	var steps []*wire.Step
	watch := verb == wire.VerbApply
	for _, name := range names {
		steps = append(steps, &wire.Step{Type: "files", Resource: name, Verb: verb, Monitor: &watch})
	}

	c := l.Change(resource.Set{"files": m.files}, func(_, _ string) json.RawMessage { return nil }, order, steps)
	c.Begin(m.Context(), journaled)
	m.must(l.Sync())
	return c
}

func (m *machine) end(c *Change) {
	results := make([]wire.StepResult, len(c.steps))
	for i := range results {
		m.must(c.Reach(m.Context(), i))
		results[i].Status = wire.StatusOK
	}

	c.End(m.Context(), results)
	m.must(c.ledger.Sync())
	m.must(c.ledger.Collect())
}

func (m *machine) release(names ...string) error {
	c := m.begin("release", -1, wire.VerbRelease, names...)
	for i := range names {
		p, err := c.Release(m.Context(), i)
		if err == nil && p.Do != nil {
			err = p.Do(m.Context())
		}

		if err != nil {
			return err
		}
	}

	m.end(c)
	return nil
}

func TestOwnStateIsNotTheOriginalAfterCrash(t *testing.T) {
	m := newMachine(t)
	names := []string{"/old", "/new", "/later"}
	m.write("/old", "original")
	m.begin("1", -1, wire.VerbApply, names...)
	m.write("/old", "ours")
	m.write("/new", "ours")
	m.write("/later", "written while the agent was down")
	m.end(m.begin("1", 1, wire.VerbApply, names...))
	m.write("/later", "ours")
	m.must(m.release(names...))
	m.expect("/old", "original")
	m.expect("/new", "")
	m.expect("/later", "written while the agent was down")
	if left, _ := os.ReadDir(m.state); len(left) != 1 {
		t.Errorf("copies remain: %v", left)
	}
}

func TestNothingIsDestroyedWithoutRecord(t *testing.T) {
	m := newMachine(t)
	m.end(m.begin("1", -1, wire.VerbApply, "/a"))
	data, err := os.ReadFile(filepath.Join(m.state, recordsFile))
	m.must(err)
	m.must(os.WriteFile(filepath.Join(m.state, recordsFile),
		[]byte(strings.Replace(string(data), "/a", "/b", 1)+"torn"), 0o600))
	m.end(m.begin("2", -1, wire.VerbApply, "/c"))
	for _, name := range []string{"/a", "/b", "/c"} {
		m.write(name, "text")
	}

	m.must(m.release("/a", "/b", "/c"))
	m.expect("/a", "text")
	m.expect("/b", "text")
	m.expect("/c", "")
}

func TestDamagedCopyIsNotRestored(t *testing.T) {
	m := newMachine(t)
	m.write("/a", "original")
	m.end(m.begin("1", -1, wire.VerbApply, "/a"))
	m.write("/a", "ours")
	m.must(os.Truncate(filepath.Join(m.state, wire.Digest([]byte("original"))), 3))
	if err := m.release("/a"); err == nil || !strings.Contains(err.Error(), "is damaged") {
		t.Errorf("got %v", err)
	}

	m.expect("/a", "ours")
}

func TestHugeFileIsNotTakenOver(t *testing.T) {
	m := newMachine(t)
	m.write("/a", "")
	m.must(os.Truncate(m.root+"/a", 1<<32))
	if err := m.begin("1", -1, wire.VerbApply, "/a").Reach(t.Context(), 0); err == nil ||
		!strings.Contains(err.Error(), "move it away") {
		t.Errorf("got %v", err)
	}
}

func TestApplyingAgainReadsAndWritesNothing(t *testing.T) {
	m := newMachine(t)
	names := make([]string, 10_000)
	for i := range names {
		names[i] = fmt.Sprint("/", i)
	}

	m.end(m.begin("1", -1, wire.VerbApply, names...))
	before, err := os.Stat(filepath.Join(m.state, recordsFile))
	m.must(err)
	m.operations = 0
	m.end(m.begin("2", -1, wire.VerbApply, names...))
	after, err := os.Stat(filepath.Join(m.state, recordsFile))
	m.must(err)
	if m.operations > 0 || !os.SameFile(before, after) || before.Size() != after.Size() {
		t.Errorf("%d operations; the records had %d bytes and have %d", m.operations, before.Size(), after.Size())
	}
}

func FuzzRecord(f *testing.F) {
	f.Add([]byte(`{"collection":"files","id":"/a","added":true}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		line := appendLine(nil, body)
		decode(body)
		decode(line)
		if _, ok := decode(line[:len(line)-1]); ok {
			t.Errorf("a torn line was accepted: %q", line)
		}
	})
}
