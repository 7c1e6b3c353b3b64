// Package edits saves copies of the files that someone has edited by hand, before the agent overwrites or deletes them.
package edits

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/sleep"
)

// Limits of the copies. Sizes are in bytes.
const (
	maxAge      = 30 * 24 * time.Hour
	maxStepSize = 64 << 20  // for one change of one resource
	maxSize     = 256 << 20 // for root's files, and again for the files of all other users
	entrySize   = 4 << 10   // what each file and directory costs besides its content

	pruneAfter    = 16 << 20 // of new copies
	pruneInterval = time.Hour
)

// timeLayout is how the name of a batch starts.
const timeLayout = "20060102T150405Z"

// Store is the directory with the copies. A copy is at WRITER/BATCH/PATH, where WRITER says who could write to the
// file, and BATCH holds the copies of one step. Its methods may be called concurrently.
type Store struct {
	dir   string
	log   *slog.Logger
	limit int64

	mu    sync.Mutex
	added int64 // bytes since the last pruning
}

// NewStore returns the store in an agent's state directory. It creates nothing before the first copy.
func NewStore(state string, log *slog.Logger) *Store {
	return &Store{dir: filepath.Join(state, "edits"), log: log, limit: maxSize}
}

// Run deletes expired copies until ctx ends.
func (s *Store) Run(ctx context.Context) {
	s.prune()
	for sleep.For(ctx, pruneInterval) {
		s.prune()
	}
}

// DeleteAll deletes all copies, and logs a failure.
func (s *Store) DeleteAll() {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := os.RemoveAll(s.dir); err != nil {
		s.log.Warn("could not delete the copies of manual edits", "error", err)
	}
}

// noteGrowth prunes once enough was added. Pruning reads all directories, which would be too slow after each file of a
// large tree.
func (s *Store) noteGrowth(size int64) {
	s.mu.Lock()
	s.added += size
	isDue := s.added >= pruneAfter
	s.mu.Unlock()

	if isDue {
		s.prune()
	}
}

// batch is a directory with the copies of one step.
type batch struct {
	dir     string
	writer  string
	created time.Time
	size    int64
}

// prune deletes the copies that exceed the limits, and logs a failure.
func (s *Store) prune() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.added = 0
	all, err := s.list()
	var expired, ofRoot, ofUsers []batch
	for _, b := range all {
		switch {
		case time.Since(b.created) > maxAge:
			expired = append(expired, b)
		case b.writer == sys.RootWriter:
			ofRoot = append(ofRoot, b)
		default:
			ofUsers = append(ofUsers, b)
		}
	}

	for _, b := range slices.Concat(expired, s.surplus(ofRoot), s.surplus(ofUsers)) {
		s.log.Info("deleting an old copy of a manual edit", "directory", b.dir)
		err = errors.Join(err, os.RemoveAll(b.dir))
	}

	if err != nil {
		s.log.Warn("could not delete old copies of manual edits", "error", err)
	}
}

// surplus returns the batches that have to go so that the rest fits the limit. It always takes the oldest batch of the
// writer who uses the most space, so that a user who keeps editing files pushes out their own copies.
func (s *Store) surplus(oldestFirst []batch) (surplus []batch) {
	var total int64
	sizes := map[string]int64{}
	queues := map[string][]batch{}
	for _, b := range oldestFirst {
		total += b.size
		sizes[b.writer] += b.size
		queues[b.writer] = append(queues[b.writer], b)
	}

	for total > s.limit {
		largest := ""
		for writer, size := range sizes {
			if size > sizes[largest] {
				largest = writer
			}
		}

		oldest := queues[largest][0]
		queues[largest] = queues[largest][1:]
		sizes[largest] -= oldest.size
		total -= oldest.size
		surplus = append(surplus, oldest)
	}

	return surplus
}

// list returns the batches, with each writer's oldest first. It ignores whatever else someone has put there.
func (s *Store) list() (all []batch, _ error) {
	names, err := fs.Glob(os.DirFS(s.dir), "*/*")
	for _, name := range names {
		stamp, _, _ := strings.Cut(filepath.Base(name), "-")
		created, parseErr := time.Parse(timeLayout, stamp)
		if parseErr != nil {
			continue
		}

		dir := filepath.Join(s.dir, name)
		size, sizeErr := sizeOf(dir)
		err = errors.Join(err, sizeErr)
		all = append(all, batch{dir: dir, writer: filepath.Dir(name), created: created, size: size})
	}

	return all, err
}

func sizeOf(dir string) (size int64, _ error) {
	// Full paths may be longer than the kernel allows.
	root, err := os.OpenRoot(dir)
	if err != nil {
		return 0, err
	}
	defer root.Close()

	err = fs.WalkDir(root.FS(), ".", func(name string, entry fs.DirEntry, err error) error {
		size += entrySize
		if err != nil || entry.IsDir() {
			return err
		}

		info, err := root.Lstat(name)
		if err != nil {
			return err
		}

		size += info.Size()
		return nil
	})

	return size, err
}
