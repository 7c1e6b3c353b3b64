package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// attachment is the row that connects a host with its platform or distribution.
type attachment[T any] interface {
	row[T]
	Base() *model.Attachment
}

// SetPlatform sets or replaces a host's platform, together with the host's settings for that platform. It returns a
// NotFound error if the host does not exist, an Invalid error if the platform does not exist, and a Conflict error if
// the host has a machine on another platform.
func SetPlatform(tx *state.Tx, orgID, hostID string, doc model.PlatformContext) (*model.PlatformContextRow, error) {
	return attach[model.PlatformContextRow, model.PlatformRow](tx, orgID, hostID, doc.Platform, doc.Settings)
}

// SetDistribution is like SetPlatform for a host's distribution. It also returns Conflict if the distribution makes a
// host with applications agentless.
func SetDistribution(
	tx *state.Tx, orgID, hostID string, doc model.DistributionContext,
) (*model.DistributionContextRow, error) {
	c, err := attach[model.DistributionContextRow, model.DistributionRow](tx,
		orgID, hostID, doc.Distribution, doc.Settings)
	if err != nil {
		return nil, err
	}

	h, _ := state.Get[model.HostRow](tx, hostID) // attach has found the host
	return c, instances.CheckNoApplications(tx, h)
}

// attach gives a host the platform or distribution with the given name, and the host's settings for it. It implements
// SetPlatform and SetDistribution. T is the row type of the platform or distribution, and C is the row type of the
// attachment, which connects it to the host.
//
// An existing attachment is deleted together with its settings, even if it is to the same object. A host that has a
// machine cannot switch to another object.
func attach[C, T any, CP attachment[C], TP namedRow[T]](
	tx *state.Tx, orgID, hostID, name string, settings []model.Setting,
) (*C, error) {
	host, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, err
	}

	kind := TP(nil).Table()
	if name == "" {
		return nil, model.Errorf(model.Invalid, "%s is missing: name the %s of the host", kind, kind)
	}

	target, err := lookup.ByName[T, TP](tx, orgID, name)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "%s %q does not exist: create it first", kind, name)
	}

	attached := CP(new(C))
	*attached.Base() = model.Attachment{
		ID:      model.NewID(),
		OrgID:   orgID,
		HostID:  hostID,
		OfID:    TP(target).Key(),
		Version: 1,
	}

	old, had := state.Find[C, CP](tx, model.AttachedTo(hostID))
	if had {
		if CP(old).Base().OfID != attached.Base().OfID {
			if err := checkReplaceable(tx, host, kind); err != nil {
				return nil, err
			}
		}

		attached.Base().Version = CP(old).Base().Version + 1
	}

	if had {
		deleteRow(tx, CP(old))
	}

	if err := state.Put[C, CP](tx, attached); err != nil {
		return attached, err
	}

	return attached, createSettings(tx, lookup.OwnerOf(attached), settings)
}

// checkReplaceable returns Conflict if a host has a machine, because the machine was created from the host's current
// platform and distribution. A site can attach them to a machine that has only enrolled, so it can also take that back.
func checkReplaceable(tx *state.Tx, h *model.HostRow, what string) error {
	machine, ok := state.Get[model.MachineRow](tx, h.ID)
	if ok && (machine.PlatformID != "" || !delivery.IsApplyingSite(tx)) {
		return model.Errorf(model.Conflict, "host %q has an instance: its %s stays until you delete or forget the instance",
			h.Name, what)
	}

	return nil
}

// DetachPlatform removes the platform of a host. It can fail with a NotFound error, or a Conflict error if the host has
// a machine.
func DetachPlatform(tx *state.Tx, orgID, hostID string) error {
	c, p, err := lookup.PlatformOf(tx, orgID, hostID)
	if err != nil {
		return err
	}

	return detach(tx, hostID, p.Table(), c)
}

// DetachDistribution removes the distribution of a host. It can fail with a NotFound error, or a Conflict error if the
// host has a machine.
func DetachDistribution(tx *state.Tx, orgID, hostID string) error {
	c, d, err := lookup.DistributionOf(tx, orgID, hostID)
	if err != nil {
		return err
	}

	return detach(tx, hostID, d.Table(), c)
}

func detach(tx *state.Tx, hostID, what string, c state.Row) error {
	if h, ok := state.Get[model.HostRow](tx, hostID); ok {
		if err := checkReplaceable(tx, h, what); err != nil {
			return err
		}
	}

	deleteRow(tx, c)
	return nil
}

// copyAttachments copies the platform and distribution of a host, with the settings of their contexts.
func copyAttachments(tx *state.Tx, from, to *model.HostRow) error {
	if c, p, err := lookup.PlatformOf(tx, from.OrgID, from.ID); err == nil {
		doc := model.PlatformContext{Platform: p.Name, Settings: withoutHardware(lookup.OwnSettings(tx, lookup.OwnerOf(c)))}
		if _, err := SetPlatform(tx, to.OrgID, to.ID, doc); err != nil {
			return err
		}
	}

	if c, d, err := lookup.DistributionOf(tx, from.OrgID, from.ID); err == nil {
		doc := model.DistributionContext{Distribution: d.Name, Settings: lookup.OwnSettings(tx, lookup.OwnerOf(c))}
		if _, err := SetDistribution(tx, to.OrgID, to.ID, doc); err != nil {
			return err
		}
	}

	return nil
}

// withoutHardware removes the settings that identify one physical machine.
func withoutHardware(settings []model.Setting) []model.Setting {
	return slices.DeleteFunc(settings, func(s model.Setting) bool { return model.IsHardwareKey(s.Key) })
}
