package orchestrate

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/state"
)

// PutTree replaces the contents of one of an application's trees. A tree is a directory that is uploaded as a whole.
// Each file is stored by digest, and a manifest lists the entries. It can fail with a NotFound or TooLarge error, an
// Invalid error for a broken template, a password file or a path that the application already has, or a Conflict error
// if it is locked.
func PutTree(tx *state.Tx, orgID, appID, name string, tree *filetree.Tree) error {
	app, err := editApplication(tx, orgID, appID)
	if err != nil {
		return err
	}

	if err := CheckHasTree(app, name); err != nil {
		return err
	}

	// Muster's own client omits these files. Others must learn that they have sent a password.
	if len(tree.Passwords) > 0 {
		return model.Errorf(model.Invalid, "%q is a password file of Ansible, which everyone who can see the application "+
			"could read: remove it from the tree %s", tree.Passwords[0], name)
	}

	manifest := model.ToJSON(tree.Entries)
	if app.Manifests[name].Content == state.Digest(manifest) {
		return nil
	}

	// Storing and checking a whole tree is expensive, so wait until the organization may start such work.
	state.Admit(tx, orgID)
	for _, content := range tree.Contents {
		if _, err := state.PutContent(tx, orgID, content); err != nil {
			return err
		}
	}

	// PutList keeps the files that the manifest names from being garbage collected.
	digest, err := state.PutList(tx, orgID, manifest)
	if err != nil {
		return err
	}

	if app.Manifests == nil {
		app.Manifests = map[string]model.FileState{}
	}

	app.Manifests[name] = model.FileState{Version: app.Manifests[name].Version + 1, Content: digest}
	if err := checkTrees(tx, app); err != nil {
		return err
	}

	return putTemplated(tx, app)
}

// TreeContent returns the entries and file content of one of an application's trees, which are directories that are
// uploaded as a whole. The tree is empty until its first upload. It can fail with a NotFound error.
func TreeContent(r state.Reader, orgID, appID, name string) (*filetree.Tree, error) {
	app, err := lookup.ByID[model.ApplicationRow](r, orgID, appID)
	if err != nil {
		return nil, err
	}

	if err := CheckHasTree(app, name); err != nil {
		return nil, err
	}

	// Reading a whole tree is expensive, so wait until the organization may start such work.
	state.Admit(r, orgID)
	tree := &filetree.Tree{Contents: map[string][]byte{}}
	if tree.Entries, err = manifestOf(r, app, name); err != nil {
		return nil, err
	}

	for _, entry := range tree.Entries {
		if !entry.IsFile() || tree.Contents[entry.Digest] != nil {
			continue
		}

		content, ok := state.Content(r, orgID, entry.Digest)
		if !ok {
			return nil, model.Errorf(model.Internal, "the content of %q in tree %q is missing", entry.Path, name)
		}

		tree.Contents[entry.Digest] = content
	}

	return tree, nil
}

// CheckHasTree returns NotFound unless an application declares a tree.
func CheckHasTree(a *model.ApplicationRow, name string) error {
	if a.Document.Tree(name) == nil {
		return model.Errorf(model.NotFound,
			"application %q has no tree %q: add it to \"trees\" of the application, with a name and a path", a.Name, name)
	}

	return nil
}

// manifestOf returns the entries of a tree. Do not change them.
func manifestOf(r state.Reader, a *model.ApplicationRow, name string) ([]model.TreeEntry, error) {
	st, uploaded := a.Manifests[name]
	if !uploaded {
		return nil, nil
	}

	entries, err := state.DecodedContent[[]model.TreeEntry](r, a.OrgID, st.Content)
	if err != nil {
		return nil, fmt.Errorf("read the manifest of tree %q: %w", name, err)
	}

	return *entries, nil
}

// expandTrees adds the files and directories in an application's tree manifests to its row.
func expandTrees(r state.Reader, a *model.ApplicationRow) error {
	for i := range a.Document.Trees {
		t := &a.Document.Trees[i]
		entries, err := manifestOf(r, a, t.Name)
		if err != nil {
			return err
		}

		a.ExpandTree(t, entries)
	}

	return nil
}

// checkTrees expands the trees of a modified application row, and validates the templates in them that differ from the
// stored row.
func checkTrees(tx *state.Tx, a *model.ApplicationRow) error {
	var budget model.TreeBudget
	for i, t := range a.Document.Trees {
		entries, err := manifestOf(tx, a, t.Name)
		if err != nil {
			return err
		}

		if err := budget.Spend(&a.Document.Trees[i], entries); err != nil {
			return err
		}
	}

	if err := expandTrees(tx, a); err != nil {
		return err
	}

	stored, _ := state.Get[model.ApplicationRow](tx, a.ID)
	for _, f := range model.TemplatesOf(a) {
		if _, inTree := model.TreeOf(f.Name); !inTree ||
			(a.Files[f.Name] == stored.Files[f.Name] && reflect.DeepEqual(f, stored.Document.File(f.Name))) {
			continue
		}

		if err := plan.CheckTemplate(tx, a.OrgID, f, contentOf(tx, a.OrgID, a.Files[f.Name])); err != nil {
			return err
		}
	}

	return nil
}

// retainedManifests returns the manifests that carry over to a new document of an application. A tree keeps its content
// if either its name or its path is unchanged.
func retainedManifests(a *model.ApplicationRow, doc *model.Application) map[string]model.FileState {
	declared := map[string]bool{}
	for _, t := range doc.Trees {
		declared[t.Name] = true
	}

	renamed := map[string]model.FileState{} // by path; the first tree takes precedence
	for _, old := range slices.Backward(a.Document.Trees) {
		if st, ok := a.Manifests[old.Name]; ok && !declared[old.Name] {
			renamed[old.Path] = st
		}
	}

	kept := map[string]model.FileState{}
	for _, t := range doc.Trees {
		st, ok := a.Manifests[t.Name]
		if !ok {
			st, ok = renamed[t.Path]
		}

		if ok {
			kept[t.Name] = st
		}
	}

	return kept
}
