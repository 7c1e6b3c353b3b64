package main

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
)

// trial is the directory of an application and a root to apply it to.
type trial struct {
	t         *testing.T
	app, root string
}

// newTrial writes an application. files are pairs of a name in its directory and the file's content.
func newTrial(t *testing.T, doc string, files ...string) trial {
	r := trial{t, t.TempDir(), filepath.Join(t.TempDir(), "root")}
	r.write(r.app, "definition.yaml", doc)
	for i := 0; i < len(files); i += 2 {
		r.write(r.app, files[i], files[i+1])
	}

	return r
}

func (r trial) write(dir, name, text string) string {
	r.t.Helper()
	name = filepath.Join(dir, name)
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		r.t.Fatal(err)
	}

	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		r.t.Fatal(err)
	}

	return name
}

// run runs a command line, checks its exit status and parts of its output, and returns the output.
func (r trial) run(line string, want int, parts ...string) string {
	r.t.Helper()
	args := strings.Fields(line)
	code, out, errs := run(r.t, append([]string{args[0], r.app, "--root", r.root}, args[1:]...)...)
	out += errs
	if code != want {
		r.t.Fatalf("%s: status %d, want %d:\n%s", line, code, want, out)
	}

	for _, part := range parts {
		if !strings.Contains(out, part) {
			r.t.Errorf("%s: the output lacks %q:\n%s", line, part, out)
		}
	}

	return out
}

func (r trial) expect(name, want string) {
	r.t.Helper()
	if got, err := os.ReadFile(filepath.Join(r.root, name)); err != nil || string(got) != want {
		r.t.Errorf("%s is %q, %v; want %q", name, got, err, want)
	}
}

func (r trial) expectMissing(name string) {
	r.t.Helper()
	if _, err := os.Lstat(filepath.Join(r.root, name)); err == nil {
		r.t.Errorf("%s exists", name)
	}
}

const webApplication = `name: web
parameters:
- {name: Port, key: port, schema: {type: integer}, value: 80}
- {name: Version, key: version, schema: {type: string}, value: "3.10"}
users: [{name: muster-web}]
packages: [{name: nginx}]
files: [{name: conf, path: /etc/web.conf, mode: "644", owner: muster-web}]
`

func TestApplyConvergesAndCheckChangesNothing(t *testing.T) {
	t.Parallel()
	r := newTrial(t, webApplication, "files/conf", "port ${port + 1}\nversion ${version}\n")
	r.run("check --diff", 2, "would change /etc/web.conf: missing", "+port 81", "skipped package nginx")
	r.expectMissing(".")
	r.run("apply", 2, "web: 1 changed, 0 unchanged, 0 failed, 2 skipped")
	r.run("apply", 0)
	r.run("check", 0)
	if err := os.Chmod(filepath.Join(r.root, "etc/web.conf"), 0o600); err != nil {
		t.Fatal(err)
	}

	r.run("apply --dry-run --diff --set port=90", 2, "content differs (+1 −1)",
		"mode 0600 instead of 0644", "-port 81\n+port 91\n")
	r.expect("etc/web.conf", "port 81\nversion 3.10\n")
	r.app = filepath.Join(r.app, "definition.yaml")
	r.run("apply --diff --set port=90 --set version=[1]", 2, "+port 91")
	r.expect("etc/web.conf", "port 91\nversion [1]\n")
}

func TestInvalidApplicationChangesNothing(t *testing.T) {
	t.Parallel()
	const two = "format: 1\nname: a\nfiles: [{name: first, path: /etc/first}, {name: conf, path: /etc/conf}]\n"
	for _, c := range []struct {
		doc, template, flags string
		code                 int
		want                 string
	}{
		{webApplication, "", "--set port=high", 1, `does not match parameter "Port"`},
		{webApplication, "", "--set prot=1", 1, "its parameters are: port, version"},
		{webApplication, "", "--secret port=/nowhere", 1, "takes the name of a file"},
		{two, "${missing}", "", 1, "--set KEY=VALUE"},
		{two, "<#if>", "", 1, "conf: "},
		{two, "\xe4 ${x}", "", 1, "not UTF-8"},
		{two + `parameters: [{name: p, key: p, schema: {secret: true}, value: "********"}]`, "", "", 1, "--secret p=FILE"},
		{two + `users: [{name: u, password: "********"}]`, "", "", 1, "masked the password"},
		{"name: a\nfiles: [{name: ../conf, path: /etc/conf}]", "", "", 1, "name"},
		{"- a list", "", "", 1, "this is not an application"},
		{"packages: [a]\ncrons: []", "", "", 1, `definition.yaml:2: crons: unknown key: did you mean "cron"?`},
		{two, "", "--set port", 64, "KEY=VALUE"},
		{two, "", "--secret a=- --secret b=-", 64, "only once"},
		{two, "", "--dry-run --root=", 64, "--root is empty"},
		{two, "", "another", 64, "one application"},
		{two, "", "--fast", 64, "-fast"},
	} {
		r := newTrial(t, c.doc, "files/conf", c.template)
		r.run("apply "+c.flags, c.code, c.want)
		r.run("check "+c.flags, c.code, c.want)
		r.expectMissing("etc")
	}
}

func TestCheckFailsForWhatCannotBeChecked(t *testing.T) {
	t.Parallel()
	r := newTrial(t, "files: [{path: /a, content: a}, {path: /b, content: b}]")
	r.write(r.root, "a/inside", "")
	r.run("check", 1, "failed /a: a directory is in its place", "would change /b")
	r.run("apply", 4, "failed /a: a directory is in its place", "1 skipped")
	r.expectMissing("b")
}

const handlersApplication = `name: handlers
parameters: [{name: n, key: n, value: 1}, {name: other, key: other, value: 1}]
files: [{name: a, path: /a, mode: "755"}, {name: b, path: /b, mode: "755"}]
handlers:
- {"on": [_install], do: [{action: execute, resource: "file://a"}]}
- {"on": [_install, n], do: [{action: update, resource: "file://b"}, {action: execute, resource: "file://b"}]}
`

func TestHandlersRunOnceForEachChange(t *testing.T) {
	t.Parallel()
	r := newTrial(t, handlersApplication, "files/a", "#!/bin/sh\necho a >>log\n", "files/b",
		"#!/bin/sh\ntest -e ready && echo b${n} >>log\n")
	r.run("apply", 6, "failed /b: exited with status 1")
	r.run("apply", 4)
	r.run("check", 2, "would change /b: run")
	r.write(r.root, "ready", "")
	r.run("apply", 2)
	r.run("apply --set other=2", 0)
	r.run("apply --set n=2", 2)
	r.run("apply --set n=2", 0)
	r.run("apply", 2)
	r.expect("log", "a\nb1\nb2\nb1\n")
}

func TestKilledApplyReportsItsActionAsInterrupted(t *testing.T) {
	t.Parallel()
	r := newTrial(t, handlersApplication, "files/a", "#!/bin/sh\necho a >>log\n", "files/b",
		"#!/bin/sh\necho b >>log\ntest -e began && exit\n: >began\nexec sleep 120\n")
	p := start(t, "apply", r.app, "--root", r.root)
	poll.Until(t, "the second action", func() bool {
		_, err := os.Stat(filepath.Join(r.root, "began"))
		return err == nil
	})

	r.run("apply", 1, "another muster-agent apply")
	p.end(syscall.SIGKILL)
	r.run("apply", 4, "failed /b: interrupted")
	r.expect("log", "a\nb\n")
	r.run("apply", 2)
	r.expect("log", "a\nb\nb\n")
}

func TestApplyShowsAndStoresNoSecret(t *testing.T) {
	t.Parallel()
	r := newTrial(t, `format: 1
name: db
files: [{name: conf, path: /conf}, {name: show, path: /show, mode: "700"}]
handlers: [{"on": [_install, pw], do: [{action: execute, resource: "file://show"}]}]
`, "files/conf", "user=anna\npassword=${pw}\nloud=${pw?upper_case}\n", "files/show", "#!/bin/sh\necho 'it is ${pw}'\n")
	out := r.run("apply --diff --secret pw="+r.write(r.app, "pw", "hunter-one\nhunter-line\n"), 2, "    it is ********")
	secret := "--diff --secret pw=" + r.write(r.app, "pw", "hunter-two\n")
	out += r.run("check "+secret, 2, " user=anna\n", "+password=********\n") + r.run("apply "+secret, 2)
	r.expect("conf", "user=anna\npassword=hunter-two\nloud=HUNTER-TWO\n")
	r.write(r.root, "conf", "user=bert\npassword=hunter-by-hand\nloud=HUNTER-TWO\n")
	out += r.run("check "+secret, 2, "-user=bert\n")
	r.write(r.app, "files/conf", "user=anna\n")
	out += r.run("check --diff --set pw=public", 2)
	err := filepath.WalkDir(filepath.Join(r.root, "var"), func(name string, _ os.DirEntry, err error) error {
		text, _ := os.ReadFile(name) // fails for directories
		out += string(text)
		return err
	})
	if err != nil || strings.Contains(strings.ToLower(out), "hunter") {
		t.Errorf("%v:\n%s", err, out)
	}
}

func TestApplyWritesATree(t *testing.T) {
	t.Parallel()
	r := newTrial(t, "name: site\ntrees: [{name: t, path: /srv/t, templates: ['*.conf']}]",
		"trees/t/d/a.conf", "${port}", "trees/t/a.js", "${port}")
	r.run("apply --set port=80", 2)
	r.expect("srv/t/d/a.conf", "80")
	r.expect("srv/t/a.js", "${port}")
	r.run("check --set port=80", 0)
	r.write(r.root, "srv/t/a.js", "edited")
	r.run("check --set port=80 --diff", 2, "/srv/t/a.js", "edited")
}

func TestApplyKeepsAFileThatDiffersOnlyInTheTime(t *testing.T) {
	t.Parallel()
	r := newTrial(t, "name: a\nfiles: [{name: f, path: /f}]", "files/f", "${port} at ${.now?long?c}")
	r.run("apply --set port=1", 2)
	r.run("apply --set port=1", 0)
	r.run("check --set port=1", 0)
	r.run("apply --set port=2", 2)
	r.write(r.root, "f", "edited")
	r.run("apply --set port=2", 2)
}

func TestApplyExpandsOneFileWithFactsAndSettings(t *testing.T) {
	t.Parallel()
	r := newTrial(t, `format: 2
name: web
parameters: [{key: cores, value: "${_facts.cpus > 0}", schema: {type: boolean}}]
users: [{name: "muster-${'web'}"}]
files:
- {name: site, each: "${sites![]}", path: "/etc/${item.name}", owner: muster-web, content: "${item.port} ${cores?c}"}
`)
	const sites = `apply --set sites=[{"name":"shop","port":80}]`
	r.run(sites, 2, "1 changed")
	r.expect("etc/shop", "80 true")
	r.run(sites, 0)
	r.run("apply --set sites=5", 1, "file site on ", "each: gives a number", "Nothing was changed")
	r.expect("etc/shop", "80 true")
}

func TestApplyRendersOtherDelimitersNextToPlainFiles(t *testing.T) {
	t.Parallel()
	r := newTrial(t, `name: a
files:
- {name: plain, path: /plain}
- {name: marked, path: /marked, template: {delimiter: {start: "[[", end: "]]"}}}
`, "files/plain", "[[port]]\n", "files/marked", "[[port]]\n")
	r.run("apply --set port=80", 2)
	r.expect("plain", "[[port]]\n")
	r.expect("marked", "80\n")

	r.write(r.root, "plain", "edited\n")
	r.run("apply --set port=80 --diff", 2, "+[[port]]", "1 changed, 1 unchanged")
	r.expect("plain", "[[port]]\n")
}

func TestHandlerOfAKilledApplyRunsNextTime(t *testing.T) {
	t.Parallel()
	began := filepath.Join(t.TempDir(), "began")
	r := newTrial(t, `name: a
files:
- {path: /a, content: a}
- {path: /b, content: b, notify: "run echo notified >>log"}
- {path: /c, content: c, validate: [sh, -c, 'test -e $0 && exit; : >$0; exec sleep 120', '`+began+`', '%s']}
`)
	p := start(t, "apply", r.app, "--root", r.root)
	poll.Until(t, "the validation of the third file", func() bool {
		_, err := os.Stat(began)
		return err == nil
	})

	p.end(syscall.SIGKILL)
	r.expectMissing("log")
	r.run("apply", 2)
	r.expect("c", "c")
	r.expect("log", "notified\n")
	r.run("apply", 0)
}
