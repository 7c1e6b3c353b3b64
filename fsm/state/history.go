package state

import (
	"maps"
	"slices"
)

// history remembers when rows and ranges last changed, and which commits were applied. It consists of generations: when
// the newest is full, a new one starts and the oldest is deleted. This depends only on the log, so every node forgets
// the same at the same entry.
type history struct {
	window      int           // approximate number of remembered changes and commits
	generations []*generation // oldest first; only the last one changes
}

type generation struct {
	begin   uint64               // index of the last log entry before it
	changes map[changeKey]uint64 // index of the last change
	applied map[ID]Version
}

// maxGenerations is the number of generations in a full history. A snapshot copies only the newest.
const maxGenerations = 32

func newHistory(window int, begin uint64) *history {
	h := &history{window: window}
	h.begin(begin)
	return h
}

func (h *history) begin(begin uint64) {
	h.generations = append(h.generations, &generation{
		begin:   begin,
		changes: map[changeKey]uint64{},
		applied: map[ID]Version{},
	})
}

// floor returns the index up to which changes may be forgotten.
func (h *history) floor() uint64 { return h.generations[0].begin }

func (h *history) newest() *generation { return h.generations[len(h.generations)-1] }

// changedAfter reports whether something changed after an index, which must not be below the floor.
func (h *history) changedAfter(k changeKey, index uint64) bool {
	for _, g := range slices.Backward(h.generations) {
		if at, ok := g.changes[k]; ok || g.begin <= index {
			return at > index
		}
	}

	return false
}

// appliedAt returns where a commit with the given ID and base was applied.
func (h *history) appliedAt(id ID, base uint64) (Version, bool) {
	for _, g := range slices.Backward(h.generations) {
		if p, ok := g.applied[id]; ok || g.begin <= base {
			return p, ok
		}
	}

	return Version{}, false
}

// endEntry starts a new generation if the newest is full. It is called only between log entries, so that all changes of
// an entry are forgotten together.
func (h *history) endEntry(index uint64) {
	full := max(h.window/maxGenerations, 1)
	if g := h.newest(); len(g.changes) < full && len(g.applied) < full {
		return
	}

	h.begin(index)
	h.generations = slices.Delete(h.generations, 0, max(len(h.generations)-maxGenerations, 0))
}

// clone returns a copy that later changes do not affect.
func (h *history) clone() *history {
	g := *h.newest()
	g.changes = maps.Clone(g.changes)
	g.applied = maps.Clone(g.applied)
	c := &history{window: h.window, generations: slices.Clone(h.generations)}
	c.generations[len(c.generations)-1] = &g
	return c
}
