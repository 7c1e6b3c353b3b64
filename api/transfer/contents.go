package transfer

import (
	"context"
	"path"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// upload is the content of a file, with its name in its object.
type upload struct {
	name string
	file *archive.File
}

// fileContent adds the content of one of an object's files to the batch. All of an object's contents in a batch share
// one step, so that its row is written only once.
func (i *importer) fileContent(ctx context.Context, owner *objectDir, name string, f *archive.File) error {
	// Store large content in advance. Otherwise the transaction would have to store it and then run a second time.
	if len(f.Content) > batchBytes {
		if _, err := state.StageContent(ctx, i.store, i.orgID, f.Content); err != nil {
			return err
		}
	}

	i.count("content", 1)
	if i.uploads[owner] == nil {
		i.batch = append(i.batch, step{f.Name, func(tx *state.Tx) error {
			return orchestrate.PutFileContents(tx, i.orgID, owner.id, func(yield func(string, []byte) bool) {
				for _, u := range i.uploads[owner] {
					i.at = u.file.Name
					if !yield(u.name, u.file.Content) {
						return
					}
				}
			})
		}})
	}

	i.uploads[owner] = append(i.uploads[owner], upload{name, f})
	return i.grow(ctx, len(f.Content))
}

// tree imports the content of an application's tree.
func (i *importer) tree(ctx context.Context, of *objectDir, name string, f *archive.File) error {
	tree, err := filetree.Unpack(f.Content)
	if err != nil {
		return err
	}

	size := 0
	for _, e := range tree.Entries {
		size += len(e.Path) + len(tree.Contents[e.Digest])
	}

	if err := i.in.Unpacked(int64(size)); err != nil {
		return err
	}

	i.count("tree", 1)
	return i.add(ctx, f.Name, batchBytes, func(tx *state.Tx) error {
		return orchestrate.PutTree(tx, i.orgID, of.id, name, tree)
	})
}

// trees writes the trees of an object, if it is an application.
func (e *exporter) trees(home, id string) error {
	a, ok := state.Get[model.ApplicationRow](e.r, id)
	if !ok {
		return nil
	}

	for _, t := range a.Document.Trees {
		tree, err := orchestrate.TreeContent(e.r, e.org.ID, id, t.Name)
		if err != nil {
			return err
		}

		if err := e.out.Tree(path.Join(home, archive.TreesDir, archive.FileName(t.Name, "")), tree); err != nil {
			return err
		}
	}

	return nil
}
