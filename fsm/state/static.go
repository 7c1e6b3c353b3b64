package state

import (
	"slices"
	"sync"
	"time"
)

// Static is a Reader of rows and contents that belong to no store. It lets a program plan without a cluster, and
// neither encodes nor encrypts anything. It supports Get, GetRow, Find, List, Keys and Content. It is safe for
// concurrent use once nothing is added.
type Static struct {
	rows     map[[2]string]*record  // by table and key
	ranges   map[[2]string][]string // keys, by table and range
	contents map[string][]byte      // by digest
	cache    Cache                  // see NodeCache
	adding   sync.Mutex             // serializes AddContent
}

// NewStatic returns a Static without rows.
func NewStatic() *Static {
	return &Static{rows: map[[2]string]*record{}, ranges: map[[2]string][]string{}, contents: map[string][]byte{}}
}

// Add adds rows with new keys. It does not copy them.
func (s *Static) Add(rows ...Row) {
	for _, row := range rows {
		rec := &record{table: row.Table(), key: row.Key()}
		rec.cache.Store(new(any(row)))
		s.rows[[2]string{rec.table, rec.key}] = rec
		for _, rng := range row.Ranges() {
			name := [2]string{rec.table, rng}
			s.ranges[name] = append(s.ranges[name], rec.key)
		}
	}
}

// AddContent adds content that is visible in all domains, and returns its digest. Calls may overlap with each other,
// but not with reads.
func (s *Static) AddContent(content []byte) string {
	digest := Digest(content)
	s.adding.Lock()
	defer s.adding.Unlock()

	s.contents[digest] = content
	return digest
}

// Index returns 0.
func (*Static) Index() uint64 { return 0 }

// Epoch returns 0.
func (*Static) Epoch() uint64 { return 0 }

// Now returns the machine's time.
func (*Static) Now() time.Time { return time.Now() }

func (*Static) store() *Store { return nil }

func (*Static) admitted() Admission { return nil }

func (s *Static) row(table, key string) *record { return s.rows[[2]string{table, key}] }

func (s *Static) peek(table, key string) *record { return s.row(table, key) }

func (s *Static) keys(table, rng string) []string {
	return slices.Sorted(slices.Values(s.ranges[[2]string{table, rng}]))
}

func (s *Static) firstKeys(table, rng string, n int) []string {
	keys := s.keys(table, rng)
	return keys[:min(len(keys), n)]
}

func (s *Static) members(table, rng string) (out []*record) {
	for _, key := range s.keys(table, rng) {
		out = append(out, s.row(table, key))
	}

	return out
}

func (s *Static) unique(table, rng string) *record {
	if all := s.members(table, rng); len(all) > 0 {
		return all[0]
	}

	return nil
}

func (s *Static) get(table, key string) (Row, bool) {
	rec := s.row(table, key)
	if rec == nil {
		return nil, false
	}

	return (*rec.cache.Load()).(Row), true
}

func (*Static) transaction() *Tx { return nil }

func (s *Static) static() *Static { return s }

func (*Static) committed() *View { return nil }
