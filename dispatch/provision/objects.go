package provision

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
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

// discover lists the machines, disks and images on a platform (a provider or hypervisor), in the order in which they
// can be deleted, and classifies each as in use, orphaned or foreign. Objects of this cluster's other organizations are
// hidden. It uses the settings of the host with hostID, if that is not empty. The list is empty if the driver cannot
// list objects.
func (d DriverQueries) discover(
	ctx context.Context, r state.Reader, platform *model.PlatformRow, hostID string,
) (inv inventory, err error) {
	if inv.driver, inv.call, err = d.platformCall(r, platform, hostID); err != nil {
		return inv, err
	}

	discoverer, ok := inv.driver.(drivers.Discoverer)
	if !ok {
		return inv, nil
	}

	all, err := discoverer.Discover(ctx, inv.call)
	if err != nil {
		return inv, platformError(platform, err)
	}

	// Read the state after listing the platform. A machine's row is committed before its first object exists, so in this
	// order a machine that is just being created cannot be mistaken for an orphan.
	view, err := d.View(ctx)
	if err != nil {
		return inv, err
	}

	for _, item := range all {
		// Show the organization's own objects, and those that belong to neither this cluster nor one of its organizations.
		_, isOurTenant := state.Get[model.OrganizationRow](view, item.Owner.Organization)
		if item.Owner.Organization == platform.OrgID || (!isOurTenant && item.Owner.Cluster != d.ClusterID()) {
			inv.objects = append(inv.objects, object{item, describe(view, inv.call.Owner, item)})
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

// describe returns the API document for an object found on a platform, as seen by self, which identifies this cluster
// and one of its organizations. The object is in use if it belongs to our organization and a host or distribution needs
// it. It is an orphan, which users may delete, if this cluster created it and nothing needs it. Everything else is
// foreign. Our organization's unused machines can also be adopted by a host.
func describe(r state.Reader, self drivers.Owner, item drivers.Found) model.PlatformObject {
	doc := model.PlatformObject{
		ID:       item.ID,
		Kind:     string(item.Kind),
		Name:     model.PlainText(item.Name),
		Status:   model.OwnedForeign,
		State:    string(stateOf(item.State)),
		Size:     item.Size,
		Overlays: item.Overlays,
	}

	if item.Owner.Organization != self.Organization {
		return doc
	}

	doc.MachineID = item.Key
	doc.Host = hostOf(r, self.Organization, item.Key)
	if doc.Host != "" || (item.Kind == drivers.KindImage && imageInUse(r, self.Organization, item)) {
		doc.Status = model.OwnedInUse
		return doc
	}

	doc.Adoptable = item.Kind == drivers.KindMachine

	// If only the cluster differs, the organization was restored from a backup, and the original cluster may still use the
	// object.
	if item.Owner == self {
		doc.Status = model.OwnedOrphan
	}

	return doc
}

// hostOf returns ENVIRONMENT/HOST for a machine that a host has or that is being destroyed, else "".
func hostOf(r state.Reader, orgID, machineID string) string {
	for _, hostID := range state.Keys[model.MachineRow](r, model.MachineWithID(machineID)) {
		if doc, err := document.Machine(r, orgID, hostID); err == nil {
			return doc.Environment + "/" + doc.Host
		}
	}

	if w, ok := state.Get[model.MachineWork](r, machineID); ok && w.OrgID == orgID {
		return w.Name
	}

	return ""
}

// imageInUse reports whether disks depend on an image, a distribution names it, or a job may be writing it.
func imageInUse(r state.Reader, orgID string, f drivers.Found) bool {
	for _, dist := range lookup.All[model.DistributionRow](r, orgID) {
		all, _ := settings(r, lookup.OwnerOf(dist)) // it fails only for an owner that does not exist
		if name := plan.TextOf(all["image"]); name == f.ID || strings.HasSuffix(name, "/"+f.ID) {
			return true
		}
	}

	return f.Overlays > 0 ||
		slices.ContainsFunc(state.List[model.MachineWork](r, model.MachineWorkOf(orgID)), func(w *model.MachineWork) bool {
			return w.Blocks() && w.Step == model.StepCall && (w.Do == model.ActionCreate || w.Do == model.ActionImage)
		})
}

// find returns the object that has an id, either as its own or as its machine's. It returns a NotFound error if there
// is none, or a Conflict error on a platform of physical machines, which lists no objects.
func (inv inventory) find(p *model.PlatformRow, id string) (object, error) {
	for _, o := range inv.objects {
		if o.doc.ID == id || (o.found.Kind == drivers.KindMachine && o.doc.MachineID == id) {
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

	docs := slicesx.Map(inv.objects, func(o object) model.PlatformObject { return o.doc })
	return docs, err
}

// DeleteOrphan deletes an object that this cluster created on a platform and no longer uses. It lists the platform
// again first, to verify that the object is still an orphan. With dryRun it only runs the checks. It returns NotFound
// for an unknown id, and Conflict if the object is not an orphan or cannot be deleted.
func (d DriverQueries) DeleteOrphan(
	ctx context.Context, r state.Reader, platform *model.PlatformRow, id string, dryRun bool,
) error {
	// The empty host id means that no host's settings apply.
	inv, err := d.discover(ctx, r, platform, "")
	if err != nil {
		return err
	}

	target, err := inv.find(platform, id)
	if err != nil {
		return err
	}

	deleter, ok := inv.driver.(drivers.Deleter)
	switch {
	case target.doc.Status != model.OwnedOrphan:
		return model.Errorf(model.Conflict, "the %s %q is %s: only orphans are deleted",
			target.doc.Kind, target.doc.Name, target.doc.Status)
	case !ok:
		return model.Errorf(model.Conflict, "the driver of platform %q cannot delete orphans: use the platform's own tools",
			platform.Name)
	case dryRun:
		return nil
	}

	if err := deleter.Delete(ctx, inv.call, target.found); err != nil {
		return platformError(platform, err)
	}

	return nil
}

// Orphan returns the machine row with which machines.AdoptMachine gives an unused machine on a platform to a host. It
// returns a NotFound error for an unknown id, and a Conflict error if the object cannot be adopted.
func (d DriverQueries) Orphan(
	ctx context.Context, r state.Reader, p *model.PlatformRow, hostID, id string,
) (model.MachineRow, error) {
	inv, err := d.discover(ctx, r, p, hostID)
	if err != nil {
		return model.MachineRow{}, err
	}

	o, err := inv.find(p, id)
	if err != nil {
		return model.MachineRow{}, err
	}

	if !o.doc.Adoptable {
		return model.MachineRow{}, model.Errorf(model.Conflict,
			"the %s %q is %s: only machines of this organization that have no host are adopted",
			o.doc.Kind, o.doc.Name, o.doc.Status)
	}

	_, seeded := inv.driver.(drivers.Cleaner)
	return model.MachineRow{
		ID:         o.found.Key,
		PlatformID: p.ID,
		Handle:     o.found.Handle,
		State:      stateOf(o.found.State),
		Seeded:     seeded,
	}, nil
}
