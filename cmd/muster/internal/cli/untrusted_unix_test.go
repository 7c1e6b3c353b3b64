//go:build unix

package cli

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

const branchSite = `site: s
organization: acme
environments: {Dev: {}}
roles: {web: {hosts: "*", applications: [web]}}
`

const branchApplication = "applications/web/application.yaml"

// newBranch returns a committed site in a subdirectory of its repository, with more files as pairs of path and content.
func newBranch(t *testing.T, pairs ...string) exported {
	t.Helper()
	files := []string{"muster.yaml", branchSite, branchApplication, "packages: [a]"}
	e := newShell(t).writeSite(append(files, pairs...)...)
	e.remove("applications/web.yaml")
	e.git("init", "..")
	e.commit("Add the site")
	return e
}

// expectReviewRefused checks that each command for reviewing a branch fails with a message.
func (e exported) expectReviewRefused(message string) {
	e.t.Helper()
	for _, command := range []string{"render ", "validate ", "plan --no-secrets "} {
		e.expect(command+e.folder, exitUsage, message)
	}
}

func TestPlanIgnoresARepositoryThatTheBranchContains(t *testing.T) {
	t.Parallel()
	e := newBranch(t, ".gitignore", "db", "db", "hunter2")
	inner := exported{e.shell, t.TempDir()}
	inner.git("init", "--template=")
	inner.git("--work-tree", e.folder, "add", "--force", ".")
	inner.git("-c", "core.logAllRefUpdates=false", "commit", "-m", "Add")
	inner.git("config", "core.fsmonitor", "touch "+e.dir+"/ran #")
	inner.git("config", "core.worktree", ".")
	if err := os.CopyFS(e.folder, os.DirFS(inner.folder+"/.git")); err != nil {
		t.Fatal(err)
	}

	e.ok("plan --no-secrets " + e.folder)
	if _, err := os.Stat(e.dir + "/ran"); err == nil {
		t.Error("the plan has run a program from the branch")
	}

	e.file("site/muster.yaml", branchSite+"settings: {x: !text db}")
	e.expectReviewRefused("Git ignores")
}

func TestReviewReadsNoFileThatGitIgnores(t *testing.T) {
	t.Parallel()
	for ignored, declaration := range map[string][2]string{
		"secrets/db":               {"settings.yaml", "x: !text secrets/db"},
		"applications/web/db":      {branchApplication, "files: [{path: /a, source: db}]"},
		"applications/web/files/a": {branchApplication, "files: [{path: /a, name: a}]"},
		"applications/web/trees/t": {branchApplication, "trees: [{path: /a, name: t}]"},
		"settings.yaml":            {"README", ""},
		"muster.lock":              {"README", ""},
	} {
		t.Run(ignored, func(t *testing.T) {
			e := newBranch(t, ".gitignore", ignored, ignored, "x: hunter2", declaration[0], declaration[1])
			e.expectReviewRefused("Git ignores")

			// A branch can also remove the rule.
			e.file("site/.gitignore", "")
			e.expect("plan --no-secrets "+e.folder, exitUsage, "Git doesn't track")
		})
	}
}

func TestReviewHidesIgnoredFilesThatATreeIncludes(t *testing.T) {
	t.Parallel()
	e := newBranch(t, ".gitignore", ".envrc", "applications/web/trees/t/.envrc", "hunter2",
		branchApplication, "trees: [{name: t, path: /srv/t, include: [.envrc], templates: [.envrc]}]")
	e.prints("render "+e.folder, exitDone, "/srv/t/.envrc <==\n********\n")
	e.expect("plan --no-secrets "+e.folder, exitUsage, "Git ignores")
	e.ok("plan " + e.folder)
}

func TestReviewFollowsNoCommittedLinkToAnotherSite(t *testing.T) {
	t.Parallel()
	e := newBranch(t)
	link := exported{e.shell, filepath.Join(e.dir, "link")}
	if err := os.Symlink(newBranch(t).folder, link.folder); err != nil {
		t.Fatal(err)
	}

	e.ok("validate " + link.folder)
	e.git("add", "../link")
	link.expectReviewRefused("is a symbolic link")
}

func TestReviewUsesGitCredentialsOnlyForTheServersOfRemotes(t *testing.T) {
	var hasCredentials atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization")+r.Header.Get("Token") != "" {
			hasCredentials.Store(true)
		}

		w.Header().Set("WWW-Authenticate", `Basic realm="git"`)
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer server.Close()

	commit := strings.Repeat("a", 40)
	e := newBranch(t, branchApplication, "{git: '"+server.URL+"/apps', commit: "+commit+"}")
	e.file(".netrc", "default login a password b\n")
	e.file(".gitconfig", "[http]\nextraHeader = Token: a\n"+
		"[credential]\nhelper = \"!echo username=a; echo password=b; :\"\n")
	t.Setenv("HOME", e.dir)
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	t.Setenv("GIT_ASKPASS", "echo")
	e.expectReviewRefused("cannot fetch")
	if hasCredentials.Load() {
		t.Fatal("the branch's server has received credentials")
	}

	e.git("remote", "add", "origin", server.URL+"/site")
	e.expect("validate "+e.folder, exitUsage, "cannot fetch")
	if !hasCredentials.Load() {
		t.Error("the checkout's own server has received no credentials")
	}

	for _, url := range []string{"file://" + e.dir, "git@example.invalid:apps"} {
		e.file("site/"+branchApplication, "{git: '"+url+"', commit: "+commit+"}")
		e.expectReviewRefused("not allowed")
	}
}

func TestRenderEscapesControlCharacters(t *testing.T) {
	t.Parallel()
	e := newBranch(t, branchApplication, `files: [{path: /a, content: "a\e[2J\rb\u009b\tc\nd"}]`)
	e.prints("render "+e.folder, exitDone, `a\x1b[2J\rb\u009b`+"\tc\nd")
}
