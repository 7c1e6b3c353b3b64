//go:build unix

package sitedir

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// A pipe instead of a file is refused without opening it.
func TestPipeInAFolder(t *testing.T) {
	dir := small(t)
	pipe := filepath.Join(dir, "applications", "web", "files", "motd")
	must(t, os.Remove(pipe), syscall.Mkfifo(pipe, 0o600))
	if _, err := ReadSite(dir, SiteOptions{}); err == nil || !strings.Contains(err.Error(), "not a device or pipe") {
		t.Errorf("%v", err)
	}
}
