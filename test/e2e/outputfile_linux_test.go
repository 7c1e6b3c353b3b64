package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// TestOutputFileKeepsPipesAndLinks gives each command that writes a file a pipe, links, and - for the standard output.
func TestOutputFileKeepsPipesAndLinks(t *testing.T) {
	t.Parallel()
	n := startNode(t, "n1")
	pw := n.passwordFile()
	n.do(pw, "org", "create", "acme")
	for name, line := range map[string]func(path string) []string{
		"snapshot": func(path string) []string { return n.as(pw, "backup", "save", path) },
		"keys": func(path string) []string {
			return []string{"cluster", "key", "export", path, "--data", n.data, "--clear"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := func(name string) string { return filepath.Join(dir, name) }
			run := func(file string) (stdout string) {
				t.Helper()
				stdout, errs, code := muster(t, line(file)...)
				if code != exitDone {
					t.Fatalf("to %s: status %d, %s", file, code, errs)
				}

				return stdout
			}

			run(path("plain"))
			want := fileSize(t, path("plain"))
			if out := run("-"); len(out) < want/2 || strings.Contains(out, "SHA256") {
				t.Errorf("the standard output has %d bytes, a file %d", len(out), want)
			}

			if err := syscall.Mkfifo(path("pipe"), 0o600); err != nil {
				t.Fatal(err)
			}

			received := make(chan int, 1)
			go func() {
				b, _ := os.ReadFile(path("pipe"))
				received <- len(b)
			}()

			run(path("pipe"))
			if info, err := os.Lstat(path("pipe")); err != nil || info.Mode().Type() != os.ModeNamedPipe {
				t.Fatalf("the pipe was replaced: %v, %v", info.Mode(), err)
			}

			if got := <-received; got < want/2 {
				t.Errorf("the pipe got %d bytes, a file %d", got, want)
			}

			// A link to a link to a file that does not exist yet, in a directory that is itself reached through a link.
			for link, to := range map[string]string{"link": "via/link2", "via": "sub", "sub/link2": "../target"} {
				if err := os.MkdirAll(filepath.Dir(path(link)), 0o700); err != nil {
					t.Fatal(err)
				}

				if err := os.Symlink(to, path(link)); err != nil {
					t.Fatal(err)
				}
			}

			run(path("link"))
			if got := fileSize(t, path("target")); got < want/2 {
				t.Errorf("the link's target has %d bytes, a file %d", got, want)
			}

			if to, err := os.Readlink(path("link")); err != nil || to != "via/link2" {
				t.Errorf("the link leads to %q, %v", to, err)
			}

			if _, errs, code := muster(t, line(dir)...); code != exitUsage || !strings.Contains(errs, "is a directory") {
				t.Errorf("to a directory: status %d, %s", code, errs)
			}
		})
	}
}

func fileSize(t *testing.T, path string) int {
	t.Helper()
	info, err := os.Lstat(path)
	if err != nil || !info.Mode().IsRegular() {
		t.Fatalf("%s: %v, %v", path, info, err)
	}

	return int(info.Size())
}
