package fleet

import (
	"encoding/binary"
	"hash/fnv"
)

// Sizes of a sketch. They let it list about 40 tags.
const (
	sketchRows  = 4
	sketchCells = 16 // cells in each row
	sketchBytes = sketchRows * sketchCells * 8
)

// sketch is a set of any number of tags in a fixed size: an invertible Bloom lookup table. Its tags can be listed while
// they are few, which is enough to find the difference of two large sets. Each tag is XORed into one cell of each row.
type sketch [sketchRows * sketchCells]uint64

// tagOf returns the tag of an id: 44 bits of a hash, and 20 bits that check them. It is the same on all nodes.
func tagOf(id string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(id))
	return withCheck(mix(h.Sum64()))
}

func withCheck(tag uint64) uint64 { return tag>>20<<20 | mix(tag>>20)>>44 }

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// toggle adds a tag, or removes it if the set has it.
func (s *sketch) toggle(tag uint64) {
	bits := tag >> 20
	for row := range uint64(sketchRows) {
		s[row*sketchCells+bits%sketchCells] ^= tag
		bits /= sketchCells
	}
}

// tags lists the set. It returns false if the set has too many tags to decode.
func (s *sketch) tags() (map[uint64]bool, bool) {
	found := map[uint64]bool{}
	rest := *s
	for progress := true; progress && len(found) <= len(rest); {
		progress = false
		for i := range rest {
			if tag := rest[i]; tag != 0 && tag == withCheck(tag) && !found[tag] { // the cell holds one tag
				found[tag] = true
				progress = true
				rest.toggle(tag)
			}
		}
	}

	if rest != (sketch{}) {
		return nil, false
	}

	return found, true
}

func (s *sketch) encode() string {
	b := make([]byte, 0, sketchBytes)
	for _, cell := range s {
		b = binary.BigEndian.AppendUint64(b, cell)
	}

	return string(b)
}

// decodeSketch returns the sketch with which a string begins, and the rest. Both are empty if the string is too short.
func decodeSketch(text string) (s sketch, rest string) {
	if len(text) < sketchBytes {
		return s, ""
	}

	for i := range s {
		s[i] = binary.BigEndian.Uint64([]byte(text[8*i : 8*i+8]))
	}

	return s, text[sketchBytes:]
}
