package groups_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/groups"
	"github.com/muster-hq/muster/agent/sys"
)

var (
	_ resource.Watcher = (*groups.Type)(nil)
)

func TestUnavailableUnderRoot(t *testing.T) {
	m, err := sys.New(sys.Options{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	c := groups.New(m, groups.Options{})
	_, err1 := c.Apply(t.Context(), "x", nil)
	_, err2 := c.Read(t.Context(), "x")
	for _, err := range []error{err1, err2, c.Watch(t.Context(), []string{"x"}, func(string) {})} {
		if !errors.Is(err, resource.ErrUnavailable) {
			t.Errorf("error = %v, want ErrUnavailable", err)
		}
	}
}

func FuzzCheck(f *testing.F) {
	f.Add("ops", []byte(`{"gid":1,"ensure":"absent"}`))
	m, err := sys.New(sys.Options{})
	if err != nil {
		f.Fatal(err)
	}

	c := groups.New(m, groups.Options{})
	f.Fuzz(func(t *testing.T, id string, want []byte) {
		d, err := c.Check(t.Context(), id, want)
		if err == nil && (id == "" || strings.HasPrefix(id, "-") || strings.ContainsAny(id, ":\n /,")) {
			t.Errorf("the name %q was let through", id)
		}

		if len(d.Expected) != len(d.Observed) {
			t.Errorf("Diff = %v", d)
		}
	})
}

func TestCheckRequiresNoAttribute(t *testing.T) {
	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	if d, err := groups.New(m, groups.Options{}).Check(t.Context(), "root", []byte(`{}`)); err != nil || !d.Empty() {
		t.Errorf("Check = %v, %v", d, err)
	}
}
