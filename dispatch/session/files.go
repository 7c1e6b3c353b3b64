package session

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/muster-hq/muster/fsm/model"
)

// minCharge is what the smallest recording counts, in bytes. So the limit on bytes also bounds the number of files and
// rows.
const minCharge = 32 << 10

// files are the recordings on this node's disk, as ORGANIZATION/SESSION by id. It is safe for concurrent use.
type files struct {
	dir   string
	limit int64       // bytes for each organization
	full  func() bool // the disk has too little space

	mu   sync.Mutex
	used map[string]int64 // by id of the organization
}

func openFiles(dir string, limit int64, full func() bool) (*files, error) {
	f := &files{dir: dir, limit: limit, full: full, used: map[string]int64{}}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the directory for recordings: %w", err)
	}

	return f, f.each(func(orgID string, file fs.FileInfo) { f.used[orgID] += max(file.Size(), minCharge) })
}

func (f *files) path(orgID, id string) string { return filepath.Join(f.dir, orgID, id) }

// each calls visit for every file.
func (f *files) each(visit func(orgID string, file fs.FileInfo)) error {
	return filepath.WalkDir(f.dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return fmt.Errorf("list the recordings: %w", err)
		}

		if info, err := entry.Info(); err == nil && !entry.IsDir() { // it may have been deleted meanwhile
			visit(filepath.Base(filepath.Dir(path)), info)
		}

		return nil
	})
}

// charge adds bytes, which may be negative, to an organization's disk usage. It returns Conflict if they don't fit.
// Older recordings are never deleted to make room, because a user could then erase a session by opening more.
func (f *files) charge(orgID string, bytes int64) error {
	if bytes > 0 && f.full() {
		return model.Errorf(model.Conflict, "the node's disk has no space for recordings: ask a cluster administrator")
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	if bytes > 0 && f.used[orgID]+bytes > f.limit {
		return model.Errorf(model.Conflict,
			"the organization's recordings fill their %d MiB: ask a cluster administrator to raise --recording-mib",
			f.limit>>20)
	}

	f.used[orgID] += bytes
	return nil
}

// create creates an empty recording.
func (f *files) create(orgID, id string) (*file, error) {
	if err := f.charge(orgID, minCharge); err != nil {
		return nil, err
	}

	out := &file{files: f, orgID: orgID, charged: minCharge}
	err := os.MkdirAll(filepath.Join(f.dir, orgID), 0o700)
	if err == nil {
		out.disk, err = os.OpenFile(f.path(orgID, id), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	}

	if err != nil {
		return nil, errors.Join(fmt.Errorf("create a recording: %w", err), f.charge(orgID, -minCharge))
	}

	return out, nil
}

// size returns the size of a recording, 0 if it is missing.
func (f *files) size(orgID, id string) int64 {
	if info, err := os.Stat(f.path(orgID, id)); err == nil {
		return info.Size()
	}

	return 0
}

// delete deletes a closed recording, if it exists.
func (f *files) delete(orgID, id string) error {
	size := f.size(orgID, id)
	if err := os.Remove(f.path(orgID, id)); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("delete a recording: %w", err)
	}

	return f.charge(orgID, -max(size, minCharge))
}

// file is a recording that is being written.
type file struct {
	files         *files
	orgID         string
	disk          *os.File
	size, charged int64
}

// Write appends to the recording. It returns Conflict at a limit.
func (f *file) Write(p []byte) (int, error) {
	size := f.size + int64(len(p))
	if size > maxRecording {
		return 0, model.Errorf(model.Conflict, "the recording has reached %d MiB: copy large output without a terminal",
			maxRecording>>20)
	}

	if size > f.charged {
		more := size - f.charged + minCharge
		if err := f.files.charge(f.orgID, more); err != nil {
			return 0, err
		}

		f.charged += more
	}

	n, err := f.disk.Write(p)
	f.size += int64(n)
	return n, err
}

// Close flushes the recording to the disk.
func (f *file) Close() error {
	return errors.Join(f.disk.Sync(), f.disk.Close(), f.files.charge(f.orgID, max(f.size, minCharge)-f.charged))
}
