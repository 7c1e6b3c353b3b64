package api

import (
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/state"
)

func treeEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"trees.content.show": reading(model.PermView, noSecrets,
			withTemplated(func(c *call, r state.Reader, of fileOwner) (any, error) {
				tree, err := orchestrate.TreeContent(r, of.orgID, of.objectID, c.params["tree"])
				if err != nil {
					return nil, err
				}

				archive, err := tree.Pack()
				return raw(archive), err
			})),
		"trees.content.set": {need: model.PermEdit, body: archiveBody, secrets: noSecrets, newSteps: treeUploadSteps},
	}
}

// treeUpload is a request that replaces a tree, which is a directory of files in an application, with an archive.
type treeUpload struct {
	tree *filetree.Tree // the unpacked body, kept because the transaction may run again
}

func treeUploadSteps() steps { return steps{write: (&treeUpload{}).store} }

// store unpacks the archive and stores its files. Unpacking is expensive, so it happens only if the tree exists.
func (u *treeUpload) store(c *call, tx *state.Tx, at scope) (any, error) {
	app, err := namedApplication(c, tx, at)
	if err != nil {
		return nil, err
	}

	if err := orchestrate.CheckHasTree(app, c.params["tree"]); err != nil {
		return nil, err
	}

	if u.tree == nil {
		state.Admit(tx, at.org.ID)
		if u.tree, err = filetree.Unpack(c.body); err != nil {
			return nil, err
		}
	}

	return nil, orchestrate.PutTree(tx, at.org.ID, app.ID, c.params["tree"], u.tree)
}
