package site

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// treePart is the list of a Field for an entry of an application's tree. Its item is the name of the tree.
const treePart = "tree"

// TreeNames returns the names of the trees that an object declares.
func (o *Object) TreeNames() []string {
	if o.Type.Name != "application" {
		return nil
	}

	return ItemNames(o.Doc, "trees")
}

// withoutIncludes returns a copy of an application's trees for a comparison. "include" only says how to read a working
// copy, and the files that it adds are compared like all others.
func withoutIncludes(trees []any) []any {
	trees = slices.Clone(trees)
	for i := range trees {
		if tree, ok := trees[i].(*ordered.Object); ok {
			tree = tree.Clone()
			tree.RemoveValueForKey(KeyInclude)
			trees[i] = tree
		}
	}

	return trees
}

// diffTree compares two versions of an application's directory tree. It returns a difference for each entry that was
// added or removed or changed its type or mode, and for each changed file content. server is nil if the server does not
// have the tree.
func diffTree(name string, server, local *filetree.Tree) (out []Field) {
	server = cmp.Or(server, &filetree.Tree{})

	// pairs maps each path to the server's entry and the local one. A missing entry is the zero value.
	pairs := map[string][2]model.TreeEntry{}
	for _, e := range server.Entries {
		pairs[e.Path] = [2]model.TreeEntry{e}
	}

	for _, e := range local.Entries {
		pairs[e.Path] = [2]model.TreeEntry{pairs[e.Path][0], e}
	}

	for _, entryPath := range slices.Sorted(maps.Keys(pairs)) {
		serverEntry := pairs[entryPath][0]
		localEntry := pairs[entryPath][1]
		f := Field{Name: path.Join(archive.TreesDir, name, entryPath), list: treePart, item: name}
		before := describeEntry(serverEntry)
		after := describeEntry(localEntry)
		if before != after {
			out = append(out, newField(f, before, after))
		}

		if serverEntry.IsFile() && localEntry.IsFile() && serverEntry.Digest != localEntry.Digest {
			out = append(out, contentField(f, server.Contents[serverEntry.Digest], local.Contents[localEntry.Digest]))
		}
	}

	return out
}

// describeEntry returns the type and mode of an entry; nil for none.
func describeEntry(e model.TreeEntry) any {
	switch {
	case e.Path == "":
		return nil
	case e.Link != "":
		return "link to " + e.Link
	case e.IsDir():
		return fmt.Sprintf("directory, mode %o", e.Mode)
	}

	return fmt.Sprintf("file, mode %o", e.Mode)
}
