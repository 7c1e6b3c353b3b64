package journal

import (
	"io"
	"os"

	"github.com/muster-hq/muster/internal/atomicfile"
)

// Disk is the part of the file system that the journal uses. Tests replace it to make single calls fail.
type Disk interface {
	ReadFile(name string) ([]byte, error)
	// OpenAppend opens a file for appending. It creates the file with mode 0600 if it does not exist.
	OpenAppend(name string) (File, error)
	// Create creates an empty file for appending, replacing an existing one.
	Create(name string) (File, error)
	Rename(from, to string) error
	Remove(name string) error
	// SyncDir makes created and renamed files of a directory durable.
	SyncDir(name string) error
}

// File is an open file of a Disk.
type File interface {
	io.Writer
	Sync() error
	Truncate(size int64) error
	Close() error
}

// OS is the real file system.
type OS struct{}

// ReadFile implements Disk.
func (OS) ReadFile(name string) ([]byte, error) { return os.ReadFile(name) }

// OpenAppend implements Disk.
func (OS) OpenAppend(name string) (File, error) {
	return os.OpenFile(name, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
}

// Create implements Disk.
func (OS) Create(name string) (File, error) {
	return os.OpenFile(name, os.O_CREATE|os.O_TRUNC|os.O_WRONLY|os.O_APPEND, 0o600)
}

// Rename implements Disk.
func (OS) Rename(from, to string) error { return os.Rename(from, to) }

// Remove implements Disk.
func (OS) Remove(name string) error { return os.Remove(name) }

// SyncDir implements Disk.
func (OS) SyncDir(name string) error { return atomicfile.SyncDir(name) }
