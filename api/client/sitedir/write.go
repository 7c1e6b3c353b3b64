package sitedir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"time"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// each walks the tree in the layout of an export, in the order of creation. It calls file for each file, mkdir for each
// collection's directory, and tree for each directory tree of an application. It stops at the first error.
func (t *Tree) each(
	file func(name string, content []byte) error,
	mkdir func(name string) error,
	tree func(name string, t *filetree.Tree) error,
) error {
	layout := archive.NewLayout()
	for _, o := range t.Objects {
		if err := o.eachFile(file); err != nil {
			return err
		}

		if err := o.eachTree(tree); err != nil {
			return err
		}

		// Empty collections get a directory too. It means "no objects", while a missing one means "unspecified".
		for _, child := range layout.Children(o.Type) {
			if child.Single {
				continue
			}

			if err := mkdir(path.Join(o.home, child.Path)); err != nil {
				return err
			}
		}
	}

	return nil
}

// eachFile calls file for the object's document, its machine record if it has one, and its contents.
func (o *Object) eachFile(file func(name string, content []byte) error) error {
	if err := writeDocument(o.file, o.Doc, file); err != nil {
		return err
	}

	if o.Instance != nil {
		if err := writeDocument(path.Join(o.home, "instance.json"), o.Instance, file); err != nil {
			return err
		}
	}

	return o.eachContent(slices.Sorted(maps.Keys(o.Contents)), file)
}

// eachContent calls f with the path of each of the named contents.
func (o *Object) eachContent(names []string, f func(name string, content []byte) error) error {
	for _, name := range names {
		dir, last := path.Split(name)
		if err := model.CheckName("file", last); err != nil {
			return err
		}

		if err := f(path.Join(o.home, dir, archive.FileName(last, "")), o.Contents[name]); err != nil {
			return err
		}
	}

	return nil
}

// eachTree calls f with the path of each tree of an application.
func (o *Object) eachTree(f func(name string, t *filetree.Tree) error) error {
	for _, name := range slices.Sorted(maps.Keys(o.trees)) {
		if err := model.CheckName("tree", name); err != nil {
			return err
		}

		if err := f(path.Join(o.home, archive.TreesDir, archive.FileName(name, "")), o.trees[name]); err != nil {
			return err
		}
	}

	return nil
}

func writeDocument(name string, doc *ordered.Object, file func(name string, content []byte) error) error {
	text, err := archive.Indent(doc)
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}

	return file(name, text)
}

// Pack writes the tree as an archive, from which an organization can be created.
func (t *Tree) Pack(w io.Writer) error {
	if len(t.Objects) == 0 || t.Objects[0].owner != nil {
		return model.Errorf(model.Invalid, "this is only a part of an organization: %s is missing", archive.Definition)
	}

	out, err := archive.NewWriter(w, archive.Manifest{Organization: t.Organization}, time.Now())
	if err == nil {
		err = t.each(out.File, out.Dir, out.Tree)
	}

	if err != nil {
		return err
	}

	return out.Close()
}

// Write writes the tree to a directory, and creates it if necessary. If the directory is not empty, it returns
// model.Conflict, unless replace is true: then it first removes the files of an earlier export, and keeps others.
// private makes the files readable only by their owner, for trees with secrets.
func (t *Tree) Write(dir string, replace, private bool) error {
	return writeDir(dir, replace, private, t.each)
}

// writeDir prepares dir as Tree.Write describes, and then calls each with three functions that create a file, a
// directory, and a directory tree inside dir. Files are never overwritten, so names that collide on a case-insensitive
// file system cause a Conflict error.
func writeDir(
	dir string,
	replace, private bool,
	each func(func(string, []byte) error, func(string) error, func(string, *filetree.Tree) error) error,
) error {
	fileMode := fs.FileMode(0o644)
	dirMode := fs.FileMode(0o755)
	if private {
		fileMode = 0o600
		dirMode = 0o700
	}

	if err := os.MkdirAll(dir, dirMode); err != nil {
		return fmt.Errorf("create the directory: %w", err)
	}

	// Writing through a root keeps names from the server from escaping the directory.
	root, err := os.OpenRoot(dir)
	if err != nil {
		return fmt.Errorf("open the directory: %w", err)
	}

	defer func() { _ = root.Close() }()

	if err := clearDir(root, replace); err != nil {
		return err
	}

	mkdir := func(name string) error { return root.MkdirAll(name, dirMode) }
	return each(func(name string, content []byte) error {
		if err := mkdir(path.Dir(name)); err != nil {
			return err
		}

		f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
		if errors.Is(err, fs.ErrExist) {
			return model.Errorf(model.Conflict, "%s exists already: two names are the same to this file system",
				path.Join(dir, name))
		}

		if err != nil {
			return err
		}

		_, err = f.Write(content)
		return errors.Join(err, f.Close())
	}, mkdir, func(name string, tree *filetree.Tree) error {
		if err := mkdir(name); err != nil {
			return err
		}

		return tree.Write(root, name)
	})
}

// clearDir removes the files of an earlier export and keeps all others. Unless replace is set, it returns a Conflict
// error instead if the directory contains anything but the files of tools such as Git.
func clearDir(root *os.Root, replace bool) error {
	entries, err := fs.ReadDir(root.FS(), ".")
	if err != nil {
		return fmt.Errorf("read the directory: %w", err)
	}

	if !replace && slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !isForeign(e.Name()) }) {
		return model.Errorf(model.Conflict, "%s is not empty: specify a new or empty directory", root.Name())
	}

	layout := archive.NewLayout()
	ours := []string{archive.Definition}
	for _, t := range layout.Children(layout.Organization()) {
		ours = append(ours, t.Path)
	}

	for _, name := range ours {
		if err := root.RemoveAll(name); err != nil {
			return fmt.Errorf("make room in the directory: %w", err)
		}
	}

	return nil
}
