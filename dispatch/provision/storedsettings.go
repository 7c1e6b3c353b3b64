package provision

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// UsesStoredSettings reports whether the dry run tx leaves the platform and the distribution of a host's machine as
// they are stored, with all their effective settings. Any setting can be an address or a credential, or become part of
// one through a template, such as the URL of an image.
func (d DriverQueries) UsesStoredSettings(tx *state.Tx, orgID, hostID string) bool {
	host, ok := state.Get[model.HostRow](tx, hostID)
	onPlatform, platform, err := lookup.PlatformOf(tx, orgID, hostID)
	if !ok || err != nil {
		return false
	}

	storedPlatform, _ := state.Get[model.PlatformRow](tx.Before(), platform.ID)
	ofPlatform, ok := unchangedSettings(tx, host, lookup.OwnerOf(onPlatform), lookup.OwnerOf(platform))
	if !ok || !isSameJSON(platform, storedPlatform) {
		return false
	}

	onDistribution, distribution, err := lookup.DistributionOf(tx, orgID, hostID)
	if err != nil { // a host may have none
		return true
	}

	storedDistribution, _ := state.Get[model.DistributionRow](tx.Before(), distribution.ID)
	ofDistribution, ok := unchangedSettings(tx, host, lookup.OwnerOf(onDistribution), lookup.OwnerOf(distribution))
	return ok && isSameJSON(distribution, storedDistribution) &&
		d.rendersStoredValues(tx, host, ofPlatform, ofDistribution)
}

// rendersStoredValues reports whether each setting of the distribution, as the driver would receive it, follows from
// the stored state alone. It compares the results, so it doesn't have to know what a template can read.
func (d DriverQueries) rendersStoredValues(
	tx *state.Tx, host *model.HostRow, ofPlatform, ofDistribution map[string]json.RawMessage,
) bool {
	boot, err := d.Boot(tx, host.OrgID, host.ID)
	if err != nil {
		return false
	}

	planned, err := distributionSettings(tx, host, boot)
	if err != nil {
		return model.CodeOf(err) == model.Invalid // Check reports that before it contacts anything
	}

	var earlier map[string]json.RawMessage
	if storedHost, ok := state.Get[model.HostRow](tx.Before(), host.ID); ok {
		earlier, _ = distributionSettings(tx.Before(), storedHost, boot) // after an error, no value matches
	}

	for key, value := range planned {
		// The kernel arguments have URLs that are new for each machine, but only a machine that boots follows them.
		spellings := model.Spellings(key)
		if spellings[0] == model.FlavorArgs || isSameJSON(value, earlier[key]) || isSameJSON(value, ofPlatform[key]) {
			continue
		}

		isStored := slices.ContainsFunc(spellings, func(name string) bool {
			return isSameJSON(value, ofDistribution[name]) ||
				isSameJSON(value, plan.RenderWithoutHost(tx, host.OrgID, ofDistribution, name))
		})
		if !isStored {
			return false
		}
	}

	return true
}

// unchangedSettings returns the stored effective settings at a host's attachment to a platform or distribution, and
// reports whether they are the same after tx.
func unchangedSettings(
	tx *state.Tx, host *model.HostRow, attachment, attached model.Owner,
) (map[string]json.RawMessage, bool) {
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
		return nil, false
	}

	planned, err := settings(tx, attachment)
	return stored, err == nil && maps.Equal(digestsOf(planned), digestsOf(stored))
}

func isSameJSON(a, b any) bool { return bytes.Equal(model.ToJSON(a), model.ToJSON(b)) }
