package atomicfile

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A rename that replaces a file needs two syncs, which are easy to forget. New code calls Write or Commit.
func TestNoOtherCodeReplacesFiles(t *testing.T) {
	renames := []string{
		"agent/contents.go",                       // a cache, verified by digest
		"agent/journal/disk.go",                   // keeps the new file open, on a disk that tests make fail
		"agent/ownership/ledger.go",               // copies are synced in batches
		"agent/resource/system/dropins.go",        // disables files of the machine
		"agent/resource/users/removal.go",         // disables the crontab of a removed user
		"agent/store.go",                          // sets a damaged file aside
		"agent/upgrade/fallback.go",               // reinstalls the previous binary
		"agent/upgrade/upgrade.go",                // installs a binary after its trial
		"cluster/keys.go",                         // sets a damaged file aside
		"cluster/storage/sink.go",                 // directories
		"cluster/storage/walsegment.go",           // a file that raft-wal has created
		"cmd/muster/internal/serve/backups.go",    // directories
		"cmd/muster/internal/serve/clusterapi.go", // directories
		"cmd/muster/internal/serve/node.go",       // directories
		"core/site/sitedir/gitsource.go",          // directories
		"internal/atomicfile/atomicfile.go",
	}

	var found []string
	root := os.DirFS(filepath.Join("..", ".."))
	must(t, fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (path == "test" || (len(path) > 1 && path[0] == '.')) {
			return fs.SkipDir
		}

		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}

		code, err := fs.ReadFile(root, path)
		if bytes.Contains(code, []byte("os.Rename(")) {
			found = append(found, path)
		}

		return err
	}))

	if !slices.Equal(found, renames) {
		t.Errorf("these files call os.Rename; use atomicfile to replace a file:\n%s", strings.Join(found, "\n"))
	}
}
