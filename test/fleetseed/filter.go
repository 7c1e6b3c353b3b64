package fleetseed

import (
	"hash/maphash"
	"iter"
	"sync/atomic"

	"github.com/muster-hq/muster/fsm/state"
)

// Filtered is an engine for empty directories that keeps a filter of all keys in 256 MiB of memory. Seeding mostly
// looks up keys that do not exist yet, which then needs no disk.
type Filtered struct{ state.Engine }

// Open implements state.Engine.
func (e Filtered) Open(dir string, o state.DatabaseOptions) (state.Database, error) {
	db, err := e.Engine.Open(dir, o)
	if err != nil {
		return nil, err
	}

	return &filteredDatabase{Database: db, seed: maphash.MakeSeed(), words: make([]atomic.Uint64, 1<<25)}, nil
}

type filteredDatabase struct {
	state.Database
	seed  maphash.Seed
	words []atomic.Uint64
}

// bitsOf returns the word of the filter for a key, and the bits that the key sets in it.
func (d *filteredDatabase) bitsOf(key []byte) (*atomic.Uint64, uint64) {
	h := maphash.Bytes(d.seed, key)
	return &d.words[h>>16%uint64(len(d.words))], 1<<(h&63) | 1<<(h>>6&63)
}

func (d *filteredDatabase) Write(entries iter.Seq2[[]byte, []byte]) error {
	return d.Database.Write(func(yield func(key, value []byte) bool) {
		for key, value := range entries {
			word, bits := d.bitsOf(key)
			word.Or(bits)
			if !yield(key, value) {
				return
			}
		}
	})
}

func (d *filteredDatabase) Snapshot() state.DatabaseSnapshot {
	return filteredSnapshot{d.Database.Snapshot(), d}
}

type filteredSnapshot struct {
	state.DatabaseSnapshot
	of *filteredDatabase
}

func (s filteredSnapshot) Get(key []byte, f func(value []byte)) error {
	if word, bits := s.of.bitsOf(key); word.Load()&bits != bits {
		return nil
	}

	return s.DatabaseSnapshot.Get(key, f)
}
