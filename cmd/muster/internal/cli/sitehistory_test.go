package cli

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// git runs git in the site's directory as the user alice.
func (e exported) git(args ...string) string {
	e.t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		e.t.Skip("git is not installed")
	}

	cmd := exec.Command("git", append([]string{"-c", "user.name=alice", "-c", "user.email=alice@example.org"}, args...)...)
	cmd.Dir = e.folder
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		e.t.Fatalf("git %s: %v: %s", args, err, out)
	}

	return strings.TrimSpace(string(out))
}

// commit commits all files, and returns the hash.
func (e exported) commit(message string) string {
	e.t.Helper()
	e.git("add", ".")
	e.git("commit", "-m", message)
	return e.git("rev-parse", "HEAD")
}

// shopInGit returns the site shop after its first commit has been applied, and a colleague's clone of it.
func shopInGit(t *testing.T) (own, clone exported) {
	t.Helper()
	own, _ = shop(t, 0)
	own.git("init", "-b", "main")
	own.commit("Add the site")
	own.ok("apply " + own.folder + " --detach")

	clone = exported{own.shell, filepath.Join(own.dir, "clone")}
	own.git("clone", ".", clone.folder)
	return own, clone
}

// copyTo returns a copy of the site's directory.
func (e exported) copyTo(name string) exported {
	e.t.Helper()
	other := exported{e.shell, filepath.Join(e.dir, name)}
	if err := os.CopyFS(other.folder, os.DirFS(e.folder)); err != nil {
		e.t.Fatal(err)
	}

	return other
}

func (sh *shell) lastApply() model.SiteApply {
	sh.t.Helper()
	org, _ := sh.ids()
	return state.List[model.SiteRow](sh.db.Local(), model.ObjectsOf(org))[0].LastApply
}

func (sh *shell) expectGreeting(want string) {
	sh.t.Helper()
	var setting struct{ Value string }
	if err := json.Unmarshal([]byte(sh.ok("setting show greeting -o json")), &setting); err != nil ||
		setting.Value != want {
		sh.t.Errorf("the greeting is %q, want %q: %v", setting.Value, want, err)
	}
}

func TestApplyRecordsCommitAuthorAndMessage(t *testing.T) {
	t.Parallel()
	e, _ := shopInGit(t)
	e.edit("muster.yaml", "hello", "hi")
	want := model.SiteSource{Commit: e.commit("Shorten the greeting"), Author: "alice", Message: "Shorten the greeting"}
	e.ok("apply " + e.folder + " --detach")
	if got := e.lastApply(); got.SiteSource != want || got.Actor != "admin" {
		t.Errorf("the last apply is %+v, want %+v", got, want)
	}

	e.edit("muster.yaml", "port: 80", "port: 81")
	e.expect("apply "+e.folder+" --message urgent --detach", exitDone,
		"the site has changes that are not in commit "+want.Commit[:7])
	want.Dirty = true
	want.Message = "urgent"
	if got := e.lastApply().SiteSource; got != want {
		t.Errorf("the last apply is %+v, want %+v", got, want)
	}

	if got := e.git("status", "--porcelain"); got != "M muster.yaml" {
		t.Errorf("git sees other files: %s", got)
	}
}

func TestApplyRefusesCheckoutWithoutLastAppliedCommit(t *testing.T) {
	t.Parallel()
	e, colleague := shopInGit(t)
	colleague.edit("muster.yaml", "hello", "hotfix")
	hotfix := colleague.commit("Fix the greeting")
	e.ok("apply " + colleague.folder + " --detach")

	e.edit("applications/web.yaml", "v1", "v2")
	e.commit("Edit the template")
	e.refuses("", exitConflict, "from commit "+hotfix[:7]+" (Fix the greeting), which this checkout does not contain")
	e.expect("diff "+e.folder, exitConflict, "muster apply would be refused")
	e.expect("plan -o markdown "+e.folder, exitConflict, "does not contain")

	// Having fetched the commit is not enough.
	e.git("fetch", colleague.folder, "main")
	e.refuses("", exitConflict, "fetch that commit and merge it")
	e.git("merge", "FETCH_HEAD")
	e.ok("apply " + e.folder + " --detach")
	e.expectGreeting("hotfix")

	// Neither is having applied it from this directory.
	e.git("switch", "--detach", "HEAD^")
	e.refuses(" --base other", exitConflict, "pass --base "+e.lastApply().ID)
	e.ok("apply " + e.folder + " --base " + e.lastApply().ID + " --detach")
	e.expectGreeting("hello")
}

func TestApplyAcceptsRewrittenCommitWithSameContent(t *testing.T) {
	t.Parallel()
	e, _ := shopInGit(t)
	e.git("commit", "--amend", "-m", "Add the shop")
	e.ok("apply " + e.folder + " --detach")
	e.edit("muster.yaml", "hello", "hi")
	e.commit("Shorten the greeting")
	e.ok("apply " + e.folder + " --detach")
	e.expectGreeting("hi")
}

func TestApplyRefusesToUndoUncommittedChangesOfAnotherCheckout(t *testing.T) {
	t.Parallel()
	e, colleague := shopInGit(t)
	colleague.edit("muster.yaml", "hello", "hotfix")
	e.ok("apply " + colleague.folder + " --detach")
	e.refuses("", exitConflict, "with uncommitted changes")

	colleague.edit("muster.yaml", "hotfix", "final")
	colleague.commit("Fix the greeting")
	e.ok("apply " + colleague.folder + " --detach")
	e.git("pull", colleague.folder, "main")
	e.edit("muster.yaml", "final", "later")
	e.ok("apply " + e.folder + " --detach")
	e.expectGreeting("later")
}

func TestAuthorUnblocksColleaguesByApplyingTheCommitAgain(t *testing.T) {
	t.Parallel()
	e, author := shopInGit(t)
	author.edit("muster.yaml", "hello", "hotfix")
	e.ok("apply --detach " + author.folder)
	author.commit("Fix the greeting")
	e.git("pull", author.folder, "main")
	e.edit("muster.yaml", "hotfix", "later")
	e.commit("Change the greeting")
	e.refuses("", exitConflict, "ask admin to commit them and apply again")

	e.ok("apply --detach " + author.folder)
	e.ok("apply --detach " + e.folder)
	e.expectGreeting("later")
}

func TestApplyRefusesOldCopyOutsideGit(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	colleague := e.copyTo("copy")
	colleague.edit("muster.yaml", "hello", "hotfix")
	e.ok("apply " + colleague.folder + " --detach")
	e.refuses("", exitConflict, "from another directory")

	// An apply without differences shows that the directory has caught up.
	e.edit("muster.yaml", "hello", "hotfix")
	e.unchanged()
	e.edit("muster.yaml", "hotfix", "later")
	e.ok("apply " + e.folder + " --detach")
	e.expectGreeting("later")
}

func TestExactlyOneOfTwoConcurrentAppliesSucceeds(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	other := e.copyTo("copy")
	e.edit("muster.yaml", "hello", "hi")
	other.edit("applications/web.yaml", "v1", "v2")

	var codes [2]int
	var wg sync.WaitGroup
	for i, dir := range []string{e.folder, other.folder} {
		wg.Go(func() { _, _, codes[i] = e.run("apply " + dir + " --detach") })
	}

	wg.Wait()
	if codes != [2]int{exitDone, exitConflict} && codes != [2]int{exitConflict, exitDone} {
		t.Errorf("the exit statuses are %v", codes)
	}
}

func TestRevisionOfApplyNamesItsCommit(t *testing.T) {
	t.Parallel()
	e, _ := shopInGit(t)
	e.edit("muster.yaml", "hello", "hi")
	want := model.RevisionSource{Site: "shop", Commit: e.commit("Shorten it"), Author: "alice", Message: "Shorten it"}
	e.ok("apply " + e.folder + " --detach")
	org, _ := e.ids()
	revisions := state.List[model.RevisionRow](e.db.Local(), model.ObjectsOf(org))
	if !slices.ContainsFunc(revisions, func(row *model.RevisionRow) bool { return row.Source == want }) {
		t.Errorf("no revision has the source %+v: %s", want, model.ToJSON(revisions))
	}
}

func TestApplyRestoresCanceledRevisionOnlyWithOverride(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 3)
	site.Failing = []string{"h00"}
	e.edit("muster.yaml", "hello", "bad")
	e.expectWhile(site.Settle, "apply "+e.folder+" --canary h00", exitTasksFailed, "the canary failed")
	e.ok("rollout cancel --detach")
	site.Settle()
	e.expect("plan --detailed-exitcode "+e.folder, exitDifferences, "")
	e.refuses("", exitConflict, "which was canceled")

	_, errs, _ := e.run("apply " + e.folder + " --detach")
	override := regexp.MustCompile(`--override \d+`).FindString(errs)
	e.refuses(" --override 999", exitConflict, override)
	e.expectWhile(site.Settle, "apply "+e.folder+" "+override, exitTasksFailed, "Dev/h00")
	site.ExpectFiles("h01")
}

func TestMessageNamesAnApplyOutsideGit(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	e.edit("muster.yaml", "hello", "hi")
	e.expect("apply "+e.folder+" --detach -m Shorter", exitDone, ": Shorter\n")
	expectPrinted(e.shell, "revision list", "Shorter", "Apply site shop")
}

func TestOnlyADeployerOfTheWholeSiteReplacesItsLastApply(t *testing.T) {
	t.Parallel()
	e, _ := shopInGit(t)
	e.ok("env create Other")
	deployerOf := func(name, env string) *shell {
		user := e.newUser(name, "authors")
		e.ok("group add deployers " + name + " --env " + env)
		return user
	}

	want := e.lastApply()
	e.git("commit", "--allow-empty", "-m", "Never merged")
	for _, user := range []*shell{e.newUser("eve", "authors"), deployerOf("otto", "Other")} {
		for _, flags := range []string{"", " --only applications/web"} {
			user.ok("apply --detach " + e.folder + flags)
			if got := e.lastApply(); got != want {
				t.Fatalf("the last apply is %+v, want %+v", got, want)
			}
		}
	}

	dora := deployerOf("dora", "Dev")
	e.ok("env delete Other")
	dora.ok("apply --detach " + e.folder)
	if got := e.lastApply(); got.Actor != "dora" {
		t.Errorf("the last apply is %+v, want dora's", got)
	}
}

func TestDeployerOfStagingReplacesTheLastApplyOfAPromotedSite(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite("applications/web.yaml", "packages: [a]", "muster.yaml", `site: shop
organization: acme
environments: {Dev: {}, Live: {promoteFrom: Dev}}
roles: {web: {hosts: "*", applications: [web]}}
`)
	e.git("init")
	e.commit("Add the site")
	e.ok("apply --detach " + e.folder)

	dora := e.newUser("dora", "authors")
	e.ok("group add deployers dora --env Dev")
	e.file("site/applications/web.yaml", "packages: [b]")
	e.commit("Replace the package")
	dora.ok("apply --detach " + e.folder)
	if got := e.lastApply(); got.Actor != "dora" {
		t.Errorf("the last apply is %+v, want dora's", got)
	}
}
