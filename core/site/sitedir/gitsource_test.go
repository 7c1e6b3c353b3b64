package sitedir

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

// newRepository returns the URL and the commit of a repository with one harmless application, and several others.
func newRepository(t *testing.T) (url, commit string) {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}

	dir := t.TempDir()
	files := fstest.MapFS{"link/conf": {Data: []byte("/etc/passwd"), Mode: os.ModeSymlink}}
	for name, content := range map[string]string{
		"good/application.yaml":    "{name: other, renamedFrom: victim, trees: [{name: t, path: /srv}]}",
		"good/trees/t/bin/run":     "#!/bin/sh",
		"good/tests/x":             "",
		"--single.yaml":            "packages: [a]",
		"link/application.yaml":    "files: [{path: /a, source: conf}]",
		"module/application.yaml":  "packages: [a]",
		"outside/application.yaml": "files: [{path: /a, source: ../muster.yaml}]",
		"env/application.yaml":     "gits: {a: {endpoint: 'https://example.org', password: !env HOME}}",
	} {
		files[name] = &fstest.MapFile{Data: []byte(content), Mode: 0o700}
	}

	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}

	for _, line := range []string{
		"init", "add .", "update-index --add --cacheinfo 160000," + strings.Repeat("a", 40) + ",module/sub",
		"-c user.name=a -c user.email=a@example.org commit -m Add", "rev-parse HEAD",
	} {
		var err error
		if commit, err = (repository{dir: dir}).text(t.Context(), strings.Fields(line)...); err != nil {
			t.Fatal(err)
		}
	}

	return "file://" + dir, commit
}

func readGitSite(t *testing.T, url, commit, path string) (*Site, error) {
	t.Helper()
	dir := t.TempDir()
	text := fmt.Sprintf("site: s\napplications:\n  shop: {git: %q, commit: %q, path: %q}\n", url, commit, path)
	if err := os.WriteFile(filepath.Join(dir, SiteFile), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	return ReadSite(dir, SiteOptions{Getenv: os.Getenv, CacheDir: t.TempDir()})
}

func TestApplicationFromGitHasItsFilesButCannotRenameAnother(t *testing.T) {
	t.Parallel()
	url, commit := newRepository(t)
	tree, err := readGitSite(t, url, commit, "good")
	if err != nil {
		t.Fatal(err)
	}

	app := tree.Objects[1]
	if app.Name != "shop" || app.RenamedFrom != "" || len(tree.ignored) > 0 {
		t.Errorf("the application %q is renamed from %q, and %q are ignored", app.Name, app.RenamedFrom, tree.ignored)
	}

	if entries := app.Trees["t"].Entries; entries[len(entries)-1].Mode != 0o755 {
		t.Errorf("the tree has %+v", entries)
	}

	if _, err := readGitSite(t, url, commit, "--single.yaml"); err != nil {
		t.Error(err)
	}
}

func TestUnsafeGitSourcesAreRefused(t *testing.T) {
	t.Parallel()
	url, commit := newRepository(t)
	for _, c := range [][4]string{
		{"--upload-pack=touch /tmp/x", commit, "good", "specify a URL"},
		{"ext::sh -c id", commit, "good", "specify a URL"},
		{"ssh://-oProxyCommand=id/x", commit, "good", "specify a URL"},
		{"git@-oProxyCommand=id:x", commit, "good", "specify a URL"},
		{"https://ann:hunter2@example.org/x", commit, "good", "credential helper"},
		{"https://hunter2@example.org/x", commit, "good", "credential helper"},
		{"https://example.org/x?token=hunter2", commit, "good", "credential helper"},
		{"https://ann:hunter2@exa mple.org/x", commit, "good", "specify a URL"},
		{url, commit[:12], "good", "full hash"},
		{url, "--all", "good", "full hash"},
		{url, commit, "../good", "within the repository"},
		{url, commit, ":(glob)*", "there is no application"},
		{url, commit, "link", "not a symbolic link"},
		{url, commit, "module", "or a submodule"},
		{url, commit, "outside", "muster.yaml"},
		{url, commit, "env", "cannot use !env"},
		{url + "/missing", commit, "good", "cannot fetch"},
	} {
		_, err := readGitSite(t, c[0], c[1], c[2])
		if err == nil || !strings.Contains(err.Error(), c[3]) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got the error %v", c, err)
		}
	}

	const stderr = "fatal: unable to access 'https://a:hun@ter2@example.org/x?token=hunter2': 403\n"
	if got := gitMessage(stderr); got != "fatal: unable to access 'https://example.org/x': 403" {
		t.Errorf("the message is %q", got)
	}
}

// FuzzParseListing checks that no listing makes a file leave the application's directory.
func FuzzParseListing(f *testing.F) {
	f.Add("100644 blob abc      3\tshop/application.yaml\x00100755 blob abc 1\tshop/../../x\x00", "shop")
	f.Fuzz(func(t *testing.T, listing, at string) {
		files, _ := parseListing(listing, at)
		for _, file := range files {
			if !filepath.IsLocal(file.name) || file.size < 0 {
				t.Errorf("the listing has the file %+v", file)
			}
		}
	})
}
