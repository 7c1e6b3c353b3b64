package archives

import (
	"archive/tar"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// manyFiles is the number of members from which syncing the whole file system once is faster than syncing each file.
const manyFiles = 100

// tempFile is the name under which a member is written before it is renamed into place. A leftover from an interrupted
// call is replaced by the next call.
const tempFile = ".muster-member"

// unpack carries out the plan. It removes the obsolete members of the previous archive, and writes the members that
// differ. It saves the manifest twice: as incomplete before writing anything new, so that the members of an interrupted
// call can be found, and as complete at the end.
func (ch *change) unpack(ctx context.Context) error {
	have := ch.have
	if err := ch.removeObsolete(ctx); err != nil {
		return err
	}

	if have.Checksum != ch.checksum {
		have.Previous = have.Checksum
	}

	have.Checksum = ch.checksum
	have.SourceStamp = ch.sourceStamp
	have.Stated = ch.want
	have.Members = ch.members
	have.Complete = false

	// The manifest must hold no secrets. A URL may contain one too.
	have.Stated.Username = ""
	have.Stated.Password = ""
	if ch.want.Remote() {
		have.Stated.Source = ""
	}

	if err := ch.store.save(have); err != nil {
		return err
	}

	if err := ch.transferDirectories(); err != nil {
		return err
	}

	ch.prefetchLabels()

	files := map[int][]string{} // paths to write, by entry
	for _, name := range paths(ch.members) {
		m := ch.members[name]
		difference, err := ch.differenceOf(ctx, name, m)
		switch {
		case err != nil || difference == "":
		case m.Type.IsDir():
			err = ch.makeDirectory(name, m)
		case m.Type == fs.ModeSymlink:
			err = ch.sys.Symlink(m.Target, name, m.attr())
		// Regular files are collected, so that one pass through the archive can write them all.
		default:
			files[m.entry] = append(files[m.entry], name)
		}

		if err != nil {
			return err
		}
	}

	if err := ch.writeFiles(ctx, files); err != nil {
		return err
	}

	have.Complete = true
	return ch.store.save(have)
}

// prefetchLabels asks the SELinux policy about all members together.
func (ch *change) prefetchLabels() {
	fileTypes := map[string]fs.FileMode{}
	for name, m := range ch.members {
		fileTypes[name] = m.Type
	}

	ch.sys.SELinux().Prefetch(fileTypes)
}

func (m *member) attr() sys.Attr { return sys.Attr{Perm: m.Perm, UID: m.UID, GID: m.GID} }

// transferDirectories changes the owner of the archive's existing directories. Inside a user's directory the agent
// changes nothing that belongs to somebody else. So it first transfers the directories to root from the top down, and
// then to the new owner from the bottom up.
func (ch *change) transferDirectories() error {
	var ownedByRoot []string
	for _, name := range paths(ch.members) {
		needed, err := ch.needsTransfer(name)
		if err != nil {
			return err
		}

		if !needed {
			continue
		}

		// The old group may be able to write to the directory too.
		if err := ch.sys.Chown(name, 0, 0); err != nil {
			return err
		}

		ownedByRoot = append(ownedByRoot, name)
	}

	for _, name := range slices.Backward(ownedByRoot) {
		if err := ch.sys.Chown(name, ch.members[name].UID, ch.members[name].GID); err != nil {
			return err
		}
	}

	return nil
}

// needsTransfer reports whether a member is a directory that the archive created earlier and that has the wrong owner.
func (ch *change) needsTransfer(name string) (bool, error) {
	m := ch.members[name]
	if !m.Type.IsDir() || m.Original != nil || m.UID < 0 {
		return false, nil
	}

	info, err := ch.sys.Lstat(name)
	switch {
	case isMissing(err), errors.Is(err, sys.ErrUnsafePath):
		return false, nil
	case err != nil:
		return false, err
	case !info.Type.IsDir() || int(info.UID) == m.UID:
		return false, nil
	}

	redirected, err := ch.isRedirected(name)
	return !redirected, err
}

// makeDirectory makes or corrects a directory.
func (ch *change) makeDirectory(name string, m *member) error {
	i, err := ch.sys.Lstat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case i.Type.IsDir():
		return posix.Declared{UID: m.UID, GID: m.GID, Perm: &m.Perm}.Set(ch.sys, name, i)
	default:
		if err := ch.sys.Remove(name); err != nil {
			return err
		}
	}

	return ch.sys.Mkdir(name, m.attr())
}

// writeFiles reads the archive again and writes regular files. files maps the number of an entry to the paths that
// receive its content. There are several paths for hard links, which become copies. For a large archive it syncs the
// file system once at the end instead of each file.
func (ch *change) writeFiles(ctx context.Context, files map[int][]string) error {
	entry := 0
	err := ch.walk(ctx, ch.store.path(ch.checksum), ch.want, maxSize(ch.want),
		func(_ *tar.Header, content io.Reader) error {
			// Number the entries as the scanner did.
			entry++
			names := files[entry]
			if len(names) == 0 {
				return nil
			}

			err := ch.writeFile(ctx, names[0], ch.members[names[0]], content)
			for _, name := range names[1:] {
				copyErr := ch.copyFile(ctx, name, ch.members[name], ch.sys.Open, names[0])
				err = cmp.Or(err, copyErr)
			}

			return err
		})
	if err != nil || len(ch.members) < manyFiles {
		return err
	}

	dir, err := os.OpenFile(ch.sys.HostPath(ch.want.Path), unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}

	return errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close())
}

func (ch *change) copyFile(
	ctx context.Context, name string, m *member, open func(string) (*os.File, error), from string,
) error {
	f, err := open(from)
	if err != nil {
		return err
	}

	defer f.Close()
	return ch.writeFile(ctx, name, m, f)
}

// writeFile atomically replaces the file name with content, and sets the member's owner, mode and time. If content does
// not match the member's digest, it returns an error and leaves the file alone.
func (ch *change) writeFile(ctx context.Context, name string, m *member, content io.Reader) error {
	dir, err := ch.sys.OpenRoot(path.Dir(name))
	if err != nil {
		return err
	}

	defer dir.Close()

	_ = dir.Remove(tempFile) // if it stays, OpenFile fails
	f, err := dir.OpenFile(tempFile, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}

	defer f.Close()

	if err := ch.fillAndRename(dir, f, name, m, &limitedReader{ctx, content, m.Size}); err != nil {
		return fmt.Errorf("write %s: %w", name, errors.Join(err, dir.Remove(tempFile)))
	}

	i, err := sys.Stat(f)
	m.Stamp = stampOf(i)
	return err
}

// fillAndRename turns f, the temporary file in dir, into the member with this name.
func (ch *change) fillAndRename(dir *os.Root, f *os.File, name string, m *member, content io.Reader) error {
	if err := m.fill(f, content); err != nil {
		return err
	}

	if err := ch.sys.SELinux().LabelNew(f, name); err != nil {
		return err
	}

	// For a larger archive, writeFiles syncs the whole file system once instead.
	if len(ch.members) < manyFiles {
		if err := f.Sync(); err != nil {
			return err
		}
	}

	return dir.Rename(tempFile, path.Base(name))
}

// fill writes a member's content to the new file f, verifies its digest, and sets the owner, mode and time.
func (m *member) fill(f *os.File, content io.Reader) error {
	sum := sha256.New()
	if _, err := io.Copy(f, io.TeeReader(content, sum)); err != nil {
		return err
	}

	if fmt.Sprintf("%x", sum.Sum(nil)) != m.Digest {
		return errors.New("its source has changed")
	}

	if err := f.Chown(m.UID, m.GID); err != nil {
		return err
	}

	modified := unix.NsecToTimeval(m.Modified * 1e9)
	return errors.Join(unix.Fchmod(int(f.Fd()), m.Perm), unix.Futimes(int(f.Fd()), []unix.Timeval{modified, modified}))
}

// removeObsolete reverts the members of the previous archive that the new one lacks or has with another type. It keeps
// an edited member that is now excluded, because it holds the program's data or is managed as a file.
func (ch *change) removeObsolete(ctx context.Context) error {
	// Every change starts here, so this also covers the members that are overwritten later.
	if err := ch.saveEdits(ctx); err != nil {
		return err
	}

	// Go backward, so that each directory comes after its entries.
	for _, name := range slices.Backward(paths(ch.have.Members)) {
		m := ch.have.Members[name]
		if next := ch.members[name]; next != nil && next.Type == m.Type {
			continue
		}

		if resourcetype.Excludes(ch.want.Exclude, strings.TrimPrefix(name, ch.want.Path+"/")) {
			if how, err := ch.differenceOf(ctx, name, m); err != nil {
				return err
			} else if how == "content" {
				continue
			}
		}

		if err := ctx.Err(); err != nil {
			return err
		}

		if err := ch.revertMember(ctx, name, m); err != nil && !isMissing(err) {
			return err
		}
	}

	return nil
}

// revertMember removes a member, or restores what it replaced. It leaves alone a directory that holds other data, a
// member that was replaced by another type of file, and anything behind a link that has replaced one of the archive's
// directories.
func (ch *change) revertMember(ctx context.Context, name string, m *member) error {
	if redirected, err := ch.isRedirected(name); redirected || err != nil {
		return err
	}

	// An interrupted unpacking may have left a temporary file, which would keep the directory from being removed.
	if m.Type.IsDir() && !ch.have.Complete {
		_ = ch.sys.Remove(path.Join(name, tempFile)) // there rarely is one
	}

	original := m.Original
	if original == nil {
		if i, err := ch.sys.Lstat(name); err != nil || i.Type != m.Type {
			return err
		}

		if err := ch.sys.Remove(name); !errors.Is(err, syscall.ENOTEMPTY) && !errors.Is(err, syscall.EBUSY) {
			return err
		}

		return nil
	}

	switch how, err := ch.differenceOf(ctx, name, original); {
	case err != nil || how == "" || original.Type.IsDir():
		return err
	case original.Type == fs.ModeSymlink:
		return ch.sys.Symlink(original.Target, name, original.attr())
	}

	return ch.copyFile(ctx, name, original, os.Open, ch.store.path(original.Digest))
}

// isRedirected reports whether a link has replaced one of the archive's directories above name. The path then leads to
// files that do not belong to the archive.
func (ch *change) isRedirected(name string) (bool, error) {
	dir := path.Dir(name)
	if m := ch.have.Members[dir]; m == nil || m.Shared {
		return false, nil
	}

	if redirected, err := ch.isRedirected(dir); redirected || err != nil {
		return redirected, err
	}

	i, err := ch.sys.Lstat(dir)
	return i.Type == fs.ModeSymlink, err
}

// remove reverts all members and deletes the manifest. ch.members is empty here, so every member counts as obsolete.
func (ch *change) remove(ctx context.Context) error {
	if err := ch.removeObsolete(ctx); err != nil {
		return err
	}

	clear(ch.have.Members)
	return os.Remove(ch.store.path(manifestFile))
}
