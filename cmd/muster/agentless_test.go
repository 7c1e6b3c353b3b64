package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestHostWithoutAgentIsReadyAndRefusesWhatNeedsOne(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, info := startDev(t, filepath.Join(dir, "dev"), "--http", testPorts(t, 1)[0], "--simulate")
	n := info.at(t, 0)

	// try runs a command, in which - stands for the environment.
	try := func(succeeds bool, line string, want ...string) {
		t.Helper()
		line = strings.ReplaceAll(line+" -O "+info.Organization, " - ", " -E "+info.Environment+" ")
		out, errs, code := muster(t, n.as(info.Admin.PasswordFile, strings.Fields(line)...)...)

		// A table wraps its last column at a place that depends on the length of the machine's random address.
		unwrapped := strings.Join(strings.Fields(out+errs), " ")
		for _, w := range append(want, "") {
			if (code == exitDone) != succeeds || !strings.Contains(unwrapped, w) {
				t.Errorf("muster %s: status %d, expected %q in:\n%s%s", line, code, w, out, errs)
				return
			}
		}
	}

	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil || os.WriteFile(path, []byte(text), 0o600) != nil {
			t.Fatalf("cannot write %s", path)
		}

		return path
	}

	const none = "it has no agent (provision.agent is none)"
	try(true, "platform create lab --driver libvirt")
	try(true, "distribution create win --flavor windows --setting image=win.qcow2")
	try(true, "distribution create linux --flavor cloud-init --setting image=any")
	try(true, "application create -f "+write("web.yaml", "{name: web, packages: [{name: nginx}]}"))
	try(false, "host create win1 --platform lab --distribution win --install web -", none)
	try(true, "host create win1 --platform lab --distribution win -")
	try(false, "host install win1 web -", none)
	try(true, "machine provision win1 --wait -")
	try(true, "host list -o wide -", "no-agent", "READY")
	try(true, "host list -q state:no-agent -", "win1")
	try(true, "machine show win1 -", "RUNNING", "None")

	for _, line := range []string{
		"host install win1 web", "host reapply win1", "drift reapply win1",
		"machine upgrade-agent win1", "machine token win1",
		"machine fetch win1 /etc/motd", "machine image win1 gold",
	} {
		try(false, line+" -", none)
	}

	try(false, "host role create all -q * --install web", none)
	try(true, "host role create web -q label.tier:web --install web")
	try(false, "host label win1 tier=web -", none)
	try(true, "host role create named -q name:shop* --install web")
	try(false, "host create shop1 --distribution win -", none, "selector")
	site := "site: s\norganization: " + info.Organization + "\nenvironments: {" + info.Environment + ": {}}\n" +
		"applications: {web: {packages: [{name: nginx}]}}\nhosts:\n  " + info.Environment + "/win1: {applications: [web]}\n"
	try(false, "apply -f "+filepath.Dir(write("site/muster.yaml", site)), none)
	try(true, "host install web -q name:win1 --yes --wait", "skipped", none)
	try(true, "host reapply -q name:win1 --yes --wait", "skipped", none)
	try(true, "setting set color red --host win1 --wait -")
	try(true, "machine stop -q name:win1 --yes --wait")
	try(true, "host list -", "no-agent", "its machine is STOPPED")
	try(true, "machine start win1 --wait -")
	try(true, "machine console win1 -", "Simulated machine win1")
	try(true, "machine destroy win1 -")

	// The distribution changes under a host that has an application.
	try(true, "host create web1 --platform lab --distribution linux --install web -")
	try(false, "host distribution set web1 win -", none)
	try(true, "setting set provision.agent nope --distribution linux")
	try(false, "machine provision web1 -", "use install or none")
	try(true, "setting set provision.agent none --distribution linux")
	try(false, "machine provision web1 -", none, "uninstall it")
	try(false, "host clone web1 -", none)
	try(true, "organization export "+info.Organization+" --file "+dir+
		"/all.muster --passphrase-file "+write("pass", "a long passphrase"))
	try(false, "organization import "+dir+"/all.muster --name copy --passphrase-file "+dir+"/pass", none)

	try(true, "distribution create bare --setting image=any --setting provision.agent=none")
	try(true, "host create bare1 --platform lab --distribution bare -")
	try(false, "machine provision bare1 -", "has no file that does so")
}
