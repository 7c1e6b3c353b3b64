package api

import (
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

func treeEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"trees.content.show": reading(auth.Read, noSecrets,
			withTemplated(func(c *call, r state.Reader, of part) (any, error) {
				tree, err := orchestrate.TreeContent(r, of.orgID, of.ofID, c.params["tree"])
				if err != nil {
					return nil, err
				}

				archive, err := tree.Pack()
				return raw(archive), err
			})),
		"trees.content.set": {need: auth.Design, body: archiveBody, secrets: noSecrets, write: uploadTree},
	}
}

func uploadTree(c *call, tx *state.Tx, at scope) (any, error) {
	app, err := c.application(tx, at)
	if err != nil {
		return nil, err
	}

	if err := orchestrate.CheckHasTree(app, c.params["tree"]); err != nil {
		return nil, err
	}

	if c.tree == nil { // the transaction may run again
		state.Admit(tx, at.org.ID)
		if c.tree, err = filetree.Unpack(c.body); err != nil {
			return nil, err
		}
	}

	return nil, orchestrate.PutTree(tx, at.org.ID, app.ID, c.params["tree"], c.tree)
}
