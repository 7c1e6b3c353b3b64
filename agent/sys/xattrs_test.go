//go:build lab

package sys_test

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/sys"
)

func TestDefaultACLOfUserAppliesOnlyToOwnFiles(t *testing.T) {
	const nobody = "\xff\xff\xff\xff"
	const acl = "\x02\x00\x00\x00\x01\x00\x06\x00" + nobody + "\x02\x00\x04\x00\x01\x00\x00\x00\x04\x00\x00\x00" + nobody +
		"\x10\x00\x04\x00" + nobody + "\x20\x00\x00\x00" + nobody // u::rw,u:1:r,g::-,m::r,o::-
	dir := t.TempDir()
	if err := errors.Join(os.Chown(dir, 1, 1),
		unix.Setxattr(dir, "system.posix_acl_default", []byte(acl), 0)); err != nil {
		t.Skip("needs root and access control lists:", err)
	}

	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	for uid := range 2 {
		if err := m.WriteFile(dir+"/secret", nil, sys.Attr{Perm: 0o640, UID: uid}); err != nil {
			t.Fatal(err)
		}

		if _, err := unix.Getxattr(dir+"/secret", "system.posix_acl_access", nil); (err == nil) != (uid == 1) {
			t.Errorf("reading the ACL of a file of user %d: %v", uid, err)
		}
	}
}
