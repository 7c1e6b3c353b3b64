package sitedir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"path"
	"slices"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// trees reads the directory trees that an application deploys, from the trees/ subdirectory of its own directory. Each
// tree is stored as a directory or an archive. A tree that the application's document does not declare is an error.
func (r *reader) trees(o *site.Object, dir string) error {
	dir = path.Join(dir, archive.TreesDir)
	entries, err := r.list(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	names := o.TreeNames()
	for _, e := range entries {
		treePath := path.Join(dir, e.Name())
		i := slices.IndexFunc(names, func(name string) bool { return archive.FileName(name, "") == e.Name() })
		if i < 0 && isForeign(e.Name()) {
			continue
		}

		if i < 0 {
			return r.errorf(treePath, "%s has no tree of this name: add it to \"trees\", or remove it", o.Title())
		}

		tree, err := r.readTree(o, names[i], treePath, e)
		if err != nil {
			return r.errorf(treePath, "%s", err)
		}

		for _, content := range tree.Contents {
			r.bytes += int64(len(content))
		}

		r.entries += len(tree.Entries)
		if r.entries > maxEntries || r.bytes > maxBytes {
			return r.errorf(treePath, "the directory holds more than %d files or %d bytes", maxEntries, maxBytes)
		}

		r.tree.warnings = append(r.tree.warnings, PasswordWarnings(treePath, tree)...)
		o.Trees[names[i]] = tree
	}

	return nil
}

// readTree reads the application's tree with the given name from the directory or archive e, whose path is treePath.
func (r *reader) readTree(o *site.Object, name, treePath string, e fs.DirEntry) (*filetree.Tree, error) {
	if r.isCommit || !e.IsDir() {
		return filetree.Read(r.root.FS(), treePath)
	}

	var app model.Application
	_ = json.Unmarshal(model.ToJSON(o.Doc), &app) // validation reports mistakes later
	return ReadWorkingCopy(r.dir, treePath, &app, name)
}

// includeIgnored sets "include" in an application's exported document to the paths that Git ignores in its trees, which
// have been written below dir. The server's list would not be enough, because Git may have tracked such
// files in the original site.
func includeIgnored(o *site.Object, dir string, doc *ordered.Object) error {
	for name, tree := range site.Items(doc, "trees") {
		l, err := listDirectory(dir, path.Join(o.Path(), archive.TreesDir, archive.FileName(name, "")))
		if err != nil {
			return err
		}

		var include []string
		tree.RemoveValueForKey(site.KeyInclude)
		for _, file := range l.paths {
			if l.ignored[file] && !isCovered(file, include) {
				include = append(include, file)
				list, _ := tree.Get(site.KeyInclude).([]any)
				tree.SetValueForKey(site.KeyInclude, append(list, file))
			}
		}
	}

	return nil
}
