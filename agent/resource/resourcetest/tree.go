package resourcetest

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// Tree returns a stable snapshot of a directory: the names, modes, owners and contents of everything in it.
func Tree(dir string) func(*testing.T) string {
	return func(t *testing.T) string {
		t.Helper()
		var b strings.Builder
		err := filepath.Walk(dir, func(name string, info fs.FileInfo, err error) error {
			if err != nil {
				return err
			}

			var content any = ""
			switch info.Mode().Type() {
			case 0:
				content, err = os.ReadFile(name)
			case fs.ModeSymlink:
				content, err = os.Readlink(name)
			}

			owner := info.Sys().(*syscall.Stat_t)
			fmt.Fprintf(&b, "%s %v %d:%d %q\n", name, info.Mode(), owner.Uid, owner.Gid, content)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}

		return b.String()
	}
}
