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

// Limits for reading a directory, so that a malicious one cannot fill the memory. The server's limits are lower.
const (
	maxDocument = 16 << 20  // bytes of a document
	maxContent  = 64 << 20  // bytes of a content
	maxBytes    = 512 << 20 // total
	maxEntries  = 200_000   // files and directories
)

// Read reads an exported organization from dir. If dir has no definition.json at the top, it is read as part of an
// organization, such as just its applications. Errors have the code model.Invalid and name the file, and also the line
// if the file is not valid JSON.
func Read(dir string) (*Tree, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "the directory cannot be read: %s", err)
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

	// The organization has no owner, and its directory is the root.
	err = r.object(nil, org, archive.Definition, "")
	if errors.Is(err, fs.ErrNotExist) {
		// The directory holds only part of an organization. Its objects get a placeholder as their owner.
		placeholder := newObject(org, nil, "")
		placeholder.Doc = ordered.New()
		err = r.readChildren(placeholder, "")
	}

	if err != nil {
		return nil, err
	}

	if len(r.tree.Objects) == 0 {
		return nil, model.Errorf(model.Invalid,
			"%s is not an export of an organization: it has neither %s nor a directory like applications or environments",
			dir, archive.Definition)
	}

	if first := r.tree.Objects[0]; first.owner == nil {
		r.tree.Organization = first.name
	}

	return r.tree, nil
}

// reader builds a Tree from a directory, and enforces the limits on its size.
type reader struct {
	root    *os.Root
	dir     string
	layout  archive.Layout
	tree    *Tree
	seen    map[string]bool // paths of objects
	bytes   int64
	entries int

	// sources has the files that a site's applications have read with "source", and the directories above them.
	sources map[string]bool
}

func (r *reader) errorf(at, format string, args ...any) error {
	return model.Errorf(model.Invalid, "%s: %s", path.Join(r.dir, at), fmt.Sprintf(format, args...))
}

// object reads the object of type t from file, validates it, and adds it to the tree, followed by everything in its
// directory. owner is nil for the organization. If the file does not exist, the error wraps fs.ErrNotExist.
func (r *reader) object(owner *Object, t model.Type, file, dir string) error {
	content, err := r.file(file, maxDocument)
	if err != nil {
		return err
	}

	doc, err := ordered.DecodeObject(content)
	if err != nil {
		return r.errorf(file, "%s", err)
	}

	name, ok := doc.Get(t.NameField).(string)
	if !ok {
		return r.errorf(file, "%q is missing: set it to the object's name", t.NameField)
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

	// A flat object is a single file, without a directory for contents or children.
	if archive.IsFlat(t) {
		return nil
	}

	if err := r.contents(o, dir); err != nil {
		return err
	}

	return r.readChildren(o, dir)
}

// noteIgnored records the entries in an object's directory that are not part of the layout, so that Check can warn
// about them. Hidden files, READMEs and licenses are expected there and are not recorded.
func (r *reader) noteIgnored(o *Object, dir string) error {
	known := []string{archive.Definition, archive.GroupsFile}
	for name, has := range map[string]bool{
		archive.ManifestFile: o.owner == nil,
		archive.QuotaFile:    o.owner == nil,
		archive.SharesFile:   o.owner == nil,
		archive.PictureFile:  o.Type.Picture,
		archive.FilesDir:     o.Type.Files,
		archive.TreesDir:     o.Type.Name == "application",
		"instance.json":      o.Type.Name == "host",
	} {
		if has {
			known = append(known, name)
		}
	}

	for _, t := range r.layout.Children(o.Type) {
		known = append(known, t.Path)

		// A child of which there is at most one, such as a host's platform, is a file instead of a directory.
		if t.Single {
			known[len(known)-1] += ".json"
		}
	}

	entries, err := r.list(cmp.Or(dir, "."))
	for _, e := range entries {
		name := e.Name()
		if !slices.Contains(known, name) && !isHiddenOrDoc(name) {
			r.tree.ignored = append(r.tree.ignored, path.Join(dir, name))
		}
	}

	return err
}

// addListedChildren adds the applications, platform or distribution (depending on t) that a host's document lists by
// name. It is used when they have no files of their own, and does nothing for owners other than hosts.
func (r *reader) addListedChildren(host *Object, t model.Type) error {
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

// readChildren reads all objects that belong to owner from its directory, and records the entries that it ignores.
func (r *reader) readChildren(owner *Object, dir string) error {
	for _, t := range r.layout.Children(owner.Type) {
		read := r.readCollection
		if t.Single {
			read = r.readSingle
		}

		if err := read(owner, t, path.Join(dir, t.Path)); err != nil {
			return err
		}
	}

	return r.noteIgnored(owner, dir)
}

// readSingle reads a child of which owner has at most one, such as a host's platform, from the file base+".json".
func (r *reader) readSingle(owner *Object, t model.Type, base string) error {
	err := r.object(owner, t, base+".json", "")
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// A missing file only means "there is none" if the owner's document says so explicitly.
	name, ok := owner.Doc.ValueForKey(t.NameField)
	r.tree.complete[collection(owner, t)] = ok && (name == nil || name == "")
	return r.addListedChildren(owner, t)
}

// readCollection reads the children of type t from dir. If dir exists, the collection is complete, so the server's
// other objects in it can be pruned.
func (r *reader) readCollection(owner *Object, t model.Type, dir string) error {
	entries, err := r.list(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return r.addListedChildren(owner, t)
	}

	if err != nil {
		return err
	}

	r.tree.complete[collection(owner, t)] = true
	for _, e := range entries {
		if err := r.entry(owner, t, path.Join(dir, e.Name()), e); err != nil {
			return err
		}
	}

	return nil
}

// entry reads the object at entryPath, which is the entry e of a collection's directory. Depending on t, an object is
// either a file NAME.json or a directory with definition.json. Anything else is an error, unless it belongs to a tool
// such as Git.
func (r *reader) entry(owner *Object, t model.Type, entryPath string, e fs.DirEntry) error {
	file := entryPath
	if !archive.IsFlat(t) {
		file = path.Join(entryPath, archive.Definition)
	}

	isToolFile := isForeign(e.Name())
	switch {
	case archive.IsFlat(t) && !strings.HasSuffix(entryPath, ".json"):
		if isToolFile {
			return nil
		}

		return r.errorf(entryPath, "only files NAME.json belong here: remove it")
	case !archive.IsFlat(t) && !e.IsDir():
		if isToolFile {
			return nil
		}

		return r.errorf(entryPath, "this must be a directory with %s, not a %s", archive.Definition, describeMode(e.Type()))
	}

	err := r.object(owner, t, file, entryPath)
	switch {
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case isToolFile:
		return nil
	}

	return r.errorf(file, "the file is missing: every object has one")
}

// contents reads the files in dir that belong to o but are not objects: its groups, quota, picture, trees, and the
// contents of its files. All of them are optional.
//
// A tree is a directory of files that an application deploys.
func (r *reader) contents(o *Object, dir string) error {
	extras := []string{archive.GroupsFile}
	if o.owner == nil {
		extras = append(extras, archive.QuotaFile, archive.SharesFile)
	}

	if o.Type.Picture {
		extras = append(extras, archive.PictureFile)
	}

	for _, name := range extras {
		if err := r.readOptional(o, name, path.Join(dir, name)); err != nil {
			return err
		}
	}

	if !o.Type.Files {
		return nil
	}

	if err := r.trees(o, dir); err != nil {
		return err
	}

	return r.readFileContents(o, path.Join(dir, archive.FilesDir))
}

// readFileContents reads the contents of o's files from dir. A file that o's document does not list is an error.
func (r *reader) readFileContents(o *Object, dir string) error {
	entries, err := r.list(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// Names may be escaped or shortened on disk, so map them back.
	declared := map[string]string{}
	for _, name := range itemNames(o.Doc, "files") {
		declared[archive.FileName(name, "")] = name
	}

	for _, e := range entries {
		file := path.Join(dir, e.Name())
		if r.sources[file] {
			continue
		}

		if name, ok := declared[e.Name()]; ok {
			if err := r.readOptional(o, path.Join(archive.FilesDir, name), file); err != nil {
				return err
			}
		} else if !isForeign(e.Name()) {
			return r.errorf(file, "%s has no file of this name: add it to \"files\", or remove it", o.Title())
		}
	}

	return nil
}

// readOptional reads file into o.Contents[name], if the file exists.
func (r *reader) readOptional(o *Object, name, file string) error {
	content, err := r.file(file, maxContent)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	if err != nil {
		return err
	}

	o.Contents[name] = content
	return nil
}

// list returns the entries of a directory by name. The directory must not be a link.
func (r *reader) list(dir string) ([]fs.DirEntry, error) {
	info, err := r.root.Lstat(dir)
	if err != nil {
		return nil, r.readError(dir, err)
	}

	if !info.IsDir() {
		return nil, r.errorf(dir, "this must be a directory, not a %s", describeMode(info.Mode()))
	}

	all, err := fs.ReadDir(r.root.FS(), dir)
	if err != nil {
		return nil, r.readError(dir, err)
	}

	r.entries += len(all)
	if r.entries > maxEntries {
		return nil, r.errorf(dir, "the directory holds more than %d files", maxEntries)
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
		return nil, r.errorf(name, "this must be a plain file, not a %s", describeMode(info.Mode()))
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

func describeMode(mode fs.FileMode) string {
	switch {
	case mode&fs.ModeSymlink != 0:
		return "symbolic link"
	case mode.IsDir():
		return "directory"
	case mode.IsRegular():
		return "plain file"
	}

	return "device or pipe"
}

// isHiddenOrDoc reports whether a file is hidden, a README or a license. Such files are ignored without a warning.
func isHiddenOrDoc(name string) bool {
	return name[0] == '.' || strings.HasPrefix(name, "README") || strings.HasPrefix(name, "LICENSE")
}
