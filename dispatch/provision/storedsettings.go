package provision

import (
	"bytes"
	"encoding/json"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// UsesStoredSettings reports whether the dry run tx leaves the platform and the distribution of a host's machine as
// they are stored, with all their effective settings. Any setting can be an address or a credential, or become part of
// one through a template, such as the URL of an image.
func (DriverQueries) UsesStoredSettings(tx *state.Tx, orgID, hostID string) bool {
	host, ok := state.Get[model.HostRow](tx, hostID)
	onPlatform, platform, err := lookup.PlatformOf(tx, orgID, hostID)
	if !ok || err != nil {
		return false
	}

	storedPlatform, _ := state.Get[model.PlatformRow](tx.Before(), platform.ID)
	if !isSameJSON(platform, storedPlatform) ||
		!hasStoredSettings(tx, host, lookup.OwnerOf(onPlatform), lookup.OwnerOf(platform)) {
		return false
	}

	onDistribution, distribution, err := lookup.DistributionOf(tx, orgID, hostID)
	if err != nil { // a host may have none
		return true
	}

	storedDistribution, _ := state.Get[model.DistributionRow](tx.Before(), distribution.ID)
	return isSameJSON(distribution, storedDistribution) &&
		hasStoredSettings(tx, host, lookup.OwnerOf(onDistribution), lookup.OwnerOf(distribution))
}

// hasStoredSettings reports whether the effective settings at a host's attachment to a platform or distribution are the
// same before and after tx.
func hasStoredSettings(tx *state.Tx, host *model.HostRow, attachment, attached model.Owner) bool {
	// A new attachment is compared with what it would have inherited.
	owners := []model.Owner{attachment}
	if lookup.CheckOwnerExists(tx.Before(), attachment) != nil {
		owners = []model.Owner{attached, lookup.OwnerOfOrganizationID(host.OrgID)}
		if env, err := lookup.EnvironmentByID(tx.Before(), host.OrgID, host.EnvID()); err == nil {
			owners = []model.Owner{attached, lookup.OwnerOf(env)}
		}
	}

	stored := map[string]json.RawMessage{}
	if _, err := resolveInto(stored, tx.Before(), owners); err != nil {
		return false
	}

	planned, err := settings(tx, attachment)
	return err == nil && isSameJSON(planned, stored)
}

func isSameJSON(a, b any) bool { return bytes.Equal(model.ToJSON(a), model.ToJSON(b)) }
