package state

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// sep separates the names in a composed key. It sorts before every other byte, so keys sort by their names. No name may
// contain it.
const sep = "\x00"

// cleanRanges returns a sorted copy of ranges without duplicates.
func cleanRanges(in []string) []string {
	if len(in) == 0 {
		return nil
	}

	out := slices.Clone(in)
	slices.Sort(out)
	return slices.Compact(out)
}

// checkNames returns an error if a name is empty or contains sep.
func checkNames(table, key string, ranges []string) error {
	if table == "" || strings.Contains(table, sep) {
		return model.Errorf(model.Invalid, "the table name %q is empty or contains a NUL byte", table)
	}

	if key == "" || strings.Contains(key, sep) {
		return model.Errorf(model.Invalid, "the key %q of a row in %s is empty or contains a NUL byte", key, table)
	}

	for _, r := range ranges {
		if r == "" || strings.Contains(r, sep) {
			return model.Errorf(model.Invalid, "the range %q of row %s %q is empty or contains a NUL byte", r, table, key)
		}
	}

	return nil
}

// A changeKey is the hash of something that can change, such as the members of a range. Commits are verified with these
// hashes, so the function must never change: 64-bit FNV-1a with a final mix. A collision causes an unnecessary
// conflict, on every node alike, but never hides one.
type changeKey uint64

// The kinds of changes. Creating or deleting a row changes its existence, editing it changes its content. A row that
// enters or leaves a range changes the range's members, editing a member changes the range's content.
const (
	changeExists  byte = 'e'
	changeRow     byte = 'r'
	changeMembers byte = 'm'
	changeContent byte = 'c'
	changeEvent   byte = 'v' // events of an organization, or of all
)

func changeKeyOf(kind byte, table, name string) changeKey {
	const offset, prime = 14695981039346656037, 1099511628211
	h := uint64(offset)
	h = (h ^ uint64(kind)) * prime
	for i := range len(table) {
		h = (h ^ uint64(table[i])) * prime
	}

	h *= prime // a zero byte separates the names
	for i := range len(name) {
		h = (h ^ uint64(name[i])) * prime
	}

	h ^= h >> 32
	h *= 0x9e3779b97f4a7c15
	h ^= h >> 29
	return changeKey(h)
}
