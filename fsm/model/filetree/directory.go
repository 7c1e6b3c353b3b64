package filetree

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// Read reads a tree from the named directory or archive in fsys, without following symbolic links. If name doesn't
// exist, the error wraps fs.ErrNotExist. Invalid content causes the same errors as in Unpack.
func Read(fsys fs.FS, name string) (*Tree, error) {
	info, err := fs.Lstat(fsys, name)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the tree: %w", err)
	case info.IsDir():
		return ReadDir(fsys, name, nil)
	case !info.Mode().IsRegular() || info.Size() > MaxArchive:
		return nil, model.Errorf(model.Invalid, "this must be a directory, or an archive of at most %d bytes", MaxArchive)
	}

	archive, err := fs.ReadFile(fsys, name)
	if err != nil {
		return nil, unreadable(name, err)
	}

	return Unpack(archive)
}

// ReadDir reads the directory top and everything below it as a tree. It skips .git directories, and the paths below top
// that are in omit. The entries are subject to the same checks and limits as the entries of an archive.
func ReadDir(fsys fs.FS, top string, omit map[string]bool) (*Tree, error) {
	b := newBuilder()
	err := fs.WalkDir(fsys, top, func(at string, d fs.DirEntry, err error) error {
		if err != nil {
			return unreadable(at, err)
		}

		name := strings.TrimPrefix(at, top+"/")
		info, err := d.Info()
		switch {
		case err != nil:
			return unreadable(at, err)
		case at == top:
			return nil
		case d.IsDir() && (d.Name() == gitDir || omit[name]):
			return fs.SkipDir
		case omit[name]:
			return nil
		}

		open := func() (io.ReadCloser, error) { return fsys.Open(at) }
		if info.Mode().Type() == fs.ModeSymlink {
			open = linkTarget(fs.ReadLink(fsys, at))
		}

		return b.add(name, info.Mode(), open)
	})
	if err != nil {
		return nil, err
	}

	return b.tree()
}

// Write writes the tree into dir, an empty directory below root. It sets each mode explicitly, so the umask has no
// effect.
func (t *Tree) Write(root *os.Root, dir string) error {
	for _, e := range t.Entries {
		name := path.Join(dir, e.Path)
		if err := t.create(root, name, e); err != nil {
			return fmt.Errorf("write the tree: %w", err)
		}

		if e.Link == "" {
			if err := root.Chmod(name, e.Mode); err != nil {
				return fmt.Errorf("write the tree: %w", err)
			}
		}
	}

	return nil
}

func (t *Tree) create(root *os.Root, name string, e model.TreeEntry) error {
	if e.IsDir() {
		return root.Mkdir(name, e.Mode)
	}

	if e.Link != "" {
		return root.Symlink(e.Link, name)
	}

	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, e.Mode)
	if err != nil {
		return err
	}

	_, err = f.Write(t.Contents[e.Digest])
	return errors.Join(err, f.Close())
}
