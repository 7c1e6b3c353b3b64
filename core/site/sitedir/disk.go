package sitedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
)

// Limits for reading a directory, so that a malicious one cannot fill the memory. The server's limits are lower.
const (
	maxDocument = 16 << 20  // bytes of a document
	maxContent  = 64 << 20  // bytes of a content
	maxBytes    = 512 << 20 // total
	maxEntries  = 200_000   // files and directories
)

// reader builds a Site from a directory, and enforces the limits on its size.
type reader struct {
	root    *os.Root
	dir     string
	guard   *guard
	layout  archive.Layout
	tree    *Site
	bytes   int64
	entries int

	isCommit bool // the files come from a commit, so Git ignores none of them

	// sources has the files that a site's applications have read with "source", and the directories above them.
	sources map[string]bool
}

func (r *reader) errorf(at, format string, args ...any) error {
	return model.Errorf(model.Invalid, "%s: %s", path.Join(r.dir, at), fmt.Sprintf(format, args...))
}

// contents reads the files in dir that belong to o but are not objects: its picture, trees, and the contents of its
// files. All of them are optional.
//
// A tree is a directory of files that an application deploys.
func (r *reader) contents(o *site.Object, dir string) error {
	if o.Type.Picture {
		if err := r.readOptional(o, archive.PictureFile, path.Join(dir, archive.PictureFile)); err != nil {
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
func (r *reader) readFileContents(o *site.Object, dir string) error {
	entries, err := r.list(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// Names may be escaped or shortened on disk, so map them back.
	declared := map[string]string{}
	for _, name := range site.ItemNames(o.Doc, "files") {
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
func (r *reader) readOptional(o *site.Object, name, file string) error {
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

// isGuarded reports whether every file must pass checkPublic.
func (r *reader) isGuarded() bool { return r.guard.trust != Trusted && !r.isCommit }

// checkPublic returns an error unless the content of an existing file may appear in a plan.
func (r *reader) checkPublic(name string) error {
	if r.isCommit {
		return nil
	}

	if err := r.guard.checkPublic(name); err != nil {
		return r.errorf(name, "%s", err)
	}

	return nil
}

// file reads a regular file. Apart from trees, all content that can be printed must come from here.
func (r *reader) file(name string, limit int64) ([]byte, error) {
	info, err := r.root.Lstat(name)
	if err != nil {
		return nil, r.readError(name, err)
	}

	if !info.Mode().IsRegular() {
		return nil, r.errorf(name, "this must be a plain file, not a %s", describeMode(info.Mode()))
	}

	if r.isGuarded() {
		if err := r.checkPublic(name); err != nil {
			return nil, err
		}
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
