package state

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"weak"
)

var errClosed = fmt.Errorf("%w: the store is closed", ErrStorage)

// databases tracks a store's open databases: the current one, and older ones that views from before a restore still
// read.
type databases struct {
	engine  Engine
	dir     string // "" if the store writes nothing to disk
	log     *slog.Logger
	fatal   func(error)
	failure atomic.Pointer[error]

	mu      sync.Mutex
	open    map[*database]struct{}
	created int
	closed  bool
}

// fail records a failure after which nothing on disk can be trusted, reports the first one, and returns it.
func (ds *databases) fail(err error) error {
	err = fmt.Errorf("%w: %w", ErrStorage, err)
	if ds.failure.CompareAndSwap(nil, &err) && ds.fatal != nil {
		ds.fatal(err)
	}

	return ds.failed()
}

// failed returns the first failure, or nil.
func (ds *databases) failed() error {
	if err := ds.failure.Load(); err != nil {
		return *err
	}

	return nil
}

// create opens a database in a new directory, which fill prepares if it is not nil.
func (ds *databases) create(fill func(dir string) error) (*diskView, error) {
	return ds.add(func() (*database, error) {
		ds.created++
		dir := filepath.Join(ds.dir, strconv.Itoa(ds.created))
		db, err := ds.openNew(dir, fill)
		if err != nil {
			return nil, errors.Join(err, os.RemoveAll(dir))
		}

		return &database{db: db, dir: dir}, nil
	})
}

// openNew creates a directory, lets fill put files into it unless fill is nil, and opens it as a database.
func (ds *databases) openNew(dir string, fill func(dir string) error) (Database, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}

	if fill != nil {
		if err := fill(dir); err != nil {
			return nil, err
		}
	}

	return ds.engine.Open(dir, ds.options(false))
}

// openCheckpoint opens a checkpoint's database in place, read-only.
func (ds *databases) openCheckpoint(dir string) (*diskView, error) {
	return ds.add(func() (*database, error) {
		if ds.engine == nil {
			return nil, errors.New("the store has no engine")
		}

		db, err := ds.engine.Open(dir, ds.options(true))
		return &database{db: db}, err
	})
}

func (ds *databases) options(readOnly bool) DatabaseOptions {
	return DatabaseOptions{ReadOnly: readOnly, Log: ds.log, Fatal: func(err error) { _ = ds.fail(err) }}
}

// add registers the database that open returns, and returns its first view.
func (ds *databases) add(open func() (*database, error)) (*diskView, error) {
	ds.mu.Lock()
	defer ds.mu.Unlock()

	if ds.closed {
		return nil, errClosed
	}

	d, err := open()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrStorage, err)
	}

	d.all = ds
	d.snapshots = map[uint64]DatabaseSnapshot{}
	d.cache = newRowCache()
	if ds.open == nil {
		ds.open = map[*database]struct{}{}
	}

	ds.open[d] = struct{}{}
	return d.view(), nil
}

// close closes all databases and deletes their files.
func (ds *databases) close() (err error) {
	ds.mu.Lock()
	ds.closed = true
	open := slices.Collect(maps.Keys(ds.open))
	ds.mu.Unlock()
	for _, d := range open {
		err = errors.Join(err, d.close())
	}

	return err
}

// database is a Database that can be closed while it is in use. It closes itself when no view of it is left.
type database struct {
	all   *databases
	dir   string // deleted by close; "" for a checkpoint
	cache *rowCache

	mu sync.RWMutex // held for reading while db is used
	db Database     // nil after close

	snapshotsMu sync.Mutex
	snapshots   map[uint64]DatabaseSnapshot // each view's snapshot, by view number
	views       uint64
}

// use calls f unless the database is closed or the store has failed. f must not call use.
func (d *database) use(f func() error) error {
	d.mu.RLock()
	defer d.mu.RUnlock()

	if d.db == nil {
		return errClosed
	}

	if err := d.all.failed(); err != nil {
		return err
	}

	if err := f(); err != nil {
		return err
	}

	return d.all.failed() // the engine may have reported a failure instead of returning it
}

// view returns the current state of the open database.
func (d *database) view() *diskView {
	d.snapshotsMu.Lock()
	defer d.snapshotsMu.Unlock()

	d.views++
	v := &diskView{d: d, snapshot: d.db.Snapshot(), number: d.views}
	d.snapshots[v.number] = v.snapshot
	ref := weak.Make(d) // d may lead to v, through the function that stops the node
	runtime.AddCleanup(v, func(number uint64) {
		if d := ref.Value(); d != nil {
			go d.release(number)
		}
	}, v.number)

	return v
}

// release closes the snapshot of a view that is no longer reachable.
func (d *database) release(number uint64) {
	var err error
	d.mu.RLock()
	d.snapshotsMu.Lock()
	if s, ok := d.snapshots[number]; ok {
		err = s.Close()
	}

	delete(d.snapshots, number)
	last := len(d.snapshots) == 0
	d.snapshotsMu.Unlock()
	d.mu.RUnlock()
	if last {
		err = errors.Join(err, d.close())
	}

	if err != nil {
		d.all.log.Warn("rows that were replaced could not be deleted from the disk", "error", err)
	}
}

// close waits for current users, closes the database and its snapshots, and deletes its directory unless that is a
// checkpoint. It may be called more than once.
func (d *database) close() (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.db == nil {
		return nil
	}

	for _, s := range d.snapshots {
		err = errors.Join(err, s.Close())
	}

	err = errors.Join(err, d.db.Close())
	d.db = nil
	d.snapshots = nil
	if d.dir != "" {
		err = errors.Join(err, os.RemoveAll(d.dir))
	}

	d.all.mu.Lock()
	defer d.all.mu.Unlock()
	delete(d.all.open, d)
	return err
}
