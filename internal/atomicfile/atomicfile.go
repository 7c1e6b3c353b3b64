// Package atomicfile atomically replaces Muster's own files. Readers see either the old or the new content, and the new
// content survives a power failure once the call has returned. Managed files on a host are written by agent/sys
// instead.
package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
)

// Write replaces the file at path with one that has data and that only its owner can read.
// The temporary file is always path + ".new", so crashes leave at most one behind. Calls for one path must not overlap.
func Write(path string, data []byte) error {
	temp := path + ".new"
	_ = os.Remove(temp) // if it stays, the next call reports it
	f, err := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}

	if _, err := f.Write(data); err != nil {
		Discard(f)
		return err
	}

	return Commit(f, path)
}

// Commit syncs and closes the temporary file f, and renames it to path, which must be on the same file system. If that
// fails, it deletes f. If only the final sync of the directory fails, path has the new content but may lose it in a
// power failure.
func Commit(f *os.File, path string) error {
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		Discard(f)
		return err
	}

	if err := os.Rename(f.Name(), path); err != nil {
		Discard(f)
		return err
	}

	dir, _ := filepath.Split(path) // filepath.Dir would resolve ".." without regard to links
	return SyncDir(dir + ".")
}

// Discard closes and deletes a temporary file. It does nothing after Commit, so it can be deferred.
func Discard(f *os.File) {
	_ = f.Close()
	_ = os.Remove(f.Name())
}

// SyncDir makes the creations, renames and deletions in a directory durable. It does nothing where a directory cannot
// be synced: on Windows, on some network file systems, and without permission to read the directory.
func SyncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}

	err := openAndSync(dir)
	if err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("sync the directory: %w", err)
	}

	return nil
}

func openAndSync(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}

	return errors.Join(f.Sync(), f.Close())
}
