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

// sweep finds the contents that the rows of a view reference. It is the marking phase of the garbage collection that
// collect.go describes.
//
// To save memory, a sweep identifies content only by a 64-bit hash of its domain and digest. A hash collision does no
// lasting harm, because each collection uses a new seed and a deletion takes two collections. If there are too many
// contents even for that, a sweep covers only an interval of hashes, and the next sweep reads all rows again for the
// next interval.
type sweep struct {
	scan        *scan
	maxContents int
	seed        maphash.Seed
	from, to    uint64    // the hashes that it covers, including both
	hashes      []uint64  // sorted: of the contents that it covers, and of all lists
	found       []finding // for each of the hashes
}

// finding is a set of flags that record what a sweep knows about one hash.
type finding uint8

const (
	isReferenced finding = 1 << iota
	isUnread             // a list whose references are not added yet
)

func newSweep(scan *scan, most int) *sweep {
	return &sweep{scan: scan, maxContents: most, seed: maphash.MakeSeed(), to: math.MaxUint64}
}

// last reports whether no hashes are left for another sweep.
func (s *sweep) last() bool { return s.to == math.MaxUint64 }

// next advances the sweep to the following interval of hashes.
func (s *sweep) next() {
	s.from = s.to + 1
	s.to = math.MaxUint64
}

func (s *sweep) hashOf(key string, head contentHead) uint64 {
	return maphash.String(s.seed, contentDomain(key)) ^ maphash.String(s.seed, head.digest)
}

// referenced reports whether the content with the given key and head is referenced. The result is meaningful only if
// covered is true.
func (s *sweep) referenced(key string, head contentHead) (referenced, covered bool) {
	hash := s.hashOf(key, head)
	i, ok := slices.BinarySearch(s.hashes, hash)
	return !ok || s.found[i]&isReferenced != 0, s.from <= hash && hash <= s.to
}

// findReferences is the marking phase of garbage collection. It determines which of the stored contents (file data)
// that this sweep covers are referenced. It collects their hashes, searches all encrypted rows for digests, and then
// follows references from contents that list other contents. It fails if a row cannot be decrypted although its key
// exists, because content that only this row references would otherwise be deleted.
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

		// A row can only reference content of its own domain (organization). Its header is valid, because it was just
		// decrypted.
		domain, _ := seal.DomainOf(rec.value)
		s.addReferences(value, string(domain))
		return nil
	})
	if err != nil {
		return err
	}

	return s.followLists(ctx)
}

// readHeads selects the contents (stored file data) that this pass of the garbage collector covers. It fills s.hashes
// with the hashes of the contents from s.from upward. Whenever there are more than s.maxContents, it drops the highest
// quarter and lowers s.to, which leaves those contents to the next sweep. Lists (contents that reference other
// contents) are always included, because a list outside the interval can reference content inside it.
func (s *sweep) readHeads(ctx context.Context) error {
	var listHashes []uint64
	s.hashes = s.hashes[:0]
	err := s.scan.eachHead(ctx, func(key string, head contentHead) error {
		switch hash := s.hashOf(key, head); {
		case head.list != 0:
			listHashes = append(listHashes, hash)
		case s.from <= hash && hash <= s.to:
			s.hashes = append(s.hashes, hash)
			if len(s.hashes) > s.maxContents {
				slices.Sort(s.hashes)
				s.hashes = s.hashes[:s.maxContents*3/4+1]
				s.to = s.hashes[len(s.hashes)-1]
			}
		}

		return nil
	})

	s.hashes = append(s.hashes, listHashes...)
	slices.Sort(s.hashes)

	// s.found runs parallel to s.hashes. Flag the lists, whose references have yet to be read.
	s.found = make([]finding, len(s.hashes))
	for _, hash := range listHashes {
		at, _ := slices.BinarySearch(s.hashes, hash)
		s.found[at] = isUnread
	}

	return err
}

// followLists marks the contents that referenced lists contain, which may be lists themselves. There is a list for
// every change on a host, so their keys would not fit into memory. Instead it scans the head rows again, at most once
// for each level of nesting.
func (s *sweep) followLists(ctx context.Context) (err error) {
	const due = isReferenced | isUnread
	for v := s.scan.v; err == nil && slices.Contains(s.found, due); {
		err = s.scan.eachHead(ctx, func(key string, head contentHead) error {
			at, ok := slices.BinarySearch(s.hashes, s.hashOf(key, head))
			if head.list == 0 || !ok || s.found[at] != due {
				return nil
			}

			value, err := readBytes(v, key, head, head.digest)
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
