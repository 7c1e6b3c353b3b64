package sitedir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTextTagRefusesOnlyIgnoredFilesWhereverTheRepositoryIs(t *testing.T) {
	needGit(t)
	for name, setUp := range map[string]func(t *testing.T, dir string){
		"no repository": func(*testing.T, string) {},
		"nothing added": func(t *testing.T, dir string) { git(t, dir, "init") },
		"no git": func(t *testing.T, dir string) {
			git(t, dir, "init")
			t.Setenv("PATH", "")
		},
		"a submodule": func(t *testing.T, dir string) {
			git(t, dir+"/shared", "init", "add .", "commit -m Add")
			git(t, dir, "init", "submodule add ./shared shared", "submodule absorbgitdirs", "add .")
		},
		"a worktree": func(t *testing.T, dir string) {
			other := t.TempDir()
			git(t, other, "init", "commit --allow-empty -m Add", "worktree add linked")
			if err := os.Rename(other+"/linked/.git", dir+"/.git"); err != nil {
				t.Fatal(err)
			}

			git(t, dir, "add .")
		},
		"a branch that ignores its site": func(t *testing.T, dir string) {
			git(t, filepath.Dir(dir), "init", "add .")
			put(t, dir, "../.gitignore", "*")
			put(t, dir, "secrets/.gitignore", "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			put(t, dir, SiteFile, "site: s\nsettings: {a: !text shared/motd, b: !text secrets/db}")
			put(t, dir, "shared/motd", "hello")
			put(t, dir, "secrets/db", "hunter2")
			put(t, dir, "secrets/.gitignore", "*")
			setUp(t, dir)
			for _, trust := range []Trust{Trusted, Untrusted, TrackedOnly} {
				_, err := ReadSite(dir, SiteOptions{Trust: trust})
				got := fmt.Sprint(err)
				if !strings.Contains(got, "secrets/db: this is a file that Git ignores") || strings.Contains(got, "motd") {
					t.Errorf("with trust %d, the error is %s", trust, got)
				}
			}
		})
	}
}

func TestOnlyEncryptedURLsOfARemotesHostShareItsCredentials(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]bool{
		"https://example.org/apps":       true,
		"ssh://git@example.org/apps":     true,
		"http://example.org/apps":        false,
		"https://example.org:8443/apps":  false,
		"file://example.org/apps":        false,
		"ssh://evil%2f@example.org/apps": false,
		"ssh://example.org/@[evil]/apps": false,
	} {
		if got := gitServer(address) == gitServer("git@example.org:site"); got != want {
			t.Errorf("%s: got %t, want %t", address, got, want)
		}
	}
}
