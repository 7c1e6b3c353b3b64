//go:build lab

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

// The disk of a server becomes full. The server stops and logs what to do. With free space it starts again and has all
// acknowledged writes.
func TestServerStopsWhenDiskIsFull(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=48m"); err != nil { // each file of the log takes 16 MB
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
	const before = 10
	for i := range before {
		n.do(pw, "organization", "create", fmt.Sprint("before", i))
	}
	ballast := filepath.Join(disk, "ballast")
	f, err := os.Create(ballast)
	if err != nil {
		t.Fatal(err)
	}
	for chunk := make([]byte, 4096); err == nil; {
		_, err = f.Write(chunk)
	}
	f.Close()
	acked := before
	for ; acked < 2000; acked++ {
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout) // it also ends with the server
		body := map[string]string{"name": fmt.Sprint("org", acked), "description": strings.Repeat("x", 128<<10)}
		err := c.Call(ctx, client.Op{Name: "organizations.create", Body: body}, nil)
		cancel()
		if err != nil {
			if code := model.CodeOf(err); code != model.Unknown && code != model.Unavailable && code != model.Internal && !client.IsUnreachable(err) {
				t.Errorf("the write to a full disk: %v (%s)", err, code)
			}
			break
		}
	}
	if code := n.wait(); code == 0 || !strings.Contains(n.stderr.String(), "make room") {
		t.Errorf("the server ended with %d", code)
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	n.start().waitLogin(pw)
	names := strings.Fields(n.do(pw, "organization", "list", "-o", "name"))
	if len(names) < acked || len(names) > acked+1 {
		t.Errorf("%d organizations were acknowledged, %d exist", acked, len(names))
	}
	t.Logf("%d acknowledged", acked)
}
