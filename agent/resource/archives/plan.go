package archives

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// change holds the state of one Apply. want is the desired state, and have is the manifest of what is unpacked.
type change struct {
	*Type
	store store
	want  resourcetype.Archive
	have  *manifest

	checksum    string
	sourceStamp stamp
	members     map[string]*member // of the wanted archive
	copiedBytes int64              // bytes of the originals that were copied
}

// plan fetches and validates the archive, lists its members in ch.members, and copies the files that they will replace.
// It fails if the members do not fit on the disk or collide with another archive. It writes only to the store, so a
// failure leaves the destination untouched.
func (ch *change) plan(ctx context.Context) error {
	nearestDir, nearestInfo, err := ch.nearestDirectory()
	if err != nil {
		return err
	}

	owner, err := ch.resolveOwner(ctx, nearestDir, nearestInfo)
	if err != nil {
		return err
	}

	if err := ch.readArchive(ctx, owner.UID); err != nil {
		return err
	}

	// The destination itself is a member too. Shared keeps its owner and mode from being compared.
	ch.members[ch.want.Path] = &member{Type: fs.ModeDir, Perm: 0o755, Shared: true}
	for _, m := range ch.members {
		m.UID = owner.UID
		m.GID = owner.GID
	}

	// Parent directories that the archive creates, or created earlier, are members too, so that they are removed with it.
	for dir := path.Dir(ch.want.Path); dir != "/"; dir = path.Dir(dir) {
		if len(dir) > len(nearestDir) || ch.have.Members[dir] != nil {
			ch.members[dir] = &member{Type: fs.ModeDir, Perm: 0o755, Shared: true, UID: -1, GID: -1}
		}
	}

	if err := errors.Join(ch.checkSpace(nearestDir), ch.checkOtherArchives()); err != nil {
		return err
	}

	for _, name := range paths(ch.members) {
		if err := ch.findOriginal(ctx, name, ch.members[name]); err != nil {
			return err
		}
	}

	return nil
}

// nearestDirectory returns the destination, or the nearest directory above it that exists.
func (ch *change) nearestDirectory() (string, sys.Info, error) {
	for dir := ch.want.Path; ; dir = path.Dir(dir) {
		root, err := ch.sys.OpenRoot(dir)
		if errors.Is(err, fs.ErrNotExist) && dir != "/" {
			continue
		} else if err != nil {
			return "", sys.Info{}, err
		}

		f, err := root.Open(".")
		if err = errors.Join(err, root.Close()); err != nil {
			return "", sys.Info{}, err
		}

		i, err := sys.Stat(f)
		return dir, i, errors.Join(err, f.Close())
	}
}

// resolveOwner returns the owner and group of the members. name is the destination or its nearest existing parent, and
// dir is its metadata. By default the members belong to that directory's owner and that user's primary group. It
// refuses to put one user's members into a directory of another unprivileged user, who could replace them.
func (ch *change) resolveOwner(ctx context.Context, name string, dir sys.Info) (posix.Declared, error) {
	owner, err := posix.Resolve(ctx, ch.sys, ch.want.Owner, ch.want.Group, "")

	// An agent that is not root cannot assign files to other users, so there is nothing to decide.
	if err != nil || os.Geteuid() != 0 || ch.sys.Unprivileged() {
		return owner, err
	}

	// No owner is declared, so use the directory's. That is only safe if root chose it: in a place such as /tmp, any user
	// could have created the directory in order to receive the unpacked files.
	if owner.UID < 0 {
		owner.UID = int(dir.UID)
		if err := ch.sys.CheckAssignedByRoot(name, dir.UID); errors.Is(err, sys.ErrUnsafePath) {
			return owner, fmt.Errorf("%s belongs to %s, who would get the members: declare the owner (%w)",
				name, ch.sys.UserName(owner.UID), err)
		} else if err != nil {
			return owner, err
		}
	}

	// A destination that this archive created earlier (it is a member and replaced no Original) is exempt, because unpack
	// transfers it to the new owner.
	if top := ch.have.Members[ch.want.Path]; dir.UID != 0 && owner.UID != int(dir.UID) &&
		(top == nil || top.Original != nil) {
		return owner, fmt.Errorf("the directory belongs to %s, who could replace the members: use the same owner for both",
			ch.sys.UserName(int(dir.UID)))
	}

	if owner.GID < 0 {
		var user sys.User
		user, _, err = ch.sys.LookupUser(ctx, fmt.Sprint(owner.UID))
		owner.GID = user.GID
	}

	return owner, err
}

// readArchive copies the archive into the store and lists its members in ch.members. owner is the members' UID, or -1.
// A source without a checksum is accepted only if nobody but root and that owner can replace it. Without a declared
// maxSize, the unpacked size is limited in proportion to the archive's size, to stop decompression bombs.
func (ch *change) readArchive(ctx context.Context, owner int) (err error) {
	source := ch.want
	if source.Checksum == "" && owner >= 0 {
		switch _, err := ch.sys.StatProtectedFor(source.Source, owner); {
		case errors.Is(err, fs.ErrNotExist) && source.Source == ch.have.Stated.Source:
			// The source was deleted after unpacking, and another user could recreate it. Insist on the known checksum.
			source.Checksum = ch.have.Checksum
		case errors.Is(err, sys.ErrUnsafePath):
			return fmt.Errorf("the source needs a checksum: %w", err)
		case err != nil:
			return fmt.Errorf("source: %w", err)
		}
	}

	if ch.checksum, ch.sourceStamp, err = ch.identify(ctx, source, ch.have); err != nil {
		return err
	}

	if err := ch.obtain(ctx, ch.store, ch.want, ch.checksum); err != nil {
		return fmt.Errorf("source: %w", err)
	}

	file := ch.store.path(ch.checksum)
	limit := maxSize(ch.want)
	info, err := os.Stat(file)
	if err != nil {
		return err
	}

	if ch.want.MaxSize == 0 {
		limit = min(limit, max(alwaysAllowed, maxRatio*info.Size()))
	}

	ch.members, err = ch.scan(ctx, file, ch.want, limit)
	return err
}

// checkSpace returns an error if the file system of dir cannot hold the growth from the previous members to the new
// ones.
func (ch *change) checkSpace(dir string) error {
	var needed int64
	for _, m := range ch.members {
		needed += m.Size
	}

	for _, m := range ch.have.Members {
		needed -= m.Size
	}

	var st unix.Statfs_t
	if err := unix.Statfs(ch.sys.HostPath(dir), &st); err != nil {
		return err
	}

	free := int64(st.Bavail) * int64(st.Bsize) //nolint:unconvert // the type of Bsize depends on the architecture
	if st.Blocks > 0 && needed > free {
		return fmt.Errorf("it needs %d MiB, and %s has %d MiB free", needed>>20, dir, free>>20)
	}

	return nil
}

// checkOtherArchives returns an error if a file or link is also a member of another archive, because each would keep
// overwriting the other. Archives may share directories.
func (ch *change) checkOtherArchives() error {
	stores, err := os.ReadDir(ch.dir)
	for _, s := range stores {
		other, err := store(filepath.Join(ch.dir, s.Name())).load()
		if err != nil {
			return err
		}

		for _, name := range paths(other.Members) {
			if m := ch.members[name]; other.ID != ch.have.ID && m != nil && !m.Type.IsDir() {
				return fmt.Errorf("%s belongs to the archive %s: exclude it from one of them", name, other.ID)
			}
		}
	}

	return err
}

// findOriginal sets m.Original to what was at the member's path before any version of the archive. It returns an error
// if a directory would replace a file, or the reverse.
func (ch *change) findOriginal(ctx context.Context, name string, m *member) (err error) {
	if earlier := ch.have.Members[name]; earlier != nil {
		m.Original = earlier.Original
	} else if !ch.isBelowReplacedMember(name) {
		m.Original, err = ch.keepOriginal(ctx, name, m.Type.IsDir())
		if err != nil {
			return err
		}
	}

	if m.Original != nil && m.Original.Type.IsDir() != m.Type.IsDir() {
		return fmt.Errorf("%s exists, and only one of it and the member is a directory: move it away, or exclude the member",
			name)
	}

	m.Shared = m.Shared || (m.Original != nil && m.Type.IsDir())
	return nil
}

// isBelowReplacedMember reports whether a path leads through a link or file of the earlier archive, which becomes a
// directory.
func (ch *change) isBelowReplacedMember(name string) bool {
	for dir := path.Dir(name); len(dir) > len(ch.want.Path); dir = path.Dir(dir) {
		if earlier := ch.have.Members[dir]; earlier != nil {
			return !earlier.Type.IsDir()
		}
	}

	return false
}

// keepOriginal describes what is at the path of a new member, so that it can be restored, and copies a regular file to
// the store. It returns nil if nothing is there. Where the archive has a directory (wantDir), a symbolic link counts as
// that directory if it stays inside the destination.
func (ch *change) keepOriginal(ctx context.Context, name string, wantDir bool) (*member, error) {
	info, err := ch.sys.Lstat(name)
	original := &member{}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil, info.Type.IsDir():
	case info.Type == fs.ModeSymlink && wantDir: // like /usr/local/man
		// RealPath does not follow the last element of a path, so append a dummy one to resolve the link itself.
		info.Type = fs.ModeDir
		if top := path.Dir(ch.sys.RealPath(ch.want.Path + "/x")); !strings.HasPrefix(ch.sys.RealPath(name+"/x"), top+"/") {
			err = fmt.Errorf("%s is a link that leads out of the directory: remove it, or exclude the member", name)
		}
	case info.Type == fs.ModeSymlink:
		original.Target, info, err = ch.sys.Readlink(name)
	case info.Type.IsRegular():
		original.Digest, info, err = ch.keepFile(ctx, name)
	default:
		err = fmt.Errorf("%s is a special file: move it away, or exclude the member", name)
	}

	attr := posix.AttrOf(ch.sys, info)
	original.Type = info.Type
	original.Perm = attr.Perm
	original.UID = attr.UID
	original.GID = attr.GID
	original.Size = info.Size
	original.Modified = info.Modified.Unix()
	return original, err
}

// keepFile copies a file to the store under its SHA-256, and returns that digest and the file's metadata. All copies of
// one change together may not exceed the archive's size limit.
func (ch *change) keepFile(ctx context.Context, name string) (digest string, i sys.Info, err error) {
	f, err := ch.sys.Open(name)
	if err != nil {
		return "", i, err
	}
	defer f.Close()

	if i, err = sys.Stat(f); err != nil { // not by name: a user could exchange the file
		return "", i, err
	}

	ch.copiedBytes += i.Size
	if ch.copiedBytes > maxSize(ch.want) {
		return "", i, fmt.Errorf("%s is too large to keep a copy: move it away", name)
	}

	sum := sha256.New()
	err = ch.store.put(io.TeeReader(&limitedReader{ctx, f, i.Size}, sum), func() (string, error) {
		digest = fmt.Sprintf("%x", sum.Sum(nil))
		return digest, nil
	})

	return digest, i, err
}
