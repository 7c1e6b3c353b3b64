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

// sweep finds out which contents the rows of a view reference. It knows a content only by a hash of its domain and
// digest. A collision lasts only until the next collection, which has another seed, and a deletion takes two. If there
// are too many contents, a sweep covers only those in a range of hashes, and the next one reads all rows again.
type sweep struct {
	scan     *scan
	most     int
	seed     maphash.Seed
	from, to uint64    // the hashes that it covers, including both
	hashes   []uint64  // sorted: of the contents that it covers, and of all lists
	found    []finding // for each of the hashes
}

// finding is a set of facts about a content.
type finding uint8

const (
	isReferenced finding = 1 << iota
	isUnread             // a list whose references are not added yet
)

func newSweep(scan *scan, most int) *sweep {
	return &sweep{scan: scan, most: most, seed: maphash.MakeSeed(), to: math.MaxUint64}
}

// last reports whether no hashes are left for another sweep.
func (s *sweep) last() bool { return s.to == math.MaxUint64 }

// next makes the sweep cover the hashes after the present ones.
func (s *sweep) next() {
	s.from = s.to + 1
	s.to = math.MaxUint64
}

func (s *sweep) hashOf(key string, head contentHead) uint64 {
	return maphash.String(s.seed, contentDomain(key)) ^ maphash.String(s.seed, head.digest)
}

// referenced reports whether a content is referenced. That is known only if the sweep covers it.
func (s *sweep) referenced(key string, head contentHead) (referenced, covered bool) {
	hash := s.hashOf(key, head)
	i, ok := slices.BinarySearch(s.hashes, hash)
	return !ok || s.found[i]&isReferenced != 0, s.from <= hash && hash <= s.to
}

// findReferences reads all encrypted rows, unless there are no contents.
func (s *sweep) findReferences(ctx context.Context) error {
	err := s.readHeads(ctx)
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

	return s.followLists(ctx)
}

// readHeads collects the hashes, and covers fewer of them whenever they are too many.
func (s *sweep) readHeads(ctx context.Context) error {
	var ofLists []uint64
	s.hashes = s.hashes[:0]
	err := s.scan.eachHead(ctx, func(key string, head contentHead) error {
		switch hash := s.hashOf(key, head); {
		case head.list != 0:
			ofLists = append(ofLists, hash)
		case s.from <= hash && hash <= s.to:
			s.hashes = append(s.hashes, hash)
			if len(s.hashes) > s.most {
				slices.Sort(s.hashes)
				s.hashes = s.hashes[:s.most*3/4+1]
				s.to = s.hashes[len(s.hashes)-1]
			}
		}

		return nil
	})

	s.hashes = append(s.hashes, ofLists...)
	slices.Sort(s.hashes)
	s.found = make([]finding, len(s.hashes))
	for _, hash := range ofLists {
		at, _ := slices.BinarySearch(s.hashes, hash)
		s.found[at] = isUnread
	}

	return err
}

// followLists adds the contents that referenced lists name, which may be lists too. Each change has a list, so their
// keys would not fit into memory: it reads the heads again, at most once for each level of lists.
func (s *sweep) followLists(ctx context.Context) (err error) {
	const due = isReferenced | isUnread
	for v := s.scan.v; err == nil && slices.Contains(s.found, due); {
		err = s.scan.eachHead(ctx, func(key string, head contentHead) error {
			at, ok := slices.BinarySearch(s.hashes, s.hashOf(key, head))
			if head.list == 0 || !ok || s.found[at] != due {
				return nil
			}

			value, err := readChunks(v, key, head, head.digest)
			if err != nil {
				return fmt.Errorf("content %s: %w", key, err)
			}

			s.found[at] = isReferenced
			s.addReferences(value, contentDomain(key))
			return nil
		})
	}

	return err
}

// addReferences records which contents of a domain the value of a row references.
func (s *sweep) addReferences(value []byte, domain string) {
	run := 0
	ofDomain := maphash.String(s.seed, domain)
	for i, c := range value {
		if (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			run = 0
		} else if run++; run >= digestLen {
			if at, ok := slices.BinarySearch(s.hashes, ofDomain^maphash.Bytes(s.seed, value[i+1-digestLen:i+1])); ok {
				s.found[at] |= isReferenced
			}
		}
	}
}
