package commands

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

func TestOutcomesOfScriptsAreReportedWithoutSecrets(t *testing.T) {
	t.Parallel()
	m, err := sys.New(sys.Options{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}

	defer m.Close()

	c := New(m)
	for _, test := range []struct{ check, run, differs, failure string }{
		{
			check: `test "$PW" = sesame-street; test "$(tr '\0' ' ' </proc/$$/cmdline | cut -d' ' -f2-)" = '-e /dev/fd/3 '`,
			run:   "false",
		},
		{check: "echo no $PW; test -e made", run: "touch made", differs: "its check exited with status 1: no ***"},
		{check: "false; true", run: "true", differs: "status 1", failure: "it ran, but then its check exited with status 1"},
		{
			check:   "false",
			run:     "echo bad $PW >&2; exit 3",
			differs: "status 1",
			failure: "its script exited with status 3: bad ***",
		},
	} {
		id := (&resourcetype.Command{Run: test.run}).ID("c")
		want := fmt.Appendf(nil,
			`{"check": %q, "run": %q, "environment": {"PW": "sesame-street"}, "_secret": {"attributes": ["environment"]}}`,
			test.check, test.run)
		d, err := resource.Check(t.Context(), c, id, want)
		if text, _ := d.Observed[resourcetype.Differs].(string); err != nil || d.Empty() != (test.differs == "") ||
			!strings.Contains(text, test.differs) {
			t.Errorf("check %s: %v, %v", test.check, d, err)
		}

		_, err = resource.Apply(t.Context(), c, id, want)
		if (err == nil) != (test.failure == "") || !strings.Contains(fmt.Sprint(err), test.failure) {
			t.Errorf("apply %s: %v", test.run, err)
		}
	}

	_, err = c.Apply(t.Context(), (&resourcetype.Command{Run: "touch ran"}).ID("c"),
		[]byte(`{"check": "sleep 600", "run": "touch ran", "timeout": 1}`))
	if _, ran := m.Lstat("/ran"); !errors.Is(err, context.DeadlineExceeded) || ran == nil {
		t.Errorf("a check that times out must be an error, and run nothing: %v", err)
	}
}

func TestGuardAndReadOnlyCheckCannotWrite(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("only root can make the mounts read-only")
	}

	m, err := sys.New(sys.Options{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}

	defer m.Close()

	const script = "mktemp; touch made"
	for _, w := range []resourcetype.Command{{Run: script, Guard: true}, {Run: "true", Check: script, ReadOnly: true}} {
		want, _ := json.Marshal(w) // it has only strings and booleans
		d, err := resource.Check(t.Context(), New(m), w.ID("c"), want)
		if text := fmt.Sprint(d.Observed); err != nil || !strings.Contains(text, "'made': Read-only file system") {
			t.Errorf("%s: %s, %v", want, text, err)
		}
	}
}
