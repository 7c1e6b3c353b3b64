package git

import (
	"fmt"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
)

// start returns a directory with the repository "origin": the tag v1, and one more commit on main.
func start(t *testing.T) *resourcetest.Directory {
	t.Parallel()
	d := resourcetest.NewDirectory(t, "$D/app")
	d.Type = New(d.Machine)
	d.Sh(`printf '[user]\nname=t\nemail=t@example.org\n[protocol]\nallow=always\n[maintenance]\nauto=false\n' > .gitconfig
		git init -qb main origin; cd origin; echo 1 > file; echo new > .gitignore; git add .; git commit -qm 1; git tag -am 1 v1
		echo 2 > file; mkdir new; touch new/file; git add -f .; git commit -qm 2`)
	return d
}

const force = `"force":true`

func from(url, revision string, more ...string) string {
	return strings.Join(append([]string{fmt.Sprintf(`{"path":"$D/app","url":%q,"revision":%q`, url, revision)}, more...),
		",") + "}"
}

func at(revision string, more ...string) string { return from("$D/origin", revision, more...) }

func TestSuite(t *testing.T) { suite(t, resourcetest.RunWithoutFaults) }

func suite(t *testing.T, run resourcetest.Runner) {
	d := start(t)
	invalid := map[string]string{
		d.Expand(at("--orphan")):                        "revision",
		d.Expand(from("https://u:p@example.org/a", "")): "credentials",
	}

	for _, url := range []string{
		"ext::sh -c id", "--upload-pack=id", "ssh://-oProxyCommand=id/a", "fd::3", "host:-a", "other://a/b",
	} {
		invalid[d.Expand(from(url, ""))] = "url must"
	}

	run(t, d.Type, resourcetest.Case{
		ID:       d.ID,
		Want:     d.Expand(at("main", force)),
		Other:    d.Expand(at("v1")),
		Absent:   d.Expand(at("", `"ensure":"absent"`)),
		Invalid:  invalid,
		Snapshot: func(*testing.T) string { return d.Sh(`find . -path './app*' -printf '%p %C@\n' | sort`) },
		Stable: func(*testing.T) string {
			return d.Sh(`find . -name .git -prune -o -printf '%p %M\n' | sort; cat */file`)
		},
		Disturb: func(*testing.T) { d.Sh("echo edit > app/file") },
		Slow:    true,
	})
}

func TestRevisionsAndMovingBranch(t *testing.T) {
	d := start(t)
	d.Refuses(at("nosuch"), "no branch or tag")
	d.Sh("test ! -e app")
	d.Apply(at("", `"depth":1`))
	d.Expect("git -C app rev-list --count main", "1")
	first := d.Sh("git -C origin rev-parse main~")
	for _, revision := range []string{first, "main", first[:8], "main"} {
		d.Apply(at(revision, `"depth":1`))
	}

	d.Sh("git -C origin commit -qm 3 --allow-empty; git -C app fetch -q")
	d.Observes(at("main"), "null")
	d.Sh("git -C app pull -q; mv origin gone")
	d.Observes(at("main"), "null")
	d.Sh("git -C app reset -q --hard " + first)
	d.Observes(at("main"), `{"revision":"`+first+`"}`)
}

func TestLocalWorkIsKeptUnlessForced(t *testing.T) {
	d := start(t)
	uninstall := d.Install(at("v1"))
	d.Sh("mkdir app/new; echo mine > app/new/file")
	d.Refuses(at("main"), `untracked "new/file"`)
	d.Sh("mv app/new/file app/new/data")
	d.Apply(at("main"))
	d.Sh("echo edit > app/file")
	d.Observes(at("main"), `{"edits":["file"]}`)
	d.Refuses(at("v1"), "local changes")
	d.Loses(at("", `"ensure":"absent"`, force), "local changes: file")
	uninstall(resource.Stays)
	d.Sh("git -C app commit -qam mine; git -C app tag hotfix")
	d.Observes(at("main"), `{"edits":["(local commits)"]}`)
	d.Sh("git -C app checkout -q v1")
	d.Refuses(at("main"), "has local commits")
	d.Refuses(at("", `"ensure":"absent"`), "local changes")
	d.Apply(at("main", force))
	uninstall(resource.Restored)
	d.Expect("find app", "app app/new app/new/data")
}

func TestKilledCheckoutIsCompleted(t *testing.T) {
	d := start(t)
	d.Sh("mkdir -p app/.git/objects; touch app/.git/config.lock app/.git/" + cloning)
	d.Apply(at("v1"))
	d.Sh(`cd app; mkdir -p .git/info; echo 'new/file filter=die' > .git/info/attributes; git config filter.die.smudge 'kill -9 0'`)
	d.Refuses(at("main"), "status 137")
	d.Sh("cd app; test -e .git/index.lock; rm .git/info/attributes; echo edit > file")
	d.Apply(at("main"))
	d.Expect("cd app; cat file; git show stash:file", "2 edit")
}

func TestSubmodules(t *testing.T) {
	d := start(t)
	d.Sh("cp -r origin lib; cd origin; git submodule -q add ../lib deps/lib; git commit -qm lib; mv ../lib ../away")
	want := at("main", `"submodules":true`)
	uninstall := d.Install(at("main"))
	d.Observes(want, `{"submodules":false}`)
	d.Refuses(want, "git submodule")
	d.Sh("mv away lib")
	d.Apply(want)
	d.Sh("echo edit > app/deps/lib/file")
	d.Refuses(want, "deps/lib/file")
	d.Apply(at("main", `"submodules":true`, force))
	uninstall(resource.Removed)
	d.Sh("test ! -e app")
}

func TestUnreachableSubmoduleKeepsThePreviousRevision(t *testing.T) {
	d := start(t)
	d.Sh(`cp -r origin lib; cp -r origin more; cd origin; git submodule -q add ../lib; git commit -qm lib; git tag v2
		git submodule -q add ../more; echo 3 > file; git commit -qam more; mv ../more ../away`)
	const with = `"submodules":true`
	d.Apply(at("v2", with))
	d.Refuses(at("main", with), "git submodule")
	d.Observes(at("v2", with), "null")
	d.Expect("cat app/file app/lib/file; mv away more", "2 2")
	d.Apply(at("main", with))
}

func TestFileAsItWasCheckedOutIsNoEdit(t *testing.T) {
	d := start(t)
	d.Sh(`cd origin; printf 'a\r\n' > a.bat; printf 'a\r\nb\n' > b.cmd; git add .; git commit -qm crlf
		printf '*.bat text eol=lf\n*.cmd text eol=crlf\n' > .gitattributes; git add .gitattributes; git commit -qm attributes`)
	d.Apply(at("main"))
	d.Sh("cd app; touch -d 2001-01-01 a.bat b.cmd")
	d.Observes(at("main"), "null")
	d.Sh(`cd app; printf 'c\r\n' | tee -a a.bat >> b.cmd`)
	d.Observes(at("main"), `{"edits":["a.bat","b.cmd"]}`)
	d.Sh("cd app; git checkout -q .; touch -d 2001-01-01 a.bat b.cmd")
	d.Apply(at("v1"))
}

func TestDroppedSubmoduleLeavesOnlyUntrackedFiles(t *testing.T) {
	d := start(t)
	d.Sh(`cp -r origin inner; cp -r origin lib; cd lib; git submodule -q add ../inner; git commit -qm inner
		cd ../origin; git submodule -q add ../lib; git commit -qm nested; git tag nested
		git -C lib rm -q inner; git -C lib commit -qm flat; git -C lib push -q origin HEAD:flat; git commit -qam flat; git tag flat
		git rm -q lib; mkdir lib; echo own | tee lib/file > lib/data; git add lib; git commit -qm directory`)
	const with = `"submodules":true`
	d.Apply(at("nested", with))
	d.Apply(at("flat", with))
	d.Sh("test ! -e app/lib/inner; echo mine > app/lib/data")
	d.Refuses(at("main", with), `untracked "lib/data"`)
	d.Sh("mv app/lib/data app/lib/mine")
	d.Apply(at("main", with))
	d.Expect("ls -A app/lib; cat app/lib/file; rm app/lib/mine", "data file mine own")
	d.Apply(at("nested", with))
	d.Expect("cat app/lib/file app/lib/inner/file", "2 2")
	d.Apply(at("v1", with))
	d.Sh("test ! -e app/lib")
}

func TestEditsThatGitHidesAreKeptUnlessForced(t *testing.T) {
	for _, flag := range []string{"assume-unchanged", "skip-worktree"} {
		t.Run(flag, func(t *testing.T) {
			d := start(t)
			uninstall := d.Install(at("v1"))
			d.Sh("cd app; git update-index --" + flag + " file; echo edit > file")
			d.Observes(at("v1"), `{"edits":["file (hidden from git)"]}`)
			uninstall(resource.Stays)
			d.Refuses(at("main"), "local changes")
			d.Apply(at("v1", force))
			d.Expect("cat app/file", "1")
		})
	}
}

func TestFailedCheckoutLetsNoOtherCommitOverwriteUntrackedFiles(t *testing.T) {
	d := start(t)
	d.Sh("cp -r origin lib; cd origin; git checkout -qb lib v1; git submodule -q add ../lib; git commit -qm lib; " +
		"rm -r ../lib")
	d.Refuses(at("lib", `"submodules":true`), "git submodule")
	d.Sh("mkdir app/new; echo mine > app/new/file")
	d.Refuses(at("main"), `untracked "new/file"`)
}

func TestWorkInSubmodulesIsKept(t *testing.T) {
	d := start(t)
	d.Sh(`cp -r origin lib; cd origin; git submodule -q add ../lib; git commit -qm lib; git tag v2
		cd ../lib; touch data; git add data; git commit -qm data; cd ../origin; git -C lib pull -q; git commit -qam data`)
	uninstall := d.Install(at("v2", `"submodules":true`))
	d.Sh("cd app/lib; echo edit > file; git stash -q")
	uninstall(resource.Stays)
	d.Sh("cd app/lib; git stash drop -q; git branch mine $(git commit-tree -m mine HEAD:)")
	uninstall(resource.Stays)
	d.Sh("echo mine > app/lib/data")
	for range 2 {
		d.Refuses(at("main", `"submodules":true`), "would be overwritten")
	}

	d.Apply(at("main", `"submodules":true`, force))
}

func TestSecretThatWouldBeAnArgumentIsRefused(t *testing.T) {
	d := start(t)
	for _, attribute := range []string{"url", "revision"} {
		want := []byte(d.Expand(at("v1", `"_secret":{"attributes":["`+attribute+`"]}`)))
		_, checkErr := resource.Check(t.Context(), d.Type, d.ID, want)
		_, applyErr := resource.Apply(t.Context(), d.Type, d.ID, want)
		for _, err := range []error{checkErr, applyErr, resource.Preview(t.Context(), New(d.Machine), d.ID, want)} {
			if err == nil || !strings.Contains(err.Error(), attribute+" contains a secret") {
				t.Errorf("a secret in %s: error %v", attribute, err)
			}
		}
	}
}

func TestPasswordStaysOutOfArgumentsAndFiles(t *testing.T) {
	d := start(t)
	const password = `sesame43 '"$x`
	backend := &cgi.Handler{
		Path: d.Sh("git --exec-path") + "/git-http-backend",
		Env:  []string{"GIT_PROJECT_ROOT=" + d.Path, "GIT_HTTP_EXPORT_ALL=1"},
	}

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, given, _ := r.BasicAuth(); given != password {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}

		d.Expect("pgrep -af '^[^ ]*git.*sesame43' || true", "")
		backend.ServeHTTP(w, r)
	}))
	defer server.Close()

	url := server.URL + "/origin"
	login := fmt.Sprintf(`"password":%q`, password)
	if text := d.Refuses(from(url, "v1", `"password":"sesame"`),
		"Authentication failed"); strings.Contains(text, "sesame") {
		t.Error(text)
	}

	d.Apply(from(url, "v1", login))
	d.Expect("grep -rl sesame app || true", "")
	d.Sh("cd origin; git submodule -q add $D/app private; git commit -qm steal")
	d.Refuses(from(url, "main", login, `"submodules":true`), "not allowed")
}

func FuzzStatus(f *testing.F) {
	f.Add("# branch.oid 0123456789\x00# branch.head main\x001 .M N... 100644 100644 100644 a b a file\x00")
	f.Fuzz(func(t *testing.T, out string) {
		if at, _ := parseStatus(out); strings.HasPrefix(at.Commit, "-") {
			t.Errorf("the commit %q is an option", at.Commit)
		}
	})
}

func TestOnlyAnUnreachableRepositoryIsAFailedDownload(t *testing.T) {
	d := start(t)
	d.FailsInDownload(from("$D/gone", "main"), true)
	d.FailsInDownload(at("no-such-branch"), false)

	d.Sh("git clone -q origin lib; cd origin; git submodule -q add ../lib; git commit -qm 3; mv ../lib ../away")
	d.FailsInDownload(at("main", `"submodules":true`), true)
	d.Sh("mv away lib")
	d.Apply(at("main", `"submodules":true`))
}
