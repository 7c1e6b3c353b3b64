package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestWriteIgnoresLeftoverOfCrash(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "key")
	other := filepath.Join(t.TempDir(), "other")
	must(t, errors.Join(os.WriteFile(path, []byte("old"), 0o644),
		os.WriteFile(other, []byte("other"), 0o644), os.Symlink(other, path+".new")))
	must(t, Write(path, []byte("new")))
	info, err := os.Lstat(path)
	must(t, err)
	if got, _ := os.ReadFile(path); string(got) != "new" || info.Mode() != 0o600 {
		t.Errorf("the file has %q and mode %s", got, info.Mode())
	}

	if got, _ := os.ReadFile(other); string(got) != "other" {
		t.Errorf("the target of the leftover link has %q", got)
	}

	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("the directory has %v", files)
	}
}

func TestFailedWriteLeavesNoTemporaryFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "directory")
	must(t, os.Mkdir(path, 0o700))
	if err := Write(path, []byte("new")); err == nil {
		t.Error("a directory was replaced")
	}

	if _, err := os.Lstat(path + ".new"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the temporary file: %v", err)
	}
}

func TestCommitKeepsOldContentIfSyncFails(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	must(t, Write(path, []byte("old")))
	f, err := os.Create(path + ".temp")
	must(t, err)
	must(t, f.Close())
	if err := Commit(f, path); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("Commit = %v", err)
	}

	if got, _ := os.ReadFile(path); string(got) != "old" {
		t.Errorf("the file has %q", got)
	}
}
