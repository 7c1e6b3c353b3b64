package sys

import (
	"context"
	"sync"

	"golang.org/x/sys/unix"
)

// maxOpenDirs is how many directories WithOpenDirs keeps open. Paths in other directories are resolved as usual.
const maxOpenDirs = 32

// openDirs holds directories whose paths have passed the checks of walk.
type openDirs struct {
	mu   sync.Mutex
	dirs map[dirKey]directory
}

type dirKey struct {
	m    *Machine
	name string
}

type openDirsKey struct{}

// WithOpenDirs returns a context in which Inspect resolves the path of a directory once for all of its files. Inspect
// then does not notice that the directory was replaced, so the context is only for a series of checks between which the
// caller changes nothing. Call closeAll after the last check has returned.
func WithOpenDirs(ctx context.Context) (_ context.Context, closeAll func()) {
	open := &openDirs{dirs: map[dirKey]directory{}}
	return context.WithValue(ctx, openDirsKey{}, open), open.close
}

// readingOpener returns atDir, or a function like it that uses the directories of WithOpenDirs.
func (m *Machine) readingOpener(ctx context.Context) dirOpener {
	open, ok := ctx.Value(openDirsKey{}).(*openDirs)
	if !ok {
		return m.atDir
	}

	return func(name string, do func(dir directory) error) error {
		key := dirKey{m, name}
		if dir, ok := open.get(key); ok {
			return do(dir)
		}

		return m.atDir(name, func(dir directory) error {
			open.keep(key, dir)
			return do(dir)
		})
	}
}

func (o *openDirs) get(key dirKey) (directory, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	dir, ok := o.dirs[key]
	return dir, ok
}

// keep stores a duplicate of a directory's descriptor, if there is room for it.
func (o *openDirs) keep(key dirKey, dir directory) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if _, ok := o.dirs[key]; ok || len(o.dirs) == maxOpenDirs {
		return
	}

	if fd, err := unix.FcntlInt(uintptr(dir.fd), unix.F_DUPFD_CLOEXEC, 0); err == nil {
		dir.fd = fd
		o.dirs[key] = dir
	}
}

func (o *openDirs) close() {
	o.mu.Lock()
	defer o.mu.Unlock()

	for _, dir := range o.dirs {
		_ = unix.Close(dir.fd) // nothing was written
	}

	clear(o.dirs)
}
