package state

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/internal/panics"
)

// DefaultWindow is the default of Options.Window.
const DefaultWindow = 1 << 20

// Options configure a store.
type Options struct {
	// Window is the approximate number of changes, and of commits, that the change history holds. It decides which
	// commits are too old, so it must be the same on all nodes of a cluster; a restored snapshot brings its own. Zero
	// means DefaultWindow.
	Window int
	// Tables are the tables that rows can be put into. Nil means none.
	Tables *Tables
	// Version is the version of Muster on this node. If this node raises the schema, nodes that do not know it report
	// this version.
	Version string
	// MaxSchema is the latest schema that this node supports. Zero means Schema; only tests use another.
	MaxSchema uint32
	// EventBytes is the maximum size of the kept events. Like Window, it must be the same on all nodes, and a snapshot
	// brings its own. Zero means DefaultEventBytes.
	EventBytes int
	// Keys are the cluster's keys. If nil, rows of sealed tables can be neither written nor read.
	Keys *seal.Keyring

	// Dir is the directory for the rows of tables with TableOptions.OnDisk. If it is empty, they stay in memory. It holds
	// nothing that outlives the store: NewStore and Close delete it, and only checkpoints are durable.
	Dir string
	// Engine is needed with Dir, and to load a checkpoint of a store that had one.
	Engine Engine
	// BufferBytes is the memory of rows at which they are written to disk. Zero means DefaultBufferBytes.
	BufferBytes int
	// Log gets the failures of the disk that the store survives. Nil discards them.
	Log *slog.Logger
	// Fatal is called once, from any goroutine, when rows on disk cannot be read or new ones no longer fit into memory.
	// The error wraps ErrStorage. Fatal must stop the node without waiting for that, and must not use the store.
	Fatal func(error)
}

// Store holds the rows, and what is needed to verify commits. Its methods are safe for concurrent use, except Batch,
// Restore and Load, which belong to the goroutine that applies the log.
type Store struct {
	pub      atomic.Pointer[published]
	onRead   atomic.Pointer[func(table, name string, n int)]
	guard    atomic.Pointer[panics.Guard]
	watchers watchers
	locks    lockQueues
	enc      compressor
	dec      decompressor

	usage       storageUsage
	growthLimit atomic.Pointer[growthLimit] // nil while the disks have room
	keys        keyCache
	tables      *Tables
	version     string
	maxSchema   uint32

	layout    layout // nil without a directory
	databases *databases
	decoded   syncMap // decodedKey -> decodedRef: see DecodedContent
	cache     Cache   // see NodeCache

	historyMu sync.RWMutex // held for writing while a batch is open, and to replace pub
	history   *history
	flusher   flusher
}

// These interfaces hide types that contain generic types from the packages that import this one: see tree. All of them
// are safe for concurrent use.
type (
	compressor interface {
		EncodeAll(src, dst []byte) []byte
		MaxEncodedSize(size int) int
	}

	decompressor interface {
		DecodeAll(src, dst []byte) ([]byte, error)
	}

	syncMap interface {
		LoadOrStore(key, value any) (any, bool)
		Load(key any) (value any, ok bool)
		Store(key, value any)
		CompareAndDelete(key, old any) (deleted bool)
	}
)

// NewStore returns an empty store, using defaults for the zero fields of o. It deletes whatever o.Dir contains, because
// the state is always rebuilt from a checkpoint or a snapshot and the raft log. The caller must Close a store that has
// an Engine.
func NewStore(o Options) (*Store, error) {
	if o.Window <= 0 {
		o.Window = DefaultWindow
	}

	if o.EventBytes <= 0 {
		o.EventBytes = DefaultEventBytes
	}

	o.MaxSchema = cmp.Or(o.MaxSchema, Schema)

	// The encoder keeps twice its window in memory, and the default window is 8 MiB.
	enc, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
	if err != nil {
		return nil, fmt.Errorf("create the encoder of contents: %w", err)
	}

	dec, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(MaxContent))
	if err != nil {
		return nil, fmt.Errorf("create the decoder of contents: %w", err)
	}

	s := &Store{
		history:   newHistory(o.Window, 0),
		enc:       enc,
		dec:       dec,
		decoded:   &sync.Map{},
		usage:     storageUsage{byOrg: map[string]int64{}},
		tables:    o.Tables,
		version:   o.Version,
		maxSchema: o.MaxSchema,
		keys:      keyCache{ring: o.Keys, unwrapped: map[string]*seal.DataKey{}},
	}

	if s.tables == nil {
		s.tables = &Tables{}
	}

	if err := s.useDisk(o); err != nil {
		return nil, err
	}

	s.pub.Store(&published{
		layout:  s.layout,
		schema:  firstSchema,
		ring:    ring{limit: o.EventBytes},
		rows:    newTree[*record](),
		members: newTree[string](),
		next:    make(chan struct{}),
	})

	return s, nil
}

// useDisk prepares the directory, if there is one. The first flush creates it, so a small store has no files.
func (s *Store) useDisk(o Options) error {
	s.databases = &databases{
		engine: o.Engine,
		dir:    o.Dir,
		log:    cmp.Or(o.Log, slog.New(slog.DiscardHandler)),
		fatal:  o.Fatal,
	}

	s.flusher.limit = int64(cmp.Or(o.BufferBytes, DefaultBufferBytes))
	if o.Dir == "" {
		return nil
	}

	if o.Engine == nil {
		return errors.New("a store with a directory needs an engine")
	}

	s.layout = s.tables.layout()
	if err := os.RemoveAll(o.Dir); err != nil {
		return fmt.Errorf("%w: %w", ErrStorage, err)
	}

	return nil
}

// View returns the current state of this node.
func (s *Store) View() *View {
	p := s.pub.Load()
	return &View{st: s, pub: p, now: time.Unix(0, p.time).UTC()}
}

// AppliedIndex returns the index of the last log entry whose changes readers can see.
func (s *Store) AppliedIndex() uint64 { return s.pub.Load().index }

// Term returns the highest term that was opened.
func (s *Store) Term() uint64 { return s.pub.Load().term }

// Epoch returns the current epoch, or 0 before the first.
func (s *Store) Epoch() uint64 { return s.pub.Load().epoch }

// Now returns the leader's time of the last log entry.
func (s *Store) Now() time.Time { return time.Unix(0, s.pub.Load().time).UTC() }

// Updated returns a channel that is closed as soon as there is a newer state. This happens with every batch of log
// entries: to wait for particular rows, use a WatchSet.
func (s *Store) Updated() <-chan struct{} { return s.pub.Load().next }

// WaitIndex waits until readers can see the changes of log entry index. It fails only with the context's error.
func (s *Store) WaitIndex(ctx context.Context, index uint64) error {
	for {
		p := s.pub.Load()
		if p.index >= index {
			return nil
		}

		select {
		case <-p.next:
		case <-ctx.Done():
			return fmt.Errorf("wait for index %d at index %d: %w", index, p.index, ctx.Err())
		}
	}
}

// publish makes a new state visible and wakes those that wait for it.
func (s *Store) publish(p *published) {
	p.next = make(chan struct{})
	old := s.pub.Swap(p)
	close(old.next)
}
