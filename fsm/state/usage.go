package state

import (
	"bytes"
	"maps"
	"strings"
	"sync"

	"github.com/muster-hq/muster/fsm/seal"
)

// The state machine counts the bytes that each organization stores: keys and values of its rows and contents, as they
// are stored. A row belongs to the organization whose key encrypts it, or else to the organization in its first orgId
// field. Logs have their own limits and do not count. The counts are derived from the rows: checkpoints contain them,
// but log entries and snapshots do not, and the verification of commits does not use them.

// storageUsage holds the stored bytes of each organization.
type storageUsage struct {
	mu    sync.RWMutex
	byOrg map[string]int64
}

// StoredBytes returns the bytes that an organization stores in the latest state of this node, regardless of which state
// r reads.
func StoredBytes(r Reader, org string) int64 {
	s := &r.store().usage
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.byOrg[org]
}

func (s *storageUsage) add(grown map[string]int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for org, n := range grown {
		s.byOrg[org] += n
		if s.byOrg[org] == 0 {
			delete(s.byOrg, org)
		}
	}
}

func (s *storageUsage) clone() map[string]int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return maps.Clone(s.byOrg)
}

// replace sets the counts of a restored state.
func (s *storageUsage) replace(of map[string]int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byOrg = of
}

// CountStoredBytes counts the stored bytes of all organizations by reading every row. Tests compare it with
// StoredBytes.
func CountStoredBytes(v *View) map[string]int64 {
	out := map[string]int64{}
	err := v.pub.each("", func(rec *record) error {
		if org := v.st.ownerOf(rec); org != "" {
			out[org] += rec.size()
		}

		return nil
	})
	if err != nil {
		panic(corrupt{err})
	}

	return out
}

// StorageGrowth returns by how many bytes the storage of each organization will grow when the transaction commits. The
// number is negative if the storage shrinks.
func StorageGrowth(tx *Tx) map[string]int64 {
	out := map[string]int64{}
	for _, p := range tx.writes {
		if !p.changed() {
			continue
		}

		if p.old != nil {
			out[tx.store().ownerOf(p.old)] -= p.old.size()
		}

		switch {
		case p.rec == nil:
		case p.domain == "":
			out[tx.store().ownerOf(p.rec)] += p.rec.size()
		case isOrganization(p.domain):
			out[p.domain] += int64(len(p.key) + seal.SealedSize(p.domain, len(p.rec.value)))
		}
	}

	delete(out, "")
	return out
}

// isOrganization reports whether a domain is an organization.
func isOrganization(domain string) bool { return domain != "" && domain[0] != '_' }

// size returns the number of bytes that a row adds to its organization's storage.
func (r *record) size() int64 { return int64(len(r.key) + len(r.value)) }

// ownerOf returns the organization that a stored row belongs to, or "".
func (s *Store) ownerOf(rec *record) string {
	if def := s.tables.defs[rec.table]; (def != nil && def.unmetered) ||
		(strings.HasPrefix(rec.table, "_") && !isContentTable(rec.table)) {
		return ""
	}

	if domain, sealed := seal.DomainOf(rec.value); sealed {
		if isOrganization(string(domain)) {
			return string(domain)
		}

		return ""
	}

	_, rest, _ := bytes.Cut(rec.value, []byte(`"orgId":"`))
	org, _, _ := bytes.Cut(rest, []byte(`"`))
	return string(org)
}
