package lookup

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// QuotaOf returns the quota of an organization.
func QuotaOf(r state.Reader, orgID string) model.Quota {
	if row, ok := state.Get[model.QuotaRow](r, orgID); ok {
		q := row.Quota
		if q.Bytes == 0 { // not set
			q.Bytes = model.DefaultQuota().Bytes
		}

		return q
	}

	return model.DefaultQuota()
}

// IsUserOrganization reports whether an ordinary user created an organization. The result is also true for an
// organization that no longer exists, so that work which outlives its organization gains no access.
func IsUserOrganization(r state.Reader, orgID string) bool {
	org, ok := state.Get[model.OrganizationRow](r, orgID)
	return !ok || org.IsUserOrganization()
}
