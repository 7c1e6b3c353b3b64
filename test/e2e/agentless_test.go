package e2e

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
		line = strings.ReplaceAll(line+" --org "+info.Organization, " - ", " --env "+info.Environment+" ")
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
	try(true, "app create -f "+write("web.yaml", "{name: web, packages: [{name: nginx}]}"))
	try(false, "host create win1 --platform lab --distribution win --app web -", none)
	try(true, "host create win1 --platform lab --distribution win -")
	try(false, "app install web win1 - --detach", none)
	try(true, "machine provision win1 -")
	try(true, "host list -o wide -", "no-agent", "READY")
	try(true, "host list -l state:no-agent -", "win1")
	try(true, "machine show win1 -", "RUNNING", "None")

	for _, line := range []string{
		"app install web win1 --detach", "host reapply win1 --detach", "drift reapply win1 --detach",
		"agent upgrade win1 --detach", "token create --machine win1",
		"host inspect win1 /etc/motd", "machine image win1 gold --detach",
	} {
		try(false, line+" -", none)
	}

	try(false, "role create all -l * --app web --detach", none)
	try(true, "role create web -l label.tier:web --app web --detach")
	try(false, "host label win1 tier=web - --detach", none)
	try(true, "role create named -l name:shop* --app web --detach")
	try(false, "host create shop1 --distribution win -", none, "selector")
	site := "site: s\norganization: " + info.Organization + "\nenvironments: {" + info.Environment + ": {}}\n" +
		"applications: {web: {packages: [{name: nginx}]}}\nhosts:\n  " + info.Environment + "/win1: {applications: [web]}\n"
	try(false, "apply "+filepath.Dir(write("site/muster.yaml", site))+" --yes --detach", none)
	try(false, "app install web -l name:win1 --yes", "skipped", none)
	try(false, "host reapply -l name:win1 --yes", "skipped", none)
	try(true, "setting set color red --host win1 -")
	try(true, "machine stop -l name:win1 --yes")
	try(true, "host list -", "no-agent", "its machine is STOPPED")
	try(true, "machine start win1 -")
	try(true, "machine console win1 -", "Simulated machine win1")
	try(true, "machine destroy win1 --yes -")

	// The distribution changes under a host that has an application.
	try(true, "host create web1 --platform lab --distribution linux --app web -")
	try(false, "host edit web1 --distribution win -", none)
	try(true, "setting set provision.agent nope --distribution linux --detach")
	try(false, "machine provision web1 - --detach", "use install or none")
	try(true, "setting set provision.agent none --distribution linux --detach")
	try(false, "machine provision web1 - --detach", none, "uninstall it")
	try(false, "host create - --from web1", none)
	try(true, "export --with-secrets "+dir+"/all")
	_, errs, code := muster(t, n.as(info.Admin.PasswordFile, "apply", dir+"/all", "--org", "copy", "--yes", "--detach")...)
	if code == exitDone || !strings.Contains(errs, none) {
		t.Errorf("applying a copy: status %d, expected %q in:\n%s", code, none, errs)
	}

	try(true, "distribution create bare --setting image=any --setting provision.agent=none")
	try(true, "host create bare1 --platform lab --distribution bare -")
	try(false, "machine provision bare1 - --detach", "has no file that does so")
}
