package state

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

// RotateDataKey gives a domain a new key. New writes are encrypted with it, and a duty encrypts the existing rows
// again. Errors: model.NotFound (the domain has no key), model.Conflict (a rotation is in progress), model.Unavailable
// (no cluster key).
func RotateDataKey(tx *Tx, domain string) error {
	d, ok := DataKeysOf(tx, domain)
	switch {
	case !ok:
		return model.Errorf(model.NotFound, "there is no key yet: it is created with the first encrypted row")
	case len(d.Versions) > 1:
		return model.Errorf(model.Conflict, "a rotation of the key is already in progress: wait until it has finished")
	}

	_, err := tx.addDataKey(d)
	return err
}

// RowName identifies a row.
type RowName struct{ Table, Key string }

// resealBatch is the number of rows that FindRowsToReseal holds at once.
const resealBatch = 1024

// FindRowsToReseal calls f with the rows of a view that are encrypted with an old key of their domain, some at a time,
// until f returns an error. It reads all rows but the contents of other domains, and pauses while other commits arrive.
func FindRowsToReseal(ctx context.Context, v *View, f func([]RowName) error) error {
	s := newScan(v)
	newest := map[string]string{}
	var found []RowName
	check := func(rec *record) error {
		h, err := seal.ParseHead(rec.value)
		if err != nil {
			return fmt.Errorf("row %s %q: %w", rec.table, rec.key, err)
		}

		if id, ok := newest[h.Domain]; ok && id != h.KeyID {
			found = append(found, RowName{rec.table, strings.Clone(rec.key)})
		}

		if full := found; len(full) == resealBatch {
			found = nil
			return f(full)
		}

		return nil
	}

	for _, d := range AllDataKeys(v) {
		newest[d.Domain] = d.newest().ID
		if len(d.Versions) == 1 {
			continue
		}

		for _, table := range []string{tableContents, tableChunks} {
			if err := s.rows(ctx, table+sep+d.Domain+domainSeparator, check); err != nil {
				return err
			}
		}
	}

	if err := s.eachSealed(ctx, check); err != nil || len(found) == 0 {
		return err
	}

	return f(found)
}

// maxReseal is the maximum size of the values in one commit of Reseal, in bytes.
const maxReseal = 64 << 10

// Reseal encrypts rows with the newest keys of their domains and skips deleted rows. It handles as many rows as fit
// into a small commit, but at least one, and returns their number. It causes no events.
func Reseal(tx *Tx, rows []RowName) (int, error) {
	size := 0
	for i, name := range rows {
		rec := tx.row(name.Table, name.Key)
		if rec == nil || !rec.sealed() {
			continue
		}

		size += len(rec.value)
		if i > 0 && size > maxReseal {
			return i, nil
		}

		value, err := openValue(tx, rec)
		if err != nil {
			return 0, unreadable(err)
		}

		h, err := seal.ParseHead(rec.value)
		if err != nil {
			return 0, unreadable(err)
		}

		p := tx.pending(name.Table, name.Key)
		p.rec = &record{
			table:     rec.table,
			key:       rec.key,
			ranges:    rec.ranges,
			value:     value,
			plaintext: true,
			version:   rec.version,
		}

		p.domain = h.Domain
	}

	return len(rows), nil
}

// DeleteOldDataKeys deletes all keys of a domain but the newest. No row of the view v may be encrypted with an older
// key. If the newest key is not yet in v, DeleteOldDataKeys does nothing.
func DeleteOldDataKeys(tx *Tx, v *View, domain string) error {
	then, ok1 := DataKeysOf(v, domain)
	d, ok2 := DataKeysOf(tx, domain)
	if !ok1 || !ok2 || len(d.Versions) < 2 || then.newest().ID != d.newest().ID {
		return nil
	}

	return putJSON(tx, tableDataKeys, domain,
		&DataKeys{Domain: domain, Versions: d.Versions[len(d.Versions)-1:], Names: d.Names}, []string{allDataKeys})
}

// RewrapDataKeys wraps the keys of a domain with the active cluster key. It returns whether any of them changed.
func RewrapDataKeys(tx *Tx, domain string) (changed bool, err error) {
	d, ok := DataKeysOf(tx, domain)
	active := ClusterKeysOf(tx).Active
	if !ok || active == "" {
		return false, nil
	}

	ring := tx.base.st.keys.ring
	next, err := d.rewrapped(func(w seal.Wrapped, domain string) (seal.Wrapped, error) {
		if w.By == active {
			return w, nil
		}

		changed = true
		k, err := ring.Unwrap(w, domain)
		if err != nil {
			return w, err
		}

		return ring.Wrap(k, active)
	})
	if err != nil {
		return false, unreadable(err)
	}

	if !changed {
		return false, nil
	}

	return true, putJSON(tx, tableDataKeys, domain, next, []string{allDataKeys})
}

// ClusterKeyIDs returns the sorted IDs of the cluster keys that are in use or that a domain's key is wrapped with.
func ClusterKeyIDs(r Reader) []string {
	k := ClusterKeysOf(r)
	ids := []string{k.Active, k.Next}
	for _, d := range AllDataKeys(r) {
		_ = d.Each(func(w seal.Wrapped, _ string) error {
			ids = append(ids, w.By)
			return nil
		})
	}

	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id string) bool { return id == "" })
}

// DeriveSecrets derives a secret from seed with each cluster key that this node has, the active key first. It returns
// nil if the node lacks the active key. The result does not count as a read of a transaction.
func DeriveSecrets(r Reader, seed []byte) [][]byte {
	ring := r.store().keys.ring
	if ring == nil {
		return nil
	}

	active, err := ring.Get(clusterKeys(r.peek(tableClusterKey, clusterKeysRow)).Active)
	if err != nil {
		return nil
	}

	secrets := [][]byte{active.Derive(seed)}
	for _, k := range ring.Keys() {
		if k != active {
			secrets = append(secrets, k.Derive(seed))
		}
	}

	return secrets
}
