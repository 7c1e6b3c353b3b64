package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CreatePlatform creates a platform with its settings, files and parameters. It may name a driver that this server does
// not have. It returns a NotFound error if the organization does not exist, an Invalid error with one message per
// mistake, and a Conflict error if the name is taken.
func CreatePlatform(tx *state.Tx, orgID string, doc model.Platform) (*model.PlatformRow, error) {
	doc, err := cloneOf(doc)
	if err != nil {
		return nil, err
	}

	settings := doc.Settings
	doc.Settings = nil
	doc.ClearServerFields()
	p := &model.PlatformRow{Templated: model.Templated{Object: model.NewObject(orgID, orgID, doc.Name)}, Document: doc}
	if err := checkNew(tx, p); err != nil {
		return nil, err
	}

	return p, createWithSettings(tx, p, settings)
}

// UpdatePlatform changes a platform except its settings, files and parameters, which have their own routes (contract
// section 1.6). It can fail with a NotFound or Invalid error, or a Conflict error if the name is taken, or the patch
// changes the driver of existing machines.
func UpdatePlatform(tx *state.Tx, orgID, id string, patch []byte) (*model.PlatformRow, error) {
	if _, err := lookup.ByID[model.PlatformRow](tx, orgID, id); err != nil {
		return nil, err
	}

	p, _ := state.Edit[model.PlatformRow](tx, id)
	return p, updateTemplated(tx, p, func() (name string, err error) {
		class := p.Document.Driver.ClassName
		p.Document, err = model.Merge(p.Document, patch)
		if err != nil {
			return "", err
		}

		if p.Document.Driver.ClassName != class && HasMachines(tx.Untracked(), p) {
			return "", model.Errorf(model.Conflict,
				"platform %q has machines, which another driver could not destroy: delete or forget their instances first", p.Name)
		}

		p.Document.ClearServerFields()
		p.Document.Settings = nil
		return p.Document.Name, nil
	})
}

// HasMachines reports whether a host has a machine that the platform's driver has created.
func HasMachines(r state.Reader, p *model.PlatformRow) bool {
	return slices.ContainsFunc(state.List[model.MachineRow](r, model.MachinesOf(p.OrgID)), func(i *model.MachineRow) bool {
		return i.PlatformID == p.ID && i.Handle != ""
	})
}

// DeletePlatform deletes a platform that no host has. It can fail with a NotFound error, or a Conflict error if it is
// in use (an InUseError) or machines are still to be destroyed.
func DeletePlatform(tx *state.Tx, orgID, id string) error {
	p, err := lookup.ByID[model.PlatformRow](tx, orgID, id)
	if err != nil {
		return err
	}

	if err := checkDetached[model.PlatformContextRow](tx, p); err != nil {
		return err
	}

	if n := len(state.Keys[model.MachineWork](tx, model.MachineWorkOfPlatform(id))); n > 0 {
		return model.Errorf(model.Conflict, "platform %q still has %s to destroy: see muster machine list",
			p.Name, model.Quantity(n, "machine"))
	}

	deleteRow(tx, p)
	return nil
}

// ClonePlatform copies a platform with its settings, parameters and files. It can fail with a NotFound, Invalid or
// Conflict error.
func ClonePlatform(tx *state.Tx, orgID, id, name string) (*model.PlatformRow, error) {
	from, err := lookup.ByID[model.PlatformRow](tx, orgID, id)
	if err != nil {
		return nil, err
	}

	doc := from.Document
	doc.Name = name
	doc.Settings = lookup.OwnSettings(tx, lookup.OwnerOf(from))
	to, err := CreatePlatform(tx, orgID, doc)
	if err != nil {
		return nil, err
	}

	copyParts(&from.Templated, &to.Templated)
	if err := state.Put(tx, to); err != nil {
		return nil, err
	}

	return to, pointLinksIntoCopy(tx, from, to)
}
