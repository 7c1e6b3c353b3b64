package packages

import (
	"context"
	"os"
	"slices"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
)

// failingTool is a machine without packages on which every transaction fails with a message.
type failingTool struct {
	System
	stderr string
}

func (failingTool) Confined() bool                               { return false }
func (failingTool) Lstat(string) (sys.Info, error)               { return sys.Info{Size: 1}, nil }
func (failingTool) OpenContent(string) (*os.File, string, error) { return nil, "", os.ErrNotExist }

func (f failingTool) Run(_ context.Context, c sys.Command) (sys.Result, error) {
	if c.Argv[0] == "rpm" || slices.Contains(c.Argv, "--simulate") {
		return sys.Result{}, nil
	}

	return sys.Result{ExitCode: 1, Stderr: f.stderr}, nil
}

func TestEachToolReportsOnlyAFailedFetchAsAFailedDownload(t *testing.T) {
	const zypperAborts = "\nProblem occurred during or after installation or removal of packages:\n" +
		"Installation has been aborted as directed."
	for _, c := range []struct {
		tool       string
		isDownload bool
		stderr     string
	}{
		{"dnf", true, "Error: Error downloading packages:\n" +
			"  x-1-1.noarch: Cannot download, all mirrors were already tried without success"},
		{"dnf", true, "Error: Failed to download metadata for repo 'shop': Cannot download repomd.xml"},
		{"dnf", false, "Error in PREIN scriptlet in rpm package x\nError: Transaction failed"},
		{"dnf", false, "Error: GPG check FAILED"},

		{"zypper", true, "Location 'http://mirror/x-1-1.noarch.rpm' is temporarily unaccessible." + zypperAborts},
		{"zypper", true, "File './x-1-1.noarch.rpm' not found on medium 'http://mirror/'" + zypperAborts},
		{"zypper", true, "Download (curl) error for 'http://mirror/x-1-1.noarch.rpm':\nError code: Connection failed\n" +
			"Error message: Could not resolve host: mirror" + zypperAborts},
		{"zypper", false, "Installation of x-1-1.noarch failed:\nerror: x-1-1.noarch: install failed" + zypperAborts},

		{"pacman", true, "error: failed retrieving file 'x-1-1-any.pkg.tar.gz' from mirror : " +
			"The requested URL returned error: 503\nwarning: failed to retrieve some files"},
		{"pacman", false, "error: failed to commit transaction (conflicting files)"},
		{"pacman", false, "error: failed to commit transaction (invalid or corrupted package (PGP signature))"},

		{"apk", true, "ERROR: x-1-r0: remote server returned error (try 'apk update')"},
		{"apk", true, "ERROR: x-1-r0: temporary error (try again later)"},
		{"apk", true, "ERROR: x-1-r0: could not connect to server (check repositories file)"},
		{"apk", true, "ERROR: x-1-r0: network connection aborted"},
		{"apk", true, "ERROR: x-1-r0: operation timed out"},
		{"apk", true, "ERROR: x-1-r0: Connection refused"},
		{"apk", true, "ERROR: x-1-r0: HTTP 404: Not Found"},
		{"apk", false, "ERROR: x-1-r0: BAD signature"},
		{"apk", false, "ERROR: x-20240404-r0.post-install: script exited with error 1"},
	} {
		m, err := New(failingTool{stderr: c.stderr}, Options{Manager: c.tool}).manager()
		if err != nil {
			t.Fatal(err)
		}

		err = m.commit(t.Context(), transaction{install: "x"})
		if err == nil || resource.IsDownloadError(err) != c.isDownload {
			t.Errorf("%s: commit = %v, want an error for which IsDownloadError is %t", c.tool, err, c.isDownload)
		}
	}
}
