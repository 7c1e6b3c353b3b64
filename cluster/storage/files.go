package storage

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/internal/atomicfile"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func sumLine(text []byte) []byte {
	return fmt.Appendf(nil, "\n%08x\n", crc32.Checksum(text, castagnoli))
}

// appendSum appends a line with the text's checksum.
func appendSum(text []byte) []byte { return append(text, sumLine(text)...) }

// cutSum removes the checksum and reports whether it matches.
func cutSum(b []byte) (text []byte, ok bool) {
	text = b[:max(0, len(b)-len(sumLine(nil)))]
	return text, bytes.Equal(b[len(text):], sumLine(text))
}

// MakeDir creates a directory that only this user can read, unless it exists.
func MakeDir(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("the data directory cannot be created: choose a directory that this user can write to: %w", err)
	}

	return nil
}

// Lock takes an exclusive lock on a data directory, which it creates if necessary. The lock lasts until the result is
// closed or the process exits. If the directory is already locked, the error includes the other process's ID.
func Lock(dir string) (*DirLock, error) {
	if err := MakeDir(dir); err != nil {
		return nil, err
	}

	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("the data directory cannot be written: choose a directory that this user can write to: %w",
			err)
	}

	if err := lockFile(f); err != nil {
		text, _ := io.ReadAll(io.LimitReader(f, 32))
		return nil, errors.Join(
			fmt.Errorf("the data directory %s is in use by another server (process %s): "+
				"stop it, or choose another directory: %w",
				dir, strings.TrimSpace(string(text)), err), f.Close())
	}

	lock := &DirLock{file: f}
	if err := f.Truncate(0); err != nil {
		return nil, errors.Join(fmt.Errorf("the data directory cannot be written: %w", err), f.Close())
	}

	if err := lock.writeProcessID(); err != nil {
		return nil, errors.Join(fmt.Errorf("the data directory cannot be written: %w", err), f.Close())
	}

	return lock, nil
}

// DirLock is the lock on a data directory.
type DirLock struct{ file *os.File }

// Close releases the lock.
func (l *DirLock) Close() error { return errors.Join(unlockFile(l.file), l.file.Close()) }

// writeProcessID stores this process's ID, for the error message of the next process that tries to take the lock.
func (l *DirLock) writeProcessID() error {
	_, err := l.file.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
	return err
}

// Unlocked returns an error if a server uses a directory. It writes nothing.
func Unlocked(dir string) error {
	f, err := os.Open(filepath.Join(dir, "lock"))
	if err != nil {
		return nil // a copy of a directory has no lock
	}

	defer f.Close()
	if err := lockFile(f); err != nil {
		return fmt.Errorf("a server runs on %s: stop it first, or use a copy of the directory: %w", dir, err)
	}

	return unlockFile(f)
}

// WriteFile atomically and durably writes a file that only this user can read.
func WriteFile(path string, data []byte) error {
	if err := atomicfile.Write(path, data); err != nil {
		return fmt.Errorf("the data directory cannot be written: %w", err)
	}

	return nil
}
