//go:build lab

package groups_test

import (
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource/groups"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/test/lab/guest"
)

func TestShadowTools(t *testing.T) {
	if !guest.Inside() {
		guest.Boot(t, guest.Options{}).RunInside(t)
		return
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	c := groups.New(m, groups.Options{})
	snapshot := func(t *testing.T) string {
		a, err1 := os.ReadFile("/etc/group")
		b, err2 := os.ReadFile("/etc/gshadow")
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}

		return string(a) + string(b)
	}

	resourcetest.Run(t, c, resourcetest.Case{
		ID:     "ops",
		Want:   `{"gid":4321,"members":["daemon","bin"]}`,
		Other:  `{"gid":4322,"members":[]}`,
		Absent: `{"ensure":"absent"}`,
		Invalid: map[string]string{
			`{"gid":-2}`:         "out of range",
			`{"gid":"1"}`:        `"gid" cannot be a string`,
			`{"members":["-x"]}`: "name of a user",
		},
		BadIDs:   map[string]string{"-x": "name of a group", "a:b": "name of a group", "": "name of a group"},
		Snapshot: snapshot,
		Slow:     true,
	})

	if _, err := c.Apply(t.Context(), "sysops", json.RawMessage(`{"system":true,"gid":-1}`)); err != nil {
		t.Fatal(err)
	}

	if s, err := c.Read(t.Context(), "sysops"); err != nil || s["gid"].(int) >= 1000 {
		t.Errorf("Read = %v, %v", s, err)
	}

	before := snapshot(t)
	if _, err := c.Apply(t.Context(), "ops", json.RawMessage(`{"gid":0}`)); err == nil ||
		!strings.Contains(err.Error(), "GID '0' already exists") {
		t.Errorf("a number that is taken = %v", err)
	}

	if _, err := c.Apply(t.Context(), "root", json.RawMessage(`{"ensure":"absent"}`)); err == nil ||
		!strings.Contains(err.Error(), "primary group") {
		t.Errorf("a group in use = %v", err)
	}

	if _, err := c.Apply(t.Context(), "ops", json.RawMessage(`{"members":["ghost"]}`)); err == nil ||
		!strings.Contains(err.Error(), `the member "ghost" does not exist`) {
		t.Errorf("a missing member = %v", err)
	}

	if snapshot(t) != before {
		t.Error("something changed")
	}
}
