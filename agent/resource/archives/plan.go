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
	"github.com/muster-hq/muster/internal/collection"
)

// change is one Apply.
type change struct {
	*Collection
	store store
	want  collection.Archive
	have  *manifest

	checksum    string
	sourceStamp stamp
	members     map[string]*member // of the wanted archive
	kept        int64              // bytes of the originals that were copied
}

// plan gets and validates the archive, and keeps the files that it will replace. It writes only to the store.
func (ch *change) plan(ctx context.Context) error {
	existing, found, err := ch.nearestDirectory()
	if err != nil {
		return err
	}

	owner, err := ch.resolveOwner(ctx, existing, found)
	if err != nil {
		return err
	}

	if err := ch.readArchive(ctx, owner.UID); err != nil {
		return err
	}

	ch.members[ch.want.Path] = &member{Type: fs.ModeDir, Perm: 0o755, Shared: true}
	for _, m := range ch.members {
		m.UID = owner.UID
		m.GID = owner.GID
	}

	for dir := path.Dir(ch.want.Path); dir != "/"; dir = path.Dir(dir) {
		if len(dir) > len(existing) || ch.have.Members[dir] != nil {
			ch.members[dir] = &member{Type: fs.ModeDir, Perm: 0o755, Shared: true, UID: -1, GID: -1}
		}
	}

	if err := errors.Join(ch.checkSpace(existing), ch.checkOtherArchives()); err != nil {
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

// resolveOwner returns the owner and group of the members.
func (ch *change) resolveOwner(ctx context.Context, name string, dir sys.Info) (posix.Stated, error) {
	owner, err := posix.Resolve(ctx, ch.sys, ch.want.Owner, ch.want.Group, "")
	if err != nil || os.Geteuid() != 0 || ch.sys.Unprivileged() {
		return owner, err
	}

	if owner.UID < 0 {
		owner.UID = int(dir.UID)
		if err := ch.checkGivenByRoot(name, dir.UID); err != nil {
			return owner, err
		}
	}

	if top := ch.have.Members[ch.want.Path]; dir.UID != 0 && owner.UID != int(dir.UID) &&
		(top == nil || top.Original != nil) {
		return owner, fmt.Errorf("the directory belongs to %s, who could replace the members: give both the same owner",
			ch.sys.UserName(int(dir.UID)))
	}

	if owner.GID < 0 {
		var user sys.User
		user, _, err = ch.sys.LookupUser(ctx, fmt.Sprint(owner.UID))
		owner.GID = user.GID
	}

	return owner, err
}

// checkGivenByRoot returns an error if the owner of a directory may have made it without root, as any user can in /tmp.
func (ch *change) checkGivenByRoot(dir string, uid uint32) error {
	if uid == 0 {
		return nil
	}

	above := path.Dir(ch.sys.RealPath(dir + "/x"))
	for ; above != "/"; above = path.Dir(above) {
		if i, err := ch.sys.Lstat(above); err != nil {
			return err
		} else if i.UID != uid {
			break
		}
	}

	err := ch.sys.CheckProtected(above)
	if errors.Is(err, sys.ErrUnsafePath) {
		return fmt.Errorf("%s belongs to %s, who would get the members: state the owner (%w)",
			dir, ch.sys.UserName(int(uid)), err)
	}

	return err
}

// readArchive lists the members. Only root and their owner may be able to choose a source without a checksum.
func (ch *change) readArchive(ctx context.Context, owner int) (err error) {
	source := ch.want
	if source.Checksum == "" && owner >= 0 {
		switch _, err := ch.sys.StatProtectedFor(source.Source, owner); {
		case errors.Is(err, fs.ErrNotExist) && source.Source == ch.have.Stated.Source:
			// Another user may create it at any moment.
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
	i, err := os.Stat(file)
	if err != nil {
		return err
	}

	if ch.want.MaxSize == 0 {
		limit = min(limit, max(alwaysAllowed, maxRatio*i.Size()))
	}

	ch.members, err = ch.scan(ctx, file, ch.want, limit)
	return err
}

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

	if free := int64(st.Bavail) * int64(st.Bsize); st.Blocks > 0 && needed > free {
		return fmt.Errorf("it needs %d MiB, and %s has %d MiB free", needed>>20, dir, free>>20)
	}

	return nil
}

// checkOtherArchives refuses a file that another archive has brought: each would undo the work of the other.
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

// findOriginal notes what was at the path of a member before the archive.
func (ch *change) findOriginal(ctx context.Context, name string, m *member) (err error) {
	if earlier := ch.have.Members[name]; earlier != nil {
		m.Original = earlier.Original
	} else if !ch.belowReplacedMember(name) {
		m.Original, err = ch.keepOriginal(ctx, name, m.Type.IsDir())
	}

	if err == nil && m.Original != nil && m.Original.Type.IsDir() != m.Type.IsDir() {
		err = fmt.Errorf("%s exists, and only one of it and the member is a directory: move it away, or exclude the member",
			name)
	}

	m.Shared = m.Shared || (m.Original != nil && m.Type.IsDir())
	return err
}

// belowReplacedMember reports whether a path leads through a link or file of the earlier archive, which becomes a
// directory.
func (ch *change) belowReplacedMember(name string) bool {
	for dir := path.Dir(name); len(dir) > len(ch.want.Path); dir = path.Dir(dir) {
		if earlier := ch.have.Members[dir]; earlier != nil {
			return !earlier.Type.IsDir()
		}
	}

	return false
}

// keepOriginal describes what is at a path, or returns nil. It copies a file to the store.
func (ch *change) keepOriginal(ctx context.Context, name string, wantDir bool) (*member, error) {
	i, err := ch.sys.Lstat(name)
	o := &member{}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil, i.Type.IsDir():
	case i.Type == fs.ModeSymlink && wantDir: // like /usr/local/man
		i.Type = fs.ModeDir
		if top := path.Dir(ch.sys.RealPath(ch.want.Path + "/x")); !strings.HasPrefix(ch.sys.RealPath(name+"/x"), top+"/") {
			err = fmt.Errorf("%s is a link that leads out of the directory: remove it, or exclude the member", name)
		}
	case i.Type == fs.ModeSymlink:
		o.Target, i, err = ch.sys.Readlink(name)
	case i.Type.IsRegular():
		o.Digest, i, err = ch.keepFile(ctx, name)
	default:
		err = fmt.Errorf("%s is a special file: move it away, or exclude the member", name)
	}

	a := posix.AttrOf(ch.sys, i)
	o.Type = i.Type
	o.Perm = a.Perm
	o.UID = a.UID
	o.GID = a.GID
	o.Size = i.Size
	o.Modified = i.Modified.Unix()
	return o, err
}

func (ch *change) keepFile(ctx context.Context, name string) (digest string, i sys.Info, err error) {
	f, err := ch.sys.Open(name)
	if err != nil {
		return "", i, err
	}
	defer f.Close()

	if i, err = sys.Stat(f); err != nil { // not by name: a user could exchange the file
		return "", i, err
	}

	ch.kept += i.Size
	if ch.kept > maxSize(ch.want) {
		return "", i, fmt.Errorf("%s is too large to keep a copy: move it away", name)
	}

	sum := sha256.New()
	err = ch.store.put(io.TeeReader(&bounded{ctx, f, i.Size}, sum), func() (string, error) {
		digest = fmt.Sprintf("%x", sum.Sum(nil))
		return digest, nil
	})

	return digest, i, err
}
