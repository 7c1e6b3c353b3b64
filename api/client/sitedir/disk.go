package sitedir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Limits for reading a folder, so that a malicious one cannot fill the memory. The server's limits are lower.
const (
	maxDocument = 16 << 20  // bytes of a document
	maxContent  = 64 << 20  // bytes of a content
	maxBytes    = 512 << 20 // total
	maxEntries  = 200_000   // files and folders
)

// Read reads a folder. Errors have code model.Invalid and name the file, and the line if its JSON is invalid.
func Read(dir string) (*Tree, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the folder cannot be read: %s", err)
	}
	defer func() { _ = root.Close() }()

	r := &reader{
		root:   root,
		dir:    dir,
		layout: archive.NewLayout(),
		seen:   map[string]bool{},
		tree:   &Tree{complete: map[string]bool{}},
	}

	org := r.layout.Organization()

	// The folder has a part of an organization.
	if err = r.object(nil, org, archive.Definition, ""); errors.Is(err, fs.ErrNotExist) {
		part := newObject(org, nil, "")
		part.Doc = ordered.New()
		err = cmp.Or(r.below(part, ""), r.noteIgnored(part, ""))
	}

	if err != nil {
		return nil, err
	}

	if len(r.tree.Objects) == 0 {
		return nil, model.Errorf(model.Invalid,
			"%s is no export of an organization: it has neither %s nor a folder like applications or environments",
			dir, archive.Definition)
	}

	if first := r.tree.Objects[0]; first.owner == nil {
		r.tree.Organization = first.name
	}

	return r.tree, nil
}

type reader struct {
	root    *os.Root
	dir     string
	layout  archive.Layout
	tree    *Tree
	seen    map[string]bool // paths of objects
	bytes   int64
	entries int
}

func (r *reader) errorf(at, format string, args ...any) error {
	return model.Errorf(model.Invalid, "%s: %s", path.Join(r.dir, at), fmt.Sprintf(format, args...))
}

// object reads an object from its file, and everything in its folder. If the file does not exist, the error is
// fs.ErrNotExist.
func (r *reader) object(owner *Object, t model.Type, file, folder string) error {
	b, err := r.file(file, maxDocument)
	if err != nil {
		return err
	}

	doc, err := ordered.DecodeObject(b)
	if err != nil {
		return r.errorf(file, "%s", err)
	}

	name, ok := doc.Get(t.NameField).(string)
	if !ok {
		return r.errorf(file, "%q is missing: it must be a text, the name", t.NameField)
	}

	if err := model.CheckName(t.Title, name); err != nil {
		return r.errorf(file, "%s", err)
	}

	o := newObject(t, owner, name)
	o.Doc = doc
	for _, list := range []string{"settings", "files", "parameters"} {
		if err := r.checkList(doc, list, file); err != nil {
			return err
		}
	}

	if r.seen[o.home] {
		return r.errorf(file, "another file describes %s, too: remove one", o.Title())
	}

	r.seen[o.home] = true
	r.tree.Objects = append(r.tree.Objects, o)
	if archive.Flat(t) {
		return nil
	}

	if err := r.contents(o, folder); err != nil {
		return err
	}

	return cmp.Or(r.below(o, folder), r.noteIgnored(o, folder))
}

// noteIgnored records the entries of an object's folder that the layout has no place for. Hidden files and
// documentation do not count.
func (r *reader) noteIgnored(o *Object, folder string) error {
	known := []string{archive.Definition, archive.GroupsFile}
	for name, has := range map[string]bool{
		archive.ManifestFile: o.owner == nil,
		archive.QuotaFile:    o.owner == nil,
		archive.PictureFile:  o.Type.Picture,
		archive.FilesFolder:  o.Type.Files,
		archive.TreesFolder:  o.Type.Name == "application",
		"instance.json":      o.Type.Name == "host",
	} {
		if has {
			known = append(known, name)
		}
	}

	for _, t := range r.layout.Children(o.Type) {
		known = append(known, t.Path)
		if t.Single {
			known[len(known)-1] += ".json"
		}
	}

	entries, err := r.list(cmp.Or(folder, "."))
	for _, e := range entries {
		name := e.Name()
		if !slices.Contains(known, name) && name[0] != '.' && !strings.HasPrefix(name, "README") &&
			!strings.HasPrefix(name, "LICENSE") {
			r.tree.ignored = append(r.tree.ignored, path.Join(folder, name))
		}
	}

	return err
}

// named adds the applications, the platform or the distribution that a host's document names, if they have no files.
func (r *reader) named(host *Object, t model.Type) error {
	if host.Type.Name != "host" || host.Doc.Get(t.Path) == nil {
		return nil
	}

	r.tree.complete[collection(host, t)] = true
	for _, name := range names(host.Doc.Get(t.Path)) {
		if err := model.CheckName(t.NameField, name); err != nil {
			return r.errorf(host.file, "%s", err)
		}

		o := newObject(t, host, name)
		o.Doc = ordered.New()
		if !r.seen[o.home] {
			o.Doc.SetValueForKey(t.NameField, name)
			r.seen[o.home] = true
			r.tree.Objects = append(r.tree.Objects, o)
		}
	}

	return nil
}

// checkList refuses a list with missing or duplicate names.
func (r *reader) checkList(doc *ordered.Object, list, file string) error {
	v := doc.Get(list)
	all, ok := v.([]any)
	if v != nil && !ok {
		return r.errorf(file, "%q must be a list", list)
	}

	seen := map[string]bool{}
	for i, item := range all {
		name, _ := field(item, idOf(list)).(string)
		if name == "" || seen[name] {
			return r.errorf(file, "item %d of %q needs a %q of its own", i+1, list, idOf(list))
		}

		seen[name] = true
	}

	return nil
}

// below reads the collections in an object's folder.
func (r *reader) below(owner *Object, folder string) error {
	for _, t := range r.layout.Children(owner.Type) {
		at := path.Join(folder, t.Path)
		if t.Single {
			err := r.object(owner, t, at+".json", "")
			v, ok := owner.Doc.ValueForKey(t.NameField)
			if errors.Is(err, fs.ErrNotExist) {
				r.tree.complete[collection(owner, t)] = ok && (v == nil || v == "") // the owner's document says that there is none
				err = r.named(owner, t)
			}

			if err != nil {
				return err
			}

			continue
		}

		entries, err := r.list(at)
		if errors.Is(err, fs.ErrNotExist) {
			err = r.named(owner, t)
		} else if err == nil {
			r.tree.complete[collection(owner, t)] = true
		}

		if err != nil {
			return err
		}

		for _, e := range entries {
			if err := r.entry(owner, t, path.Join(at, e.Name()), e); err != nil {
				return err
			}
		}
	}

	return nil
}

// entry reads the object for an entry of a collection's folder.
func (r *reader) entry(owner *Object, t model.Type, at string, e fs.DirEntry) error {
	file := at
	if !archive.Flat(t) {
		file = path.Join(at, archive.Definition)
	}

	foreign := isForeign(e.Name())
	switch {
	case archive.Flat(t) && !strings.HasSuffix(at, ".json"):
		if foreign {
			return nil
		}

		return r.errorf(at, "only files NAME.json belong here: remove it")
	case !archive.Flat(t) && !e.IsDir():
		if foreign {
			return nil
		}

		return r.errorf(at, "this must be a folder with %s, not a %s", archive.Definition, what(e.Type()))
	}

	err := r.object(owner, t, file, at)
	switch {
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case foreign:
		return nil
	}

	return r.errorf(file, "the file is missing: every object has one")
}

// contents reads the contents of an object's files, its picture, and the files that only archives use.
func (r *reader) contents(o *Object, folder string) error {
	read := func(name, file string) (err error) {
		b, err := r.file(path.Join(folder, file), maxContent)
		if err == nil {
			o.Contents[name] = b
		} else if errors.Is(err, fs.ErrNotExist) {
			return nil
		}

		return err
	}

	own := []string{archive.GroupsFile}
	if o.owner == nil {
		own = append(own, archive.QuotaFile)
	}

	if o.Type.Picture {
		own = append(own, archive.PictureFile)
	}

	for _, name := range own {
		if err := read(name, name); err != nil {
			return err
		}
	}

	if !o.Type.Files {
		return nil
	}

	if err := r.trees(o, folder); err != nil {
		return err
	}

	entries, err := r.list(path.Join(folder, archive.FilesFolder))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	known := map[string]string{}
	for _, name := range order(o.Doc, "files") {
		known[archive.FileName(name, "")] = name
	}

	for _, e := range entries {
		at := path.Join(archive.FilesFolder, e.Name())
		if name, ok := known[e.Name()]; ok {
			if err := read(path.Join(archive.FilesFolder, name), at); err != nil {
				return err
			}
		} else if !isForeign(e.Name()) {
			return r.errorf(path.Join(folder, at), "%s has no file of this name: add it to \"files\", or remove it", o.Title())
		}
	}

	return nil
}

// list returns the entries of a folder by name. The folder must not be a link.
func (r *reader) list(dir string) ([]fs.DirEntry, error) {
	info, err := r.root.Lstat(dir)
	if err != nil {
		return nil, r.readError(dir, err)
	}

	if !info.IsDir() {
		return nil, r.errorf(dir, "this must be a folder, not a %s", what(info.Mode()))
	}

	all, err := fs.ReadDir(r.root.FS(), dir)
	if err != nil {
		return nil, r.readError(dir, err)
	}

	r.entries += len(all)
	if r.entries > maxEntries {
		return nil, r.errorf(dir, "the folder holds more than %d files", maxEntries)
	}

	return all, nil
}

// isForeign reports whether other tools create files of this name. An object may have such a name, too, if it has a
// document.
func isForeign(name string) bool {
	return slices.Contains([]string{".git", ".gitkeep", ".gitignore", ".gitattributes", ".DS_Store", ".svn"}, name)
}

// file reads a regular file.
func (r *reader) file(name string, limit int64) ([]byte, error) {
	info, err := r.root.Lstat(name)
	if err != nil {
		return nil, r.readError(name, err)
	}

	if !info.Mode().IsRegular() {
		return nil, r.errorf(name, "this must be a plain file, not a %s", what(info.Mode()))
	}

	r.bytes += info.Size()
	if info.Size() > limit || r.bytes > maxBytes {
		return nil, r.errorf(name, "the file has more than %d bytes, or all together more than %d", limit, maxBytes)
	}

	b, err := r.root.ReadFile(name)
	if err != nil {
		return nil, r.readError(name, err)
	}

	return b, nil
}

// readError adds the path to an error of the file system. errors.Is still finds fs.ErrNotExist.
func (r *reader) readError(name string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s: %w", path.Join(r.dir, name), err)
	}

	return r.errorf(name, "%s", err)
}

func what(mode fs.FileMode) string {
	switch {
	case mode&fs.ModeSymlink != 0:
		return "symbolic link"
	case mode.IsDir():
		return "folder"
	case mode.IsRegular():
		return "plain file"
	}

	return "device or pipe"
}
