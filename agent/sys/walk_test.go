//go:build lab

package sys_test

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/sys"
)

// alice and bob are users without an account. The tests need root to give them files.
const alice, bob = 61001, 61002

// homes makes a directory of root with one of alice and one of bob in it, and a directory and a file of root beside
// them.
func homes(t *testing.T) (*sys.Machine, string) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root to make files of other users")
	}

	dir := t.TempDir()
	m, err := sys.New(sys.Options{})
	if err != nil {
		t.Fatal(err)
	}

	put(t, dir+"/etc/profile.d/x.sh", "root's", 0o600)
	for name, uid := range map[string]int{"alice": alice, "bob": bob} {
		put(t, dir+"/"+name+"/own/file", name, 0o600)
		give(t, uid, dir+"/"+name, dir+"/"+name+"/own", dir+"/"+name+"/own/file")
	}

	return m, dir
}

func give(t *testing.T, uid int, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.Lchown(name, uid, uid); err != nil {
			t.Fatal(err)
		}
	}
}

// link makes a link of a user.
func link(t *testing.T, uid int, target, name string) string {
	t.Helper()
	if err := os.Symlink(target, name); err != nil {
		t.Fatal(err)
	}

	give(t, uid, name)
	return name
}

func owner(t *testing.T, name string) int {
	t.Helper()
	i, err := os.Lstat(name)
	if err != nil {
		t.Fatal(err)
	}

	return int(i.Sys().(*syscall.Stat_t).Uid)
}

// TestUserCannotRedirectAgent tries every operation through what an unprivileged user may put above a managed path.
func TestUserCannotRedirectAgent(t *testing.T) {
	m, dir := homes(t)
	home := dir + "/alice"
	if err := os.Rename(dir+"/bob/own", home+"/moved"); err != nil { // as if alice could move it
		t.Fatal(err)
	}

	for what, at := range map[string]string{
		"a link to a directory of root":    link(t, alice, dir+"/etc/profile.d", home+"/abs"),
		"a relative link":                  link(t, alice, "../etc/profile.d", home+"/rel"),
		"a link to a link":                 link(t, alice, "abs", home+"/chain"),
		"a directory above the link":       link(t, alice, "../etc", home+"/up") + "/profile.d",
		"a link to the root":               link(t, alice, "/", home+"/root") + dir + "/etc/profile.d",
		"a link in a directory of root":    link(t, alice, "etc/profile.d", dir+"/planted"),
		"a link of root that alice moved":  link(t, 0, dir+"/etc/profile.d", home+"/roots"),
		"a directory of somebody else":     home + "/moved",
		"a link in a directory below hers": link(t, alice, dir+"/etc/profile.d", home+"/own/deep"),
	} {
		attr := sys.Attr{Perm: 0o777, UID: alice, GID: alice}
		calls := map[string]error{
			"write":    m.WriteFile(at+"/new", []byte("x"), attr),
			"mkdir":    m.Mkdir(at+"/d", attr),
			"mkdirall": m.MkdirAll(at + "/d/e"),
			"chown":    m.Chown(at+"/x.sh", alice, alice),
			"chmod":    m.Chmod(at+"/x.sh", 0o666),
			"remove":   m.Remove(at + "/x.sh"),
		}

		_, calls["lstat"] = m.Lstat(at + "/x.sh")
		_, calls["digest"] = m.Digest(t.Context(), at+"/x.sh")
		_, _, calls["read"] = m.OpenContent(at + "/x.sh")
		for call, err := range calls {
			if !errors.Is(err, sys.ErrUnsafePath) {
				t.Errorf("%s through %s: %v", call, what, err)
			}
		}
	}

	if files, _ := os.ReadDir(dir + "/etc/profile.d"); len(files) != 1 || owner(t, dir+"/etc/profile.d/x.sh") != 0 ||
		owner(t, dir+"/etc/profile.d") != 0 {
		t.Errorf("root's directory was changed: %v", files)
	}

	if _, _, err := m.OpenContent(link(t, alice, "../etc/profile.d/x.sh", home+"/file")); !errors.Is(err,
		sys.ErrUnsafePath) {
		t.Errorf("read a file through a link of alice: %v", err)
	}
}

// TestUserCannotGetWhatOthersOwn gives alice what she put in place of a described file or directory.
func TestUserCannotGetWhatOthersOwn(t *testing.T) {
	m, dir := homes(t)
	home := dir + "/alice"
	put(t, home+"/backup/shadow", "root's", 0o644)
	if err := os.Chmod(home+"/backup", 0o700); err != nil {
		t.Fatal(err)
	}

	if err := os.Link(dir+"/etc/profile.d/x.sh", home+"/hard"); err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{home + "/backup", home + "/hard"} {
		if err := m.Chown(name, alice, alice); !errors.Is(err, sys.ErrUnsafePath) || owner(t, name) != 0 {
			t.Errorf("chown %s: %v", name, err)
		}

		if err := m.Chmod(name, 0o777); !errors.Is(err, sys.ErrUnsafePath) {
			t.Errorf("chmod %s: %v", name, err)
		}

		if err := m.Chmod(name, 0o400); err != nil {
			t.Errorf("removing permissions of %s: %v", name, err)
		}
	}

	// A link at the last part is the object itself.
	if err := m.Chown(link(t, alice, dir+"/etc", home+"/last"), bob, bob); err != nil || owner(t, dir+"/etc") != 0 {
		t.Errorf("chown of a link: %v, /etc belongs to %d", err, owner(t, dir+"/etc"))
	}
}

// TestOrdinaryPathsInHomes checks what people describe in the directories of users.
func TestOrdinaryPathsInHomes(t *testing.T) {
	m, dir := homes(t)
	home := dir + "/alice"
	link(t, 0, "alice", dir+"/www") // root's link beside it
	for _, at := range []string{home, dir + "/www"} {
		if err := m.MkdirAll(at + "/a/b"); err != nil || owner(t, at+"/a/b") != alice {
			t.Fatalf("directories of alice: %v", err)
		}

		if err := m.WriteFile(at+"/a/b/f", []byte("text"), sys.Attr{Perm: 0o644, UID: -1, GID: -1}); err != nil {
			t.Errorf("a file of root: %v", err)
		}

		if _, err := m.Digest(t.Context(), at+"/a/b/f"); err != nil {
			t.Errorf("read a file of root: %v", err)
		}

		if err := errors.Join(m.Chown(at+"/own", -1, 0), m.Chmod(at+"/own", 0o755), m.Remove(at+"/a/b/f")); err != nil {
			t.Error(err)
		}
	}

	if err := m.Mkdir(dir+"/new", sys.Attr{Perm: 0o750, UID: bob, GID: bob}); err != nil || owner(t, dir+"/new") != bob {
		t.Errorf("a directory for bob: %v", err)
	}

	if _, err := m.Lstat(link(t, 0, "loop", dir+"/loop") + "/x"); !errors.Is(err, syscall.ELOOP) {
		t.Errorf("a loop: %v", err)
	}

	if _, err := m.Lstat(dir + "/none/x"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing directory: %v", err)
	}
}

// TestHugeFileIsNotRead checks that a file with holes does not block the agent.
func TestHugeFileIsNotRead(t *testing.T) {
	m, dir := machine(t, nil)
	f, err := os.Create(filepath.Join(dir, "huge"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	if err := f.Truncate(15 << 40); err != nil {
		t.Skipf("this file system has no files of 15 TiB: %v", err)
	}

	start := time.Now()
	if _, err := m.Digest(t.Context(), "/huge"); !errors.Is(err, sys.ErrTooLarge) {
		t.Errorf("after %s: %v", time.Since(start), err)
	}
}

// TestFileKeepsAccessControlList checks that a new content does not lose what an administrator granted, and grants
// nothing to others.
func TestFileKeepsAccessControlList(t *testing.T) {
	m, dir := homes(t)
	put(t, dir+"/f", "old", 0o640)
	put(t, dir+"/alice/f", "old", 0o640)
	give(t, alice, dir+"/alice/f")

	// user::rw- user:61002:r-- group::r-- mask::r-- other::---, as in the kernel's posix_acl_xattr.h
	acl := []byte{
		2, 0, 0, 0, 1, 0, 6, 0, 255, 255, 255, 255, 2, 0, 4, 0, 0x4a, 0xee, 0, 0, 4, 0, 4, 0, 255, 255,
		255, 255, 16, 0, 4, 0, 255, 255, 255, 255, 32, 0, 0, 0, 255, 255, 255, 255,
	}

	const key = "system.posix_acl_access"
	for _, name := range []string{dir + "/f", dir + "/alice/f"} {
		if err := errors.Join(unix.Setxattr(name, key, acl, 0),
			unix.Setxattr(name, "user.note", []byte("kept"), 0)); err != nil {
			t.Skipf("the file system of %s has no access control lists: %v", dir, err)
		}

		if err := m.WriteFile(name, []byte("new"), sys.Attr{Perm: 0o640, UID: 0, GID: 0}); err != nil {
			t.Fatal(err)
		}
	}

	got := make([]byte, 100)
	if n, err := unix.Getxattr(dir+"/f", key, got); err != nil || !bytes.Equal(got[:n], acl) {
		t.Errorf("access control list %v, %v", got[:max(n, 0)], err)
	}

	if n, err := unix.Getxattr(dir+"/f", "user.note", got); err != nil || string(got[:n]) != "kept" {
		t.Errorf("attribute %q, %v", got[:max(n, 0)], err)
	}

	if _, err := unix.Getxattr(dir+"/alice/f", key, got); !errors.Is(err, unix.ENODATA) {
		t.Errorf("a file that was alice's grants access: %v", err)
	}
}

// TestMountedFileIsWritten checks a file that cannot be replaced, like /etc/hosts in a container.
func TestMountedFileIsWritten(t *testing.T) {
	m, dir := homes(t)
	put(t, dir+"/outside", "a longer old text", 0o644)
	put(t, dir+"/hosts", "", 0o644)
	if err := unix.Mount(dir+"/outside", dir+"/hosts", "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}

	defer unix.Unmount(dir+"/hosts", unix.MNT_DETACH) //nolint:errcheck // the directory of the test goes away

	if err := m.WriteFile(dir+"/hosts", []byte("new"), sys.Attr{Perm: 0o600, UID: bob, GID: -1}); err != nil {
		t.Fatal(err)
	}

	if i, err := m.Lstat(dir + "/hosts"); err != nil ||
		read(t, dir+"/outside") != "new" || i.Perm != 0o600 || i.UID != bob {
		t.Errorf("%q, %+v, %v", read(t, dir+"/outside"), i, err)
	}

	if _, err := os.Stat(dir + "/hosts"); err != nil {
		t.Error(err)
	}

	if left, _ := filepath.Glob(dir + "/.muster-*"); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}
