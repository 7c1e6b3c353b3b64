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

// An organization's space is divided so that no member can lock the others out.
const (
	sharesPerOrganization = 4  // one person may fill a quarter
	reservePercent        = 10 // only administrators may fill the last part
)

// fileID identifies a recording on a node's disk.
type fileID struct{ orgID, person, session string }

func fileOf(row *model.HostSessionRow) fileID { return fileID{row.OrgID, row.Person, row.ID} }

// owner is a person in an organization.
type owner struct{ orgID, person string }

func (id fileID) owner() owner { return owner{id.orgID, id.person} }

// allowance says which limits apply to a file.
type allowance int

const (
	memberAllowance allowance = iota // the person's share, and the space outside the reserve
	copyAllowance                    // the space outside the reserve; another node has checked the share
	adminAllowance                   // all of the organization's space
)

// allowanceOf returns the allowance of a session's recording. unprivileged applies unless an administrator opened it.
func allowanceOf(row *model.HostSessionRow, unprivileged allowance) allowance {
	if row.IsByAdmin {
		return adminAllowance
	}

	return unprivileged
}

// files are the recordings on this node's disk, as ORGANIZATION/PERSON/SESSION by id. It is safe for concurrent use.
type files struct {
	dir   string
	limit int64       // bytes for each organization
	full  func() bool // the disk has too little space

	mu     sync.Mutex
	used   map[string]int64 // by id of the organization
	usedBy map[owner]int64
}

func openFiles(dir string, limit int64, full func() bool) (*files, error) {
	f := &files{dir: dir, limit: limit, full: full, used: map[string]int64{}, usedBy: map[owner]int64{}}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the directory for recordings: %w", err)
	}

	return f, f.each(func(id fileID, file fs.FileInfo) { f.adjust(id, max(file.Size(), minCharge)) })
}

func (f *files) path(id fileID) string { return filepath.Join(f.dir, id.orgID, id.person, id.session) }

// each calls visit for every file.
func (f *files) each(visit func(id fileID, file fs.FileInfo)) error {
	return filepath.WalkDir(f.dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return fmt.Errorf("list the recordings: %w", err)
		}

		if info, err := entry.Info(); err == nil && !entry.IsDir() { // it may have been deleted meanwhile
			dir := filepath.Dir(path)
			visit(fileID{filepath.Base(filepath.Dir(dir)), filepath.Base(dir), info.Name()}, info)
		}

		return nil
	})
}

// charge adds bytes to the disk usage of a file's organization and person. It returns Conflict if they don't fit. Older
// recordings are never deleted to make room, because a user could then erase a session by opening more.
func (f *files) charge(id fileID, bytes int64, allowed allowance) error {
	if f.full() {
		return model.Errorf(model.Conflict, "the node's disk has no space for recordings: ask a cluster administrator")
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	limit := f.limit
	if allowed != adminAllowance {
		limit -= f.limit * reservePercent / 100
	}

	// These messages must fit into maxReason.
	share := f.limit / sharesPerOrganization
	switch {
	case allowed == memberAllowance && f.usedBy[id.owner()]+bytes > share:
		return model.Errorf(model.Conflict,
			"your recordings fill your share of %d MiB: ask an administrator of the organization to delete some", share>>20)
	case f.used[id.orgID]+bytes > limit:
		return model.Errorf(model.Conflict,
			"the organization's recordings fill their %d MiB: an administrator can delete some, or raise --recording-mib",
			limit>>20)
	}

	f.used[id.orgID] += bytes
	f.usedBy[id.owner()] += bytes
	return nil
}

// adjust is like charge, without any limit. bytes may be negative.
func (f *files) adjust(id fileID, bytes int64) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.used[id.orgID] += bytes
	f.usedBy[id.owner()] += bytes
}

// create creates an empty recording.
func (f *files) create(id fileID, allowed allowance) (*file, error) {
	if err := f.charge(id, minCharge, allowed); err != nil {
		return nil, err
	}

	disk, err := createWithParents(f.path(id))
	if err != nil {
		f.adjust(id, -minCharge)
		return nil, fmt.Errorf("create a recording: %w", err)
	}

	return &file{files: f, id: id, disk: disk, allowed: allowed, charged: minCharge}, nil
}

func createWithParents(name string) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return nil, err
	}

	return os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

// size returns the size of a recording, 0 if it is missing.
func (f *files) size(id fileID) int64 {
	if info, err := os.Stat(f.path(id)); err == nil {
		return info.Size()
	}

	return 0
}

// delete deletes a closed recording, if it exists.
func (f *files) delete(id fileID) error {
	size := f.size(id)
	if err := os.Remove(f.path(id)); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("delete a recording: %w", err)
	}

	f.adjust(id, -max(size, minCharge))
	return nil
}

// file is a recording that is being written.
type file struct {
	files         *files
	id            fileID
	allowed       allowance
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
		if err := f.files.charge(f.id, more, f.allowed); err != nil {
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
	f.files.adjust(f.id, max(f.size, minCharge)-f.charged)
	return errors.Join(f.disk.Sync(), f.disk.Close())
}
