package sitedir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
)

func readSiteFiles(t *testing.T, files map[string]string) (*Site, error) {
	t.Helper()
	all := fstest.MapFS{SiteFile: {Data: []byte("site: s\n")}}
	for name, text := range files {
		all[name] = &fstest.MapFile{Data: []byte(text)}
	}

	dir := t.TempDir()
	if err := os.CopyFS(dir, all); err != nil {
		t.Fatal(err)
	}

	return ReadSite(dir, SiteOptions{})
}

func objectAt(s *Site, path string) *site.Object {
	return s.Objects[slices.IndexFunc(s.Objects, func(o *site.Object) bool { return o.Path() == path })]
}

func TestSourceIsReadFromTheApplicationsDirectory(t *testing.T) {
	t.Parallel()
	app := func(source string) string { return "{files: [{path: /a, source: " + source + "}]}" }
	tree, err := readSiteFiles(t, map[string]string{
		SiteFile:                            "site: s\napplications: {inline: " + app("netplan.yaml") + "}",
		"netplan.yaml":                      "inline",
		"applications/flat.yaml":            app("flat.conf"),
		"applications/flat.conf":            "flat",
		"applications/shared.yaml":          app("templates/a.conf"),
		"applications/templates/a.conf":     "shared",
		"applications/own/application.yaml": app("a.conf"),
		"applications/own/a.conf":           "own",
		"applications/sub/application.yaml": app("files/a.conf"),
		"applications/sub/files/a.conf":     "sub",
	})
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"inline", "flat", "shared", "own", "sub"} {
		if got := string(objectAt(tree, "applications/"+name).Contents["files/a"]); got != name {
			t.Errorf("%s has the content %q", name, got)
		}
	}

	if len(tree.ignored) > 0 {
		t.Errorf("sources are reported as ignored: %v", tree.ignored)
	}
}

func TestMistakesInApplicationsNameTheirFileAndLine(t *testing.T) {
	t.Parallel()
	const web = "applications/web.yaml"
	for want, files := range map[string]map[string]string{
		"web.yaml:2: applications.web.crons: unknown key": {web: "packages: [cron]\ncrons: []"},
		`web.yaml:3: application web: resource "lines/x"`: {web: "links: [{path: /x, target: y}]\nlines:\n- {name: x}"},
		"web.conf:1: each application is a file":          {web: "packages: [cron]", "applications/web.conf": ""},
		"gone does not exist":                             {web: "files: [{path: /a, source: gone}]"},
		"is outside":                                      {web: "files: [{path: /a, source: ../muster.yaml}]"},
		"would be an application itself":                  {web: "files: [{path: /a, source: web.yaml}]"},
		`muster.yaml:2: the site has no application "ngnix": did you mean "nginx"?`: {
			SiteFile: "site: s\nroles: {r: {hosts: '*', applications: [ngnix]}}",
		},
	} {
		if _, err := readSiteFiles(t, files); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestInvalidFieldIsReportedAtItsOwnLine(t *testing.T) {
	t.Parallel()
	const web = "applications/web.yaml"
	const workflow = "workflows/w.yaml"

	// In each text, the last line is at fault.
	for text, file := range map[string]string{
		"trees:\n- path: /a\n  mode: '644'\n  directoryMode: '9'":    web,
		"files:\n- path: /a\n  content: x\n  risky:\n    timeout: 1": web,
		"packages:\n- name: a\n  version: 'a b'":                     web,
		"repositories:\n- name: a\n  location: nowhere":              web,
		"lines:\n- path: /a\n  line: a\n  before: b\n  after: c":     web,
		"parameters:\n- name: a\n  key: _a":                          web,
		"hosts: '*'\nsteps:\n- reboot\n- run: soon\n  timeout: soon": workflow,
		"hosts: '*'\nsteps: [reboot]\nschedule: never":               workflow,
		"description: d\nwaves:\n  batch: '1'\n  soak: long":         "environments/e.yaml",
		"gates:\n  windows:\n  - sat 02:00-06:00\n  - never":         "environments/e.yaml",
	} {
		want := fmt.Sprintf("%s:%d: ", file, 1+strings.Count(text, "\n"))
		if _, err := readSiteFiles(t, map[string]string{file: text}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot %v, want it at %s", text, err, want)
		}
	}
}

func TestRolesAndHostsTakeMissingApplicationsFromTheLibrary(t *testing.T) {
	t.Parallel()
	tree, err := readSiteFiles(t, map[string]string{
		SiteFile: `site: s
environments: {Prod: {}}
roles: {a: {hosts: "*", applications: [nginx, redis]}, b: {hosts: "*", applications: [nginx]}}
hosts: {Prod/h: {applications: {docker: {}}}}`,
		"applications/redis.yaml": "packages: [valkey]",
	})
	if err != nil {
		t.Fatal(err)
	}

	var copies []string
	for _, o := range tree.Objects {
		if o.Doc.Has("copyOf") {
			copies = append(copies, o.Name)
		}
	}

	if !slices.Equal(copies, []string{"nginx", "docker"}) {
		t.Errorf("the library has provided %v", copies)
	}
}

func TestComodITFormatNeedNotBeSpecifiedOnTheServer(t *testing.T) {
	t.Parallel()
	for format, wantDifferences := range map[string]int{"format: 1\n": 0, "": 1} {
		files := map[string]string{"applications/a.yaml": format + "description: d"}
		local, err := readSiteFiles(t, files)
		if err != nil {
			t.Fatal(err)
		}

		server, _ := readSiteFiles(t, files)
		objectAt(server, "applications/a").Doc.RemoveValueForKey("format")
		if got := site.Compare(local.Tree, server.Tree); len(got) != wantDifferences {
			t.Errorf("with %q: %s", format, model.ToJSON(got))
		}
	}
}

func TestSiteIncludesNoHiddenFile(t *testing.T) {
	t.Parallel()
	for _, site := range []string{
		"applications: {a: {files: [{path: /a, source: NAME}]}}", "settings: {a: !text NAME}",
	} {
		for name, want := range map[string]string{
			".git/config": "is hidden", ".env": "is hidden", "x/../.git/config": "is hidden", "link/config": "symbolic link",
		} {
			dir := t.TempDir()
			err := errors.Join(os.CopyFS(dir, fstest.MapFS{
				SiteFile:      {Data: []byte("site: s\n" + strings.Replace(site, "NAME", name, 1))},
				".git/config": {Data: []byte("token")},
				".env":        {Data: []byte("token")},
			}), os.Symlink(".git", filepath.Join(dir, "link")))
			if err != nil {
				t.Fatal(err)
			}

			if _, err := ReadSite(dir, SiteOptions{}); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s with %s: %v", site, name, err)
			}
		}
	}
}
