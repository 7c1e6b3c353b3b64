package repos_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/repos"
	"github.com/muster-hq/muster/agent/sys"
)

var _ resource.Watcher = (*repos.Type)(nil)

func TestUnavailableUnderRoot(t *testing.T) {
	m, err := sys.New(sys.Options{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	c := repos.New(m, repos.Options{})
	_, err1 := c.Apply(t.Context(), "x", nil)
	_, err2 := c.Read(t.Context(), "x")
	for _, err := range []error{err1, err2, c.Watch(t.Context(), []string{"x"}, func(string) {})} {
		if !errors.Is(err, resource.ErrUnavailable) {
			t.Errorf("error = %v, want ErrUnavailable", err)
		}
	}
}

// failingTool is a machine in a directory on which fetching an index fails with a message.
type failingTool struct {
	*sys.Machine
	stderr string
}

func (failingTool) Confined() bool                           { return false }
func (failingTool) Chmod(string, uint32) error               { return nil }
func (failingTool) WriteFile(string, []byte, sys.Attr) error { return nil }

func (f failingTool) Lstat(name string) (sys.Info, error) {
	if strings.HasPrefix(name, "/usr/bin/") {
		return sys.Info{Size: 1}, nil
	}

	return f.Machine.Lstat(name)
}

func (f failingTool) Run(_ context.Context, c sys.Command) (sys.Result, error) {
	if slices.Contains(c.Argv, "indextargets") {
		return sys.Result{}, nil
	}

	return sys.Result{ExitCode: 1, Stderr: f.stderr}, nil
}

func TestUntrustedIndexIsNotAFailedDownload(t *testing.T) {
	m, err := sys.New(sys.Options{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	for _, c := range []struct {
		tool       string
		isDownload bool
		stderr     string
	}{
		{"apt", true, "E: Failed to fetch http://mirror/./InRelease 503 Service Unavailable"},
		{"apt", false, "W: GPG error: http://mirror ./ InRelease: The following signatures couldn't be verified"},
		{"dnf", true, "Error: Failed to download metadata for repo 'shop': Cannot download repomd.xml"},
		{"dnf", false, "Error: Failed to download metadata for repo 'shop': repomd.xml GPG signature verification error"},
		{"zypper", true, "Location 'http://mirror/repodata/repomd.xml' is temporarily unaccessible."},
		{"zypper", false, "Signature verification failed for file 'repomd.xml' from repository 'shop'."},
		{"pacman", true, "error: failed retrieving file 'shop.db' from mirror : The requested URL returned error: 503"},
		{"pacman", false, "error: failed to synchronize all databases (invalid or corrupted database (PGP signature))"},
		{"apk", true, "ERROR: http://mirror: temporary error (try again later)"},
		{"apk", false, "ERROR: http://mirror: UNTRUSTED signature"},
	} {
		repositories := repos.New(failingTool{m, c.stderr}, repos.Options{Manager: c.tool})
		_, err := repositories.Apply(t.Context(), "shop", []byte(`{"location": "http://mirror/"}`))
		if err == nil || !strings.Contains(err.Error(), c.stderr) || resource.IsDownloadError(err) != c.isDownload {
			t.Errorf("%s: Apply = %v, want %q, for which IsDownloadError is %t", c.tool, err, c.stderr, c.isDownload)
		}
	}
}
