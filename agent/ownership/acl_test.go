//go:build lab

package ownership

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/dispatch/wire"
)

func TestLostAccessControlListIsRestored(t *testing.T) {
	const name, nobody = "system.posix_acl_access", "\xff\xff\xff\xff"
	const acl = "\x02\x00\x00\x00\x01\x00\x06\x00" + nobody + "\x02\x00\x04\x00\x01\x00\x00\x00\x04\x00\x00\x00" + nobody +
		"\x10\x00\x04\x00" + nobody + "\x20\x00\x00\x00" + nobody // u::rw,u:1:r,g::-,m::r,o::-
	for _, content := range []string{"original", "ours"} {
		m := newMachine(t)
		m.write("/a", "original")
		if err := unix.Setxattr(m.root+"/a", name, []byte(acl), 0); err != nil {
			t.Skip("the file system has no access control lists:", err)
		}

		m.end(m.begin("1", -1, wire.VerbApply, "/a"))
		m.must(os.Remove(m.root + "/a")) // a file with another owner inherits nothing
		m.write("/a", content)
		m.must(m.release("/a"))
		got := make([]byte, len(acl))
		_, err := unix.Getxattr(m.root+"/a", name, got)
		if string(got) != acl {
			t.Errorf("after %s: got %q, %v", content, got, err)
		}
	}
}
