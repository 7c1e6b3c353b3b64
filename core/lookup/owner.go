package lookup

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// OwnerPath returns the path of an owner of settings, such as organizations/o/environments/e, or "" if the owner does
// not exist.
func OwnerPath(r state.Reader, o model.Owner) string {
	row, ok := state.GetRow(r, string(o.Level), o.ID)
	if !ok {
		return ""
	}

	return Path(r, row)
}

// OwnerOfOrganizationID returns the organization as the owner of settings.
func OwnerOfOrganizationID(orgID string) model.Owner {
	return model.Owner{Level: model.LevelOrganization, OrgID: orgID, ID: orgID}
}

// AttachedHost returns the id of the host that a platform or distribution context belongs to.
func AttachedHost(r state.Reader, o model.Owner) (string, bool) {
	row, _ := state.GetRow(r, string(o.Level), o.ID)
	if c, ok := row.(interface{ Base() *model.Attachment }); ok && c.Base().OrgID == o.OrgID {
		return c.Base().HostID, true
	}

	return "", false
}

// HostOfOwner returns the ID of the host that an owner of settings is or belongs to, or "".
func HostOfOwner(r state.Reader, owner model.Owner) string {
	switch owner.Level {
	case model.LevelHost:
		return owner.ID
	case model.LevelContext:
		if installed, ok := state.Get[model.InstallationRow](r, owner.ID); ok {
			return installed.HostID
		}
	case model.LevelPlatformContext, model.LevelDistributionContext:
		hostID, _ := AttachedHost(r, owner)
		return hostID
	}

	return ""
}

// TemplatedOfOwner returns the one application, platform or distribution that the settings of o configure. It returns
// nil for owners such as hosts and environments, whose settings apply to all of them, and if the object does not exist.
func TemplatedOfOwner(r state.Reader, o model.Owner) model.TemplatedRow {
	id := ""
	switch o.Level {
	case model.LevelContext:
		if c, ok := state.Get[model.InstallationRow](r, o.ID); ok {
			id = c.AppID
		}
	case model.LevelPlatformContext:
		if c, ok := state.Get[model.PlatformContextRow](r, o.ID); ok {
			id = c.OfID
		}
	case model.LevelDistributionContext:
		if c, ok := state.Get[model.DistributionContextRow](r, o.ID); ok {
			id = c.OfID
		}
	case model.LevelPlatform, model.LevelDistribution:
		id = o.ID
	}

	if id == "" {
		return nil
	}

	templated, err := TemplatedByID(r, o.OrgID, id)
	if err != nil {
		return nil
	}

	return templated
}

// hasOwnParameters reports whether an owner's settings configure only one application, platform or distribution.
func hasOwnParameters(o model.Owner) bool {
	switch o.Level {
	case model.LevelContext, model.LevelPlatformContext, model.LevelDistributionContext,
		model.LevelPlatform, model.LevelDistribution:
		return true
	}

	return false
}

// CheckOwnerExists returns a NotFound error unless o, which identifies an object that can have settings, exists in the
// organization o.OrgID. An organization or environment that is being deleted does not count.
func CheckOwnerExists(r state.Reader, o model.Owner) error {
	var err error
	switch o.Level {
	case model.LevelOrganization:
		if o.ID != o.OrgID {
			return model.Errorf(model.NotFound, "organization not found")
		}

		_, err = OrganizationByID(r, o.ID)
	case model.LevelEnvironment:
		_, err = EnvironmentByID(r, o.OrgID, o.ID)
	case model.LevelHost:
		_, err = ByID[model.HostRow](r, o.OrgID, o.ID)
	case model.LevelContext:
		if c, ok := state.Get[model.InstallationRow](r, o.ID); !ok || c.OrgID != o.OrgID {
			err = model.Errorf(model.NotFound, "application context not found")
		}
	case model.LevelPlatformContext, model.LevelDistributionContext:
		if _, ok := AttachedHost(r, o); !ok {
			err = model.Errorf(model.NotFound, "context not found")
		}
	case model.LevelPlatform, model.LevelDistribution:
		_, err = TemplatedByID(r, o.OrgID, o.ID)
	case model.LevelHostgroup:
		_, err = ByID[model.HostgroupRow](r, o.OrgID, o.ID)
	case model.LevelRole:
		_, err = ByID[model.RoleRow](r, o.OrgID, o.ID)
	default:
		err = model.Errorf(model.NotFound, "unknown level %q", o.Level)
	}

	return err
}

// OwnerOf returns the Owner that identifies an object or context as the owner of settings, groups and invitations.
func OwnerOf(row state.Row) model.Owner {
	o := model.Owner{Level: model.Level(row.Table()), ID: row.Key()}
	switch row := row.(type) {
	case interface{ Base() *model.Object }:
		o.OrgID = row.Base().OrgID
	case interface{ Base() *model.Attachment }:
		o.OrgID = row.Base().OrgID
	case *model.InstallationRow:
		o.OrgID = row.OrgID
	case *model.OrganizationRow:
		o.OrgID = row.ID
	}

	return o
}
