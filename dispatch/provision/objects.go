package provision

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// object is something on a platform, as the driver and as people see it.
type object struct {
	found drivers.Found
	doc   model.PlatformObject
}

// inventory is what a platform has, without the objects of the installation's other organizations.
type inventory struct {
	driver  drivers.Driver
	call    drivers.Call
	objects []object
}

// discover lists the machines, disks and images on a platform, in the order in which they can be deleted, and
// classifies each as in use, orphaned or foreign. Objects of this cluster's other organizations are hidden. It uses the
// settings of the host with hostID, if that is not empty. The list is empty if the driver cannot list objects.
func (d DriverQueries) discover(
	ctx context.Context, r state.Reader, p *model.PlatformRow, hostID string,
) (inv inventory, err error) {
	if inv.driver, inv.call, err = d.platformCall(r, p, hostID); err != nil {
		return inv, err
	}

	discoverer, ok := inv.driver.(drivers.Discoverer)
	if !ok {
		return inv, nil
	}

	all, err := discoverer.Discover(ctx, inv.call)
	if err != nil {
		return inv, platformError(p, err)
	}

	// Read the state after listing the platform. An instance is committed before its first object exists, so in this order
	// a machine that is just being created cannot be mistaken for an orphan.
	view, err := d.View(ctx)
	if err != nil {
		return inv, err
	}

	for _, f := range all {
		_, neighbor := state.Get[model.OrganizationRow](view, f.Owner.Organization)
		if f.Owner.Organization == p.OrgID || (!neighbor && f.Owner.Cluster != d.ClusterID()) {
			inv.objects = append(inv.objects, object{f, describe(view, inv.call.Owner, f)})
		}
	}

	slices.SortFunc(inv.objects, func(a, b object) int {
		return cmp.Or(cmp.Compare(deletionOrder(a.found.Kind), deletionOrder(b.found.Kind)),
			cmp.Compare(a.doc.Name, b.doc.Name), cmp.Compare(a.doc.ID, b.doc.ID))
	})

	return inv, nil
}

func deletionOrder(k drivers.Kind) int {
	return slices.Index([]drivers.Kind{drivers.KindMachine, drivers.KindDisk, drivers.KindImage}, k)
}

// platformError wraps an error from a platform as Conflict, even if the platform is down, because clients would take
// Unavailable for a failure of the node.
func platformError(p *model.PlatformRow, err error) error {
	return model.Errorf(model.Conflict, "platform %q: %s", p.Name, model.PlainText(err.Error()))
}

// describe returns the API document for an object found on a platform, as the owner us sees it. The object is in use if
// it belongs to our organization and a host or distribution needs it. It is an orphan, which users may delete, if this
// cluster created it and nothing needs it. Everything else is foreign. Our organization's unused machines can also be
// adopted by a host.
func describe(r state.Reader, us drivers.Owner, f drivers.Found) model.PlatformObject {
	doc := model.PlatformObject{
		ID:       f.ID,
		Kind:     string(f.Kind),
		Name:     model.PlainText(f.Name),
		Status:   model.OwnedForeign,
		State:    string(stateOf(f.State)),
		Size:     f.Size,
		Overlays: f.Overlays,
	}

	if f.Owner.Organization != us.Organization {
		return doc
	}

	doc.Instance = f.Key
	doc.Host = hostOf(r, us.Organization, f.Key)
	if doc.Host != "" || (f.Kind == drivers.KindImage && imageInUse(r, us.Organization, f)) {
		doc.Status = model.OwnedInUse
		return doc
	}

	doc.Adoptable = f.Kind == drivers.KindMachine

	// If only the cluster differs, the organization was restored from a backup, and the original cluster may still use the
	// object.
	if f.Owner == us {
		doc.Status = model.OwnedOrphan
	}

	return doc
}

// hostOf returns ENVIRONMENT/HOST for a machine that a host has or that is being destroyed, else "".
func hostOf(r state.Reader, orgID, instanceID string) string {
	for _, hostID := range state.Keys[model.InstanceRow](r, model.InstanceWithID(instanceID)) {
		if doc, err := document.Instance(r, orgID, hostID); err == nil {
			return doc.Environment + "/" + doc.Host
		}
	}

	if w, ok := state.Get[model.MachineWork](r, instanceID); ok && w.OrgID == orgID {
		return w.Name
	}

	return ""
}

// imageInUse reports whether disks depend on an image, a distribution names it, or a job may be writing it.
func imageInUse(r state.Reader, orgID string, f drivers.Found) bool {
	for _, dist := range lookup.All[model.DistributionRow](r, orgID) {
		all, _ := settings(r, lookup.OwnerOf(dist)) // it fails only for an owner that does not exist
		if name := textOf(all["image"]); name == f.ID || strings.HasSuffix(name, "/"+f.ID) {
			return true
		}
	}

	return f.Overlays > 0 ||
		slices.ContainsFunc(state.List[model.MachineWork](r, model.MachineWorkOf(orgID)), func(w *model.MachineWork) bool {
			return w.Blocks() && w.Step == model.StepCall && (w.Do == model.ActionCreate || w.Do == model.ActionImage)
		})
}

// find returns the object with an id. Error: NotFound.
func (inv inventory) find(p *model.PlatformRow, id string) (object, error) {
	for _, o := range inv.objects {
		if o.doc.ID == id || (o.found.Kind == drivers.KindMachine && o.doc.Instance == id) {
			return o, nil
		}
	}

	if _, physical := inv.driver.(drivers.Booter); physical {
		return object{}, model.Errorf(model.Conflict,
			"platform %q has no orphans: to install one of its machines, set mac_address on a host and provision that", p.Name)
	}

	return object{}, model.Errorf(model.NotFound, "platform %q has nothing with the id %q: see muster platform machines",
		p.Name, id)
}

// Objects lists the machines, disks and images of a platform, in the order in which they can be deleted.
func (d DriverQueries) Objects(
	ctx context.Context, r state.Reader, p *model.PlatformRow,
) ([]model.PlatformObject, error) {
	inv, err := d.discover(ctx, r, p, "")
	if _, physical := inv.driver.(drivers.Booter); physical && err == nil {
		return d.physicalMachines(ctx, r, p, inv.call)
	}

	var docs []model.PlatformObject
	for _, o := range inv.objects {
		docs = append(docs, o.doc)
	}

	return docs, err
}

// DeleteOrphan deletes an object that this cluster created on a platform and no longer uses. It lists the platform
// again first, to verify that the object is still an orphan. With dryRun it only runs the checks. It returns NotFound
// for an unknown id, and Conflict if the object is not an orphan or cannot be deleted.
func (d DriverQueries) DeleteOrphan(
	ctx context.Context, r state.Reader, p *model.PlatformRow, id string, dryRun bool,
) error {
	inv, err := d.discover(ctx, r, p, "")
	if err != nil {
		return err
	}

	o, err := inv.find(p, id)
	if err != nil {
		return err
	}

	deleter, ok := inv.driver.(drivers.Deleter)
	switch {
	case o.doc.Status != model.OwnedOrphan:
		return model.Errorf(model.Conflict, "the %s %q is %s: only orphans are deleted", o.doc.Kind, o.doc.Name, o.doc.Status)
	case !ok:
		return model.Errorf(model.Conflict, "the driver of platform %q cannot delete orphans: use the platform's own tools",
			p.Name)
	case dryRun:
		return nil
	}

	if err := deleter.Delete(ctx, inv.call, o.found); err != nil {
		return platformError(p, err)
	}

	return nil
}

// Orphan returns a machine of a platform for machines.AdoptMachine. Errors: NotFound, Conflict (it cannot be
// adopted).
func (d DriverQueries) Orphan(
	ctx context.Context, r state.Reader, p *model.PlatformRow, hostID, id string,
) (model.InstanceRow, error) {
	inv, err := d.discover(ctx, r, p, hostID)
	if err != nil {
		return model.InstanceRow{}, err
	}

	o, err := inv.find(p, id)
	if err == nil && !o.doc.Adoptable {
		err = model.Errorf(model.Conflict,
			"the %s %q is %s: only machines of this organization that have no host are adopted",
			o.doc.Kind, o.doc.Name, o.doc.Status)
	}

	_, seeded := inv.driver.(drivers.Cleaner)
	return model.InstanceRow{
		ID:         o.found.Key,
		PlatformID: p.ID,
		Handle:     o.found.Handle,
		State:      stateOf(o.found.State),
		Seeded:     seeded,
	}, err
}
