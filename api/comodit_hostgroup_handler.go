package api

import (
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func hostgroupEndpoints() map[string]endpoint {
	all := objects[model.HostgroupRow, model.Hostgroup, *model.HostgroupRow]{
		read:    model.PermView,
		change:  model.PermEdit,
		secrets: marksSecrets,
		doc: func(c *call, r state.Reader, at scope, row *model.HostgroupRow) model.Hostgroup {
			return document.Hostgroup(r, row, c.showOptions(at.permissions), at.mayRead)
		},
		create: func(_ *call, tx *state.Tx, at scope, doc model.Hostgroup) (*model.HostgroupRow, error) {
			return orchestrate.CreateHostgroup(tx, at.org.ID, doc, at.mayRead)
		},
		update: func(c *call, tx *state.Tx, at scope, id string) (*model.HostgroupRow, error) {
			return orchestrate.UpdateHostgroup(tx, at.org.ID, id, c.body, at.mayRead)
		},
		remove: orchestrate.DeleteHostgroup,
	}.endpoints()

	for name, end := range settingEndpoints() {
		all["hostgroups."+name] = end
	}

	return all
}
