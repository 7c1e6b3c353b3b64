//go:build lab

package files_test

import (
	"encoding/json"
	"io/fs"
	"os"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
)

func TestEachSystemCallFailsOnce(t *testing.T) { suite(t, resourcetest.RunFaults) }

func TestOwners(t *testing.T) {
	if os.Geteuid() != 0 {
		if os.Getenv("CI") == "true" {
			t.Fatal("in CI this may not be skipped: it needs root")
		}

		t.Skip("it needs root")
	}

	c, dir := resourceType(t, sys.Options{})
	owner := func() (int, int) {
		var st syscall.Stat_t
		if err := syscall.Stat(dir+"/f", &st); err != nil {
			t.Fatal(err)
		}

		return int(st.Uid), int(st.Gid)
	}

	apply(t, c, "/f", `{"content":"a","owner":"1234","group":"2345","mode":"4755"}`)
	if u, g := owner(); u != 1234 || g != 2345 {
		t.Errorf("made for %d:%d", u, g)
	}

	apply(t, c, "/f", `{"content":"b"}`)
	if u, g := owner(); u != 1234 || g != 2345 {
		t.Errorf("new content changed the owner to %d:%d", u, g)
	}

	if s, _ := os.Stat(dir + "/f"); s.Mode()&fs.ModeSetuid == 0 {
		t.Error("new content cleared setuid")
	}

	if d := apply(t, c, "/f", `{"owner":"root","group":"root"}`); d.Observed["owner"] != "1234" ||
		d.Expected["owner"] != "root" {
		t.Errorf("Diff = %v", d)
	}

	if s, _ := os.Stat(dir + "/f"); s.Mode()&fs.ModeSetuid != 0 {
		t.Error("a user's program became setuid root")
	}

	apply(t, c, "/f", `{"mode":"4755"}`)
	apply(t, c, "/f", `{"owner":"1234"}`)
	if s, _ := os.Stat(dir + "/f"); s.Mode()&fs.ModeSetuid == 0 {
		t.Error("a new owner cleared the setuid that root had set")
	}

	u, _ := resourceType(t, sys.Options{Unprivileged: true})
	apply(t, u, "/f", `{"content":"x","owner":"1234"}`)
	if d, err := u.Check(t.Context(), "/f", json.RawMessage(`{"owner":"1234"}`)); err != nil || !d.Empty() {
		t.Errorf("unprivileged Check = %v, %v", d, err)
	}
}
