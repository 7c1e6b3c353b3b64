package orchestrate

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// checkByteQuota returns Forbidden if a transaction would exceed the byte quota of an organization. Concurrent transactions may
// together exceed it by what they add.
func checkByteQuota(tx *state.Tx) error {
	for org, more := range state.StorageGrowth(tx) {
		if more <= 0 {
			continue
		}
		q, has := QuotaOf(tx.Before(), org), state.StoredBytes(tx, org)
		if has+more > int64(q.Bytes) {
			return model.Errorf(model.Forbidden, "the organization's quota for bytes is %d, it has %d and this would add %d: remove some, or ask an administrator of the site for more", q.Bytes, has, more)
		}
	}
	return nil
}
