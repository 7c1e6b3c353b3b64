package main

import (
	"math/rand/v2"
	"slices"
)

// choices is the source of the generator's random decisions, and records them for replay. A decision of zero always
// selects the simplest alternative, so a template can be shrunk by removing or zeroing decisions and generating it
// again.
type choices struct {
	replay []uint32
	rng    *rand.Rand // nil while replaying: zeros after the end
	made   []uint32
}

func fresh(seed uint64) *choices { return &choices{rng: rand.New(rand.NewPCG(seed, 1))} }

func replayed(list []uint32) *choices { return &choices{replay: list} }

// below draws a number from 0 to n-1.
func (c *choices) below(n int) int {
	var v uint32
	switch {
	case c.rng != nil:
		v = c.rng.Uint32N(uint32(n))
	case len(c.made) < len(c.replay):
		v = c.replay[len(c.made)] % uint32(n)
	}

	c.made = append(c.made, v)
	return int(v)
}

// oneIn is true once in n draws.
func (c *choices) oneIn(n int) bool { return c.below(n) == n-1 }

func (c *choices) pick(list ...string) string { return list[c.below(len(list))] }

// shrink returns a shorter or simpler list of decisions for which fails is still true. It repeats its simplifications
// until they stop helping, or until it has called fails limit times.
func shrink(list []uint32, limit int, fails func([]uint32) bool) []uint32 {
	s := &shrinker{list: list, triesLeft: limit, fails: fails, improved: true}
	for s.improved && s.triesLeft > 0 {
		s.improved = false
		for size := len(s.list) / 2; size > 0; size /= 2 {
			s.simplifyChunks(size)
		}

		s.halveValues()
	}

	return s.list
}

// shrinker holds the state of shrink.
type shrinker struct {
	list      []uint32 // the simplest failing list so far
	triesLeft int
	fails     func([]uint32) bool
	improved  bool // whether the current round has changed list
}

// try adopts candidate if it still fails, and reports whether it did.
func (s *shrinker) try(candidate []uint32) bool {
	if s.triesLeft == 0 {
		return false
	}

	s.triesLeft--
	if !s.fails(candidate) {
		return false
	}

	s.list = candidate
	s.improved = true
	return true
}

// simplifyChunks tries to delete each chunk of the given size, or else to zero it.
func (s *shrinker) simplifyChunks(size int) {
	for at := 0; at+size <= len(s.list) && s.triesLeft > 0; {
		if s.try(slices.Concat(s.list[:at], s.list[at+size:])) {
			continue // the next chunk has moved into this position
		}

		if hasNonzero(s.list[at : at+size]) {
			zeroed := slices.Clone(s.list)
			clear(zeroed[at : at+size])
			s.try(zeroed)
		}

		at += size
	}
}

// halveValues halves each decision for as long as the list still fails.
func (s *shrinker) halveValues() {
	for at := range s.list {
		for s.list[at] > 1 {
			smaller := slices.Clone(s.list)
			smaller[at] /= 2
			if !s.try(smaller) {
				break
			}
		}
	}
}

func hasNonzero(list []uint32) bool {
	for _, v := range list {
		if v > 0 {
			return true
		}
	}

	return false
}
