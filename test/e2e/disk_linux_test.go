//go:build lab

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
)

// The disk of a server becomes full. The server first refuses new data but deletes, then stops and logs what to do.
// With free space it starts again and has all acknowledged writes.
func TestServerStopsWhenDiskIsFull(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=48m"); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("mounting a small disk: %v", err)
		}

		t.Skipf("a small disk cannot be mounted here (root is needed): %v", err)
	}

	t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
	n := newNode(t, "n1", "--data", filepath.Join(disk, "data"))
	n.data = filepath.Join(disk, "data")
	n.start().waitLogin(n.passwordFile())
	pw := n.passwordFile()
	c, err := n.client(pw)
	if err != nil {
		t.Fatal(err)
	}

	describe := func(route string, size int) error {
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout) // it also ends with the server
		defer cancel()

		op := client.Op{Name: route, Body: map[string]string{"name": "kept", "description": strings.Repeat("x", size)}}
		if route == "organizations.update" {
			op.Params = map[string]string{"org": "kept"}
		}

		return c.Call(ctx, op, nil)
	}

	acked := 128 << 10
	if err := describe("organizations.create", acked); err != nil {
		t.Fatal(err)
	}

	n.do(pw, "org", "create", "deleted")
	ballast := fillDisk(t, disk, 3<<20)
	poll.Until(t, "the status of a cluster that is low on space", func() bool {
		status := n.status(pw)
		return !status.Healthy && strings.Contains(fmt.Sprint(status.Warnings), "no room")
	})

	poll.Until(t, "the refusal of new data", func() bool {
		if err = describe("organizations.update", acked+12<<10); err == nil {
			acked += 12 << 10
		}

		return err != nil
	})
	if model.CodeOf(err) != model.Forbidden || !strings.Contains(err.Error(), "disk is nearly full") {
		t.Fatalf("adding data to a nearly full disk: %v", err)
	}

	n.do(pw, "org", "delete", "deleted", "--yes")

	rest := fillDisk(t, disk, 0)
	for err = nil; err == nil && acked > 64<<10; { // writes that add nothing still fill the log
		if err = describe("organizations.update", acked-20); err == nil {
			acked -= 20
		}
	}

	if code := model.CodeOf(err); code != model.Unknown && code != model.Unavailable &&
		code != model.Internal && !client.IsUnreachable(err) {
		t.Fatalf("the write to a full disk: %v (%s)", err, code)
	}

	if code := n.wait(); code == 0 || !strings.Contains(n.stderr.String(), "make room and start this node again") {
		t.Errorf("the server ended with %d", code)
	}

	if err := errors.Join(os.Remove(ballast), os.Remove(rest)); err != nil {
		t.Fatal(err)
	}

	n.start().waitLogin(pw)
	orgs, err := client.List[model.Organization](t.Context(), c, client.Op{Name: "organizations.list"})
	if err != nil || len(orgs) != 1 {
		t.Fatalf("%d organizations exist: %v", len(orgs), err)
	}

	if got := len(orgs[0].Description); got != acked && got != acked-20 {
		t.Errorf("a description of %d bytes was acknowledged, and it has %d", acked, got)
	}
}

// fillDisk creates a file that leaves some bytes of a disk free, and returns its path.
func fillDisk(t *testing.T, disk string, leave int64) string {
	t.Helper()
	var fs unix.Statfs_t
	path := filepath.Join(disk, fmt.Sprint("ballast", leave))
	err := unix.Statfs(disk, &fs)
	if err == nil {
		err = os.WriteFile(path, make([]byte, int64(fs.Bavail)*fs.Bsize-leave), 0o600)
	}

	if err != nil && !errors.Is(err, unix.ENOSPC) {
		t.Fatal(err)
	}

	return path
}
