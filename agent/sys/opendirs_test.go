package sys_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"testing"

	"github.com/muster-hq/muster/agent/sys"
)

func TestInspectWithOpenDirsReadsEveryFileAgain(t *testing.T) {
	m, root := machine(t, nil)
	ctx, closeAll := sys.WithOpenDirs(t.Context())
	defer closeAll()

	for round := range 2 {
		for dir := range 40 { // more than stay open
			name := fmt.Sprintf("/%d/file", dir)
			content := fmt.Sprint(name, round)
			put(t, root+name, content, 0o644)
			_, got, err := m.Inspect(ctx, name, 100)
			if want := fmt.Sprintf("%x", sha256.Sum256([]byte(content))); got != want || err != nil {
				t.Fatalf("%s in round %d has the digest %q, %v; want %q", name, round, got, err, want)
			}
		}
	}
}

func TestInspectWithOpenDirsKeepsRefusingAPath(t *testing.T) {
	m, root := machine(t, nil)
	outside := t.TempDir()
	put(t, outside+"/file", "secret", 0o644)
	if err := os.Symlink(outside, root+"/link"); err != nil {
		t.Fatal(err)
	}

	ctx, closeAll := sys.WithOpenDirs(t.Context())
	defer closeAll()

	for range 2 {
		if _, _, err := m.Inspect(ctx, "/link/file", 100); err == nil {
			t.Fatal("a file outside the root was read")
		}
	}
}
