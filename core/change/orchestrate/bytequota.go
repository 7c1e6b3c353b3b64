package orchestrate

import (
	"fmt"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// checkByteQuota returns Forbidden if a transaction would exceed the byte quota of an organization. Concurrent
// transactions may together exceed it by what they add. It also returns Forbidden if the disks have no room.
func checkByteQuota(tx *state.Tx) error {
	if len(state.Notes[delivery.HistoryOnly](tx)) > 0 {
		return nil
	}

	for org, more := range state.StorageGrowth(tx) {
		if more <= 0 {
			continue
		}

		if err := state.CheckGrowth(tx, org, more); err != nil {
			return err
		}

		q := lookup.QuotaOf(tx.Before(), org)
		has := state.StoredBytes(tx, org)
		if has+more > int64(q.Bytes) {
			return model.Errorf(model.Forbidden, "the organization's quota for bytes is %d, it has %d and this would add %d: "+
				"remove some, or ask a cluster administrator for more", q.Bytes, has, more)
		}
	}

	return nil
}

// RemainingBytes returns how many more bytes of bulk data, such as command output and inventory, an organization may
// store. It returns 0 while a disk is low on space, because the reserve is for small changes.
func RemainingBytes(r state.Reader, org string) int64 {
	if _, isLimited := state.GrowthRoom(r, org); isLimited {
		return 0
	}

	return int64(lookup.QuotaOf(r, org).Bytes) - state.StoredBytes(r, org)
}

// QuotaWarning returns a warning if the byte quota of any of the organizations exceeds capacity, which is how many
// bytes the disks hold. Otherwise it returns "".
func QuotaWarning(r state.Reader, orgs []*model.OrganizationRow, capacity int64) string {
	var names []string
	for _, org := range orgs {
		if int64(lookup.QuotaOf(r, org.ID).Bytes) > capacity {
			names = append(names, org.Name)
		}
	}

	if len(names) == 0 {
		return ""
	}

	return fmt.Sprintf("the byte quota of %s exceeds the %d MiB that the disks can hold, so one organization can use up "+
		"the space of all: lower the quota, or enlarge the disks", model.FirstNames(names, 1), capacity>>20)
}
