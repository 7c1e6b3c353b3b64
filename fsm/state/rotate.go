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
// again. It returns a NotFound error if the domain has no key, a Conflict error if a rotation is in progress, and an
// Unavailable error if there is no cluster key.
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

// FindRowsToReseal finds the rows that must be re-encrypted after a key rotation, because they are encrypted with an
// old key of their domain (usually an organization). It calls f with batches of their names, and stops if f returns an
// error. It scans all rows of the view, except the file contents of domains that have only one key, and pauses while
// other commits arrive.
func FindRowsToReseal(ctx context.Context, v *View, f func([]RowName) error) error {
	s := newScan(v)
	finder := &resealFinder{newestKey: map[string]string{}, report: f}

	// The keys of contents start with their domain, so only the domains that are being rotated need a scan.
	for _, d := range AllDataKeys(v) {
		finder.newestKey[d.Domain] = d.newest().ID
		if len(d.Versions) == 1 {
			continue
		}

		for _, table := range []string{tableContents, tableChunks} {
			if err := s.rows(ctx, table+sep+d.Domain+domainSeparator, finder.check); err != nil {
				return err
			}
		}
	}

	// This scans the encrypted rows of all other tables.
	if err := s.eachSealed(ctx, finder.check); err != nil {
		return err
	}

	// Report the last, incomplete batch.
	if len(finder.found) == 0 {
		return nil
	}

	return f(finder.found)
}

// resealFinder collects the rows for FindRowsToReseal.
type resealFinder struct {
	newestKey map[string]string // key IDs by domain
	found     []RowName         // not reported yet
	report    func([]RowName) error
}

// check adds an encrypted row to the current batch if it uses an old key, and reports the batch once it is full.
func (f *resealFinder) check(rec *record) error {
	head, err := seal.ParseHead(rec.value)
	if err != nil {
		return fmt.Errorf("row %s %q: %w", rec.table, rec.key, err)
	}

	if id, ok := f.newestKey[head.Domain]; ok && id != head.KeyID {
		f.found = append(f.found, RowName{rec.table, strings.Clone(rec.key)})
	}

	if len(f.found) < resealBatch {
		return nil
	}

	batch := f.found
	f.found = nil
	return f.report(batch)
}

// maxReseal is the maximum size of the values in one commit of Reseal, in bytes.
const maxReseal = 64 << 10

// Reseal re-encrypts rows with the newest keys of their domains (usually organizations), as part of a key rotation. It
// handles as many of the rows as fit into a small commit, but at least one, and returns how many it has handled. Rows
// that were deleted or are not encrypted are skipped. Reseal causes no events.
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

		// Write the row back in plaintext. Tx.Commit encrypts it with the domain's newest key.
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

// RewrapDataKeys re-encrypts the data keys of a domain (usually an organization) with the active cluster key, as part
// of rotating the cluster key. The data keys themselves stay the same, so the domain's rows are unaffected. It reports
// whether any key was still wrapped with another cluster key.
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
