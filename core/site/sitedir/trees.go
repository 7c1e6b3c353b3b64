package sitedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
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
	if r.isGuarded() && !e.IsDir() {
		if err := r.guard.checkPublic(treePath); err != nil {
			return nil, err
		}
	}

	if r.isCommit || !e.IsDir() {
		return filetree.Read(r.root.FS(), treePath)
	}

	var app model.Application
	_ = json.Unmarshal(model.ToJSON(o.Doc), &app) // validation reports mistakes later
	tree, err := ReadWorkingCopy(r.dir, treePath, &app, name)
	if err != nil || !r.isGuarded() {
		return tree, err
	}

	return r.withoutPrivateContent(tree, treePath)
}

// withoutPrivateContent masks the ignored files that a tree includes, so that the rest can still be checked. For
// TrackedOnly it refuses them, because a plan would show the masks as differences.
func (r *reader) withoutPrivateContent(tree *filetree.Tree, treePath string) (*filetree.Tree, error) {
	public := &filetree.Tree{Entries: slices.Clone(tree.Entries), Contents: map[string][]byte{}, Passwords: tree.Passwords}
	for i, e := range tree.Entries {
		if !e.IsFile() {
			continue
		}

		switch err := r.guard.checkPublic(path.Join(treePath, e.Path)); {
		case err == nil:
			public.Contents[e.Digest] = tree.Contents[e.Digest]
		case r.guard.trust == TrackedOnly:
			return nil, fmt.Errorf("%s: %w; for a branch that you trust, omit --no-secrets", e.Path, err)
		default:
			digest := state.Digest([]byte(archive.Mask))
			public.Entries[i].Digest = digest
			public.Contents[digest] = []byte(archive.Mask)
		}
	}

	return public, nil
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
