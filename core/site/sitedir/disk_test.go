package sitedir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

// put writes a file, and creates its directories.
func put(t testing.TB, dir, file, content string) {
	t.Helper()
	path := filepath.Join(dir, file)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

// small returns a directory with an application and a host.
func small(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	put(t, dir, SiteFile, "{site: s, organization: acme, environments: {Dev: {}}, hosts: {Dev/h: {applications: [web]}}}")
	put(t, dir, "applications/web/application.yaml", "files: [{name: motd, path: /etc/motd}]")
	put(t, dir, "applications/web/files/motd", "hello")
	return dir
}

func TestReadFolder(t *testing.T) {
	dir := small(t)
	for _, left := range []string{
		".git/config", "applications/.DS_Store", "applications/web/files/.gitkeep", "applications/.svn/entries", "README.md",
	} {
		put(t, dir, left, "of others")
	}

	tree, err := ReadSite(dir, SiteOptions{})
	if err != nil {
		t.Fatal(err)
	}

	var titles []string
	for _, o := range tree.Objects {
		titles = append(titles, o.Title()+" at "+o.Path())
	}

	want := "organization at |application web at applications/web|environment Dev at environments/Dev|" +
		"host Dev/h at environments/Dev/hosts/h|application on host Dev/h/web at environments/Dev/hosts/h/applications/web"
	if got := strings.Join(titles, "|"); got != want || tree.Organization != "acme" {
		t.Errorf("%s: %s, want %s", tree.Organization, got, want)
	}

	if got := string(tree.Objects[1].Contents["files/motd"]); got != "hello" {
		t.Errorf("the content is %q", got)
	}
}

// Errors in a directory name the file and the line, before anything is sent.
func TestHostileFolders(t *testing.T) {
	link := func(target, name string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			t.Helper()
			path := filepath.Join(dir, name)
			if err := os.RemoveAll(path); err != nil {
				t.Fatal(err)
			}

			if err := os.Symlink(target, path); err != nil {
				t.Skipf("no symbolic links here: %v", err)
			}
		}
	}

	with := func(file, content string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			t.Helper()
			put(t, dir, file, content)
		}
	}

	for name, c := range map[string]struct {
		make func(*testing.T, string)
		want string
	}{
		"content that is a link": {
			link("/etc/passwd", "applications/web/files/motd"),
			"applications/web/files/motd: this must be a plain file, not a symbolic link",
		},
		"a link within the directory": {link("files/motd", "applications/web/application.yaml"), "symbolic link"},
		"an object that is a link": {
			link("../applications/web", "applications/two"),
			"applications/two:1: each application is a file NAME.yaml, or a directory",
		},
		"a collection that is a link": {
			link("applications", "distributions"),
			"distributions: this must be a directory, not a symbolic link",
		},
		"a directory that leads outside": {link("/etc", "platforms"), "symbolic link"},
		"a picture that is a link":       {link("/etc/passwd", "applications/web/thumb"), "symbolic link"},
		"a name that climbs":             {with("roles.yaml", `"..": {hosts: "*"}`), "cannot be part of a URL"},
		"a name with a slash":            {with("roles.yaml", `"../../etc": {hosts: "*"}`), "contains /"},
		"a name with a NUL":              {with("roles.yaml", `"a\0b": {hosts: "*"}`), "control character"},
		"a file without an entry": {
			with("applications/web/files/more", "x"),
			`application web has no file of this name`,
		},
		"no document":                  {with("applications/two/files/x", "x"), "a directory with application.yaml"},
		"the same object twice":        {with("applications/web.yaml", "{}"), `"web" is also described in`},
		"a plain file for a directory": {with("platforms", "x"), "platforms: this must be a directory, not a plain file"},
		"a huge document": {func(t *testing.T, dir string) {
			t.Helper()
			huge(t, filepath.Join(dir, SiteFile), maxDocument+1)
		}, "more than"},
		"a huge content": {func(t *testing.T, dir string) {
			t.Helper()
			huge(t, filepath.Join(dir, "applications/web/files/motd"), maxContent+1)
		}, "more than"},
		"a directory of one's own name": {func(t *testing.T, dir string) {
			t.Helper()
			must(t, os.RemoveAll(filepath.Join(dir, SiteFile)),
				os.MkdirAll(filepath.Join(dir, SiteFile), 0o700))
		}, "not a directory"},
		"nothing that we know": {func(t *testing.T, dir string) {
			t.Helper()
			must(t, os.Remove(filepath.Join(dir, SiteFile)))
		}, "is not a site"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := small(t)
			c.make(t, dir)
			_, err := ReadSite(dir, SiteOptions{})
			if model.CodeOf(err) != model.Invalid || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v, want %s", err, c.want)
			}
		})
	}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// huge creates a large sparse file.
func huge(t *testing.T, path string, size int64) {
	t.Helper()
	must(t, os.Truncate(path, size))
}
