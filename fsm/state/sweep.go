package state

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"slices"

	"github.com/muster-hq/muster/fsm/seal"
)

// sweepContents is the number of contents that one sweep covers at most. Each takes 9 bytes of memory.
const sweepContents = 1 << 23

// sweep finds out which contents the rows of a view reference. It knows a content only by a hash of its domain and digest. A collision
// keeps a content until the next collection, which has another seed. If there are too many contents, a sweep covers only those in a
// range of hashes, and the next one reads all rows again.
type sweep struct {
	scan     *scan
	most     int
	seed     maphash.Seed
	from, to uint64   // the hashes that it covers, including both
	hashes   []uint64 // sorted: of the contents that it covers, and of all lists
	found    []bool   // whether the content with each of the hashes is referenced
}

func newSweep(scan *scan, most int) *sweep {
	return &sweep{scan: scan, most: most, seed: maphash.MakeSeed(), to: math.MaxUint64}
}

// last reports whether no hashes are left for another sweep.
func (s *sweep) last() bool { return s.to == math.MaxUint64 }

// next makes the sweep cover the hashes after the present ones.
func (s *sweep) next() { s.from, s.to = s.to+1, math.MaxUint64 }

func (s *sweep) hashOf(key string, head contentHead) uint64 {
	return maphash.String(s.seed, contentDomain(key)) ^ maphash.String(s.seed, head.digest)
}

// referenced reports whether a content is referenced. That is known only if the sweep covers it.
func (s *sweep) referenced(key string, head contentHead) (referenced, covered bool) {
	hash := s.hashOf(key, head)
	i, ok := slices.BinarySearch(s.hashes, hash)
	return !ok || s.found[i], s.from <= hash && hash <= s.to
}

// findReferences reads all encrypted rows, unless there are no contents.
func (s *sweep) findReferences(ctx context.Context) error {
	lists, err := s.readHeads(ctx)
	if err != nil || len(s.hashes) == 0 {
		return err
	}
	err = s.scan.eachSealed(ctx, func(rec *record) error {
		value, err := openValue(s.scan.v, rec)
		if errors.Is(err, errKeyGone) {
			return nil // the row can never be read again
		}
		if err != nil { // its references are unknown
			return unreadable(err)
		}
		domain, _ := seal.DomainOf(rec.value)
		s.addReferences(value, string(domain))
		return nil
	})
	if err != nil {
		return err
	}
	return s.followLists(ctx, lists)
}

// readHeads collects the hashes, and covers fewer of them whenever they are too many. It returns the keys of the lists.
func (s *sweep) readHeads(ctx context.Context) (lists []string, err error) {
	var ofLists []uint64
	s.hashes = s.hashes[:0]
	err = s.scan.eachHead(ctx, func(key string, head contentHead) error {
		switch hash := s.hashOf(key, head); {
		case head.list != 0:
			lists, ofLists = append(lists, key), append(ofLists, hash)
		case s.from <= hash && hash <= s.to:
			if s.hashes = append(s.hashes, hash); len(s.hashes) > s.most {
				slices.Sort(s.hashes)
				s.hashes = s.hashes[:s.most*3/4+1]
				s.to = s.hashes[len(s.hashes)-1]
			}
		}
		return nil
	})
	s.hashes = append(s.hashes, ofLists...)
	slices.Sort(s.hashes)
	s.found = make([]bool, len(s.hashes))
	return lists, err
}

// followLists adds the contents that referenced lists name, which may be lists too.
func (s *sweep) followLists(ctx context.Context, lists []string) error {
	for v := s.scan.v; ; {
		var left []string
		for _, key := range lists {
			rec := v.peek(tableContents, key)
			head, err := headOf(v, rec)
			if err != nil {
				return fmt.Errorf("content %s: %w", key, err)
			}
			if referenced, _ := s.referenced(key, head); !referenced {
				left = append(left, key)
				continue
			}
			value, err := readContent(v, rec, head.digest)
			if err != nil {
				return fmt.Errorf("content %s: %w", key, err)
			}
			s.addReferences(value, contentDomain(key))
			if err := s.scan.step(ctx); err != nil {
				return err
			}
		}
		if len(left) == len(lists) {
			return nil
		}
		lists = left
	}
}

// addReferences records which contents of a domain the value of a row references.
func (s *sweep) addReferences(value []byte, domain string) {
	run, ofDomain := 0, maphash.String(s.seed, domain)
	for i, c := range value {
		if (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			run = 0
		} else if run++; run >= digestLen {
			if at, ok := slices.BinarySearch(s.hashes, ofDomain^maphash.Bytes(s.seed, value[i+1-digestLen:i+1])); ok {
				s.found[at] = true
			}
		}
	}
}
