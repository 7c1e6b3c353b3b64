package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
)

// Snapshots are written at a short interval. The oldest are deleted, files of other nodes are kept, and the status
// shows the latest.
func TestScheduledSnapshots(t *testing.T) {
	t.Parallel()
	n := newNode(t, "n1", "--local-backup-every", "100ms", "--local-backup-keep", "3")
	dir := filepath.Join(n.data, "backups")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	old := filepath.Join(dir, "muster-n1-20200101T000000.000Z.backup")
	other := filepath.Join(dir, "muster-n2-20200101T000000.000Z.backup")
	left := filepath.Join(dir, ".muster-n1-new-123")
	others := filepath.Join(dir, ".muster-n1-new-new-123")
	for _, path := range []string{old, other, left, others} {
		if err := os.WriteFile(path, []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	n.start().waitLogin(n.passwordFile())
	mine := func() []string {
		files, err := filepath.Glob(filepath.Join(dir, "muster-n1-*"))
		if err != nil {
			t.Fatal(err)
		}

		return files
	}

	first := ""
	poll.Until(t, "a snapshot", func() bool {
		for _, f := range mine() {
			if strings.HasSuffix(f, ".checkpoint") {
				first = f
			}
		}

		return first != ""
	})

	poll.Until(t, "the deletion of the oldest", func() bool {
		_, err1 := os.Stat(old)
		_, err2 := os.Stat(first)
		return os.IsNotExist(err1) && os.IsNotExist(err2)
	})

	poll.Until(t, "the status to show it", func() bool {
		b := n.status(n.passwordFile()).Backups
		return len(b) == 1 && b[0].Error == "" && strings.HasPrefix(b[0].File, dir) && b[0].Bytes > 0
	})

	n.stop()
	if _, err := os.Stat(left); !os.IsNotExist(err) {
		t.Errorf("an unfinished file of a killed node: %v", err)
	}

	if _, err := os.Stat(others); err != nil {
		t.Errorf("an unfinished file of another node: %v", err)
	}

	files := mine()
	if len(files) != 4 || !strings.HasSuffix(files[0], ".backup") { // the file of the day, and three checkpoints
		t.Errorf("%d snapshots are kept: %v", len(files), files)
	}

	for _, f := range files {
		if _, errs, code := muster(t, "backup", "verify", f); code != exitDone {
			t.Errorf("%s: %s", f, errs)
		}

		if st, err := os.Stat(f); err != nil || st.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s: %v, %v", f, st.Mode(), err)
		}
	}

	if _, err := os.Stat(other); err != nil {
		t.Errorf("another node's: %v", err)
	}
}
