package orchestrate

import (
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// DescribeQuota returns the quota of an organization and its usage.
func DescribeQuota(r state.Reader, o *model.OrganizationRow) model.QuotaUse {
	_, own := state.Get[model.QuotaRow](r, o.ID)
	return model.QuotaUse{
		Organization: o.Name,
		Quota:        lookup.QuotaOf(r, o.ID),
		Default:      !own,
		Suspended:    o.Suspended,
		Used: model.QuotaHas{
			Hosts:           len(state.Keys[model.HostRow](r, model.HostsOfOrganization(o.ID))),
			Applications:    len(state.Keys[model.ApplicationRow](r, model.ObjectsOf(o.ID))),
			ChangesInFlight: changesInFlight(r, o.ID),
			Bytes:           state.StoredBytes(r, o.ID),
		},
	}
}

// SetQuota changes the quota of an organization. It may be below the current usage. It can fail with an Invalid error.
func SetQuota(tx *state.Tx, orgID string, patch []byte) error {
	q, err := model.Merge(lookup.QuotaOf(tx, orgID), patch)
	if err != nil {
		return err
	}

	if err := q.Validate(); err != nil {
		return err
	}

	return state.Put(tx, &model.QuotaRow{OrgID: orgID, Quota: q})
}

// changesInFlight counts an organization's open changes, plus the changes that deferred plans have yet to queue.
func changesInFlight(r state.Reader, orgID string) int {
	n := delivery.UpcomingChanges(r, orgID)
	for _, host := range state.Keys[model.HostRow](r, model.HostsOfOrganization(orgID)) {
		n += len(state.Keys[model.Change](r, model.OpenChangesOf(host)))
	}

	return n
}

// CheckQuota returns Forbidden if the hosts, applications, changes or bytes that a transaction adds would exceed an
// organization's quota. Call it after the last write, and after BeginRollout, because it delivers the remaining writes
// in order to count their changes. Most reads are untracked, because otherwise all writes in an organization would
// conflict. Concurrent transactions can therefore exceed the quota slightly.
func CheckQuota(tx *state.Tx) error {
	if err := checkApplicationMemory(tx); err != nil {
		return err
	}

	if err := delivery.Deliver(tx); err != nil {
		return err
	}

	if err := checkVersionMemory(tx); err != nil {
		return err
	}

	addedByOrg := map[string]*made{}
	addedTo := func(orgID string) *made {
		if addedByOrg[orgID] == nil {
			addedByOrg[orgID] = &made{}
		}

		return addedByOrg[orgID]
	}

	for _, h := range state.Created[model.HostRow](tx) {
		addedTo(h.OrgID).hosts++
	}

	for _, a := range state.Created[model.ApplicationRow](tx) {
		addedTo(a.OrgID).apps++
	}

	for _, c := range state.Created[model.Change](tx) {
		if h, ok := state.Get[model.HostRow](tx.Before(), c.HostID); ok && !c.Done {
			addedTo(h.OrgID).changes++
		}
	}

	// A deferred plan queues its changes later, but they count from now on.
	for _, deferred := range state.Created[model.DeferredPlan](tx) {
		addedTo(deferred.OrgID).changes += max(deferred.Hosts, 1)
	}

	for orgID, added := range addedByOrg {
		if err := added.within(tx.Before(), orgID); err != nil {
			return err
		}
	}

	return checkByteQuota(tx)
}

// made counts what a transaction creates in an organization.
type made struct{ hosts, apps, changes int }

// within returns Forbidden if adding the counts to the organization's usage in r would exceed its quota.
func (m *made) within(r state.Reader, orgID string) error {
	q := lookup.QuotaOf(r, orgID)
	if m.hosts > 0 {
		if err := errQuota("hosts", q.Hosts, m.hosts,
			len(state.Keys[model.HostRow](r, model.HostsOfOrganization(orgID)))); err != nil {
			return err
		}
	}

	if m.apps > 0 {
		if err := errQuota("applications", q.Applications, m.apps,
			len(state.Keys[model.ApplicationRow](r, model.ObjectsOf(orgID)))); err != nil {
			return err
		}
	}

	// The number of open changes in the whole cluster is a cheap upper bound. Count the organization's own changes only if
	// that bound exceeds the quota.
	if m.changes > 0 &&
		len(state.Keys[model.Change](r, model.OpenChanges))+delivery.UpcomingChanges(r, orgID)+m.changes > q.ChangesInFlight {
		return errQuota("changesInFlight", q.ChangesInFlight, m.changes, changesInFlight(r, orgID))
	}

	return nil
}

func errQuota(name string, quota, more, has int) error {
	if has+more <= quota {
		return nil
	}

	return model.Errorf(model.Forbidden, "the organization's quota for %s is %d, it has %d and this would add %d: "+
		"remove some, or ask a cluster administrator for more", name, quota, has, more)
}
