package sitedir

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
)

// eachContent calls f with the path of each of the named contents.
func eachContent(o *site.Object, names []string, f func(name string, content []byte) error) error {
	for _, name := range names {
		dir, last := path.Split(name)
		if err := model.CheckName("file", last); err != nil {
			return err
		}

		if err := f(path.Join(o.Path(), dir, archive.FileName(last, "")), o.Contents[name]); err != nil {
			return err
		}
	}

	return nil
}

// eachTree calls f with the path of each tree of an application.
func eachTree(o *site.Object, f func(name string, t *filetree.Tree) error) error {
	for _, name := range slices.Sorted(maps.Keys(o.Trees)) {
		if err := model.CheckName("tree", name); err != nil {
			return err
		}

		if err := f(path.Join(o.Path(), archive.TreesDir, archive.FileName(name, "")), o.Trees[name]); err != nil {
			return err
		}
	}

	return nil
}

// siteWriter creates the files of a new site. It writes through a root, which keeps names from the server from escaping
// the directory.
type siteWriter struct{ root *os.Root }

// checkEmpty returns a Conflict error if the directory contains anything but the files of tools such as Git.
func (w siteWriter) checkEmpty() error {
	entries, err := fs.ReadDir(w.root.FS(), ".")
	if err != nil {
		return fmt.Errorf("read the directory: %w", err)
	}

	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !isForeign(e.Name()) }) {
		return model.Errorf(model.Conflict, "%s is not empty: specify a new or empty directory", w.root.Name())
	}

	return nil
}

// file creates a file that everyone may read.
func (w siteWriter) file(name string, content []byte) error {
	return w.create(name, content, 0o644, 0o755)
}

// create creates a file and its directories. It never overwrites a file, so names that collide on a case-insensitive
// file system cause a Conflict error.
func (w siteWriter) create(name string, content []byte, fileMode, dirMode fs.FileMode) error {
	if err := w.root.MkdirAll(path.Dir(name), dirMode); err != nil {
		return err
	}

	f, err := w.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	if errors.Is(err, fs.ErrExist) {
		return model.Errorf(model.Conflict, "%s exists already: two names are the same to this file system",
			path.Join(w.root.Name(), name))
	}

	if err != nil {
		return err
	}

	_, err = f.Write(content)
	return errors.Join(err, f.Close())
}

// tree creates a directory with the entries of an application's tree.
func (w siteWriter) tree(name string, tree *filetree.Tree) error {
	if err := w.root.MkdirAll(name, 0o755); err != nil {
		return err
	}

	return tree.Write(w.root, name)
}
