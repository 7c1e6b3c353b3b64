package agent

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// installPaths installs an application with the file /f and the directory /d, and returns a function that restarts the
// agent and edits their attributes. The attribute "fail" makes the change roll back.
func (r *editRig) installPaths(name, attributes string) (edit func(attributes string)) {
	const template = `"mode": "${APP.mode!''}", "owner": "${APP.owner!''}", "group": "${APP.group!''}"`
	r.w.App(strings.ReplaceAll(`{"format": 2, "name": "APP", "risky": true,
		"parameters": [{"key": "APP", "value": {`+attributes+`}}],
		"directories": [{"name": "d", "path": "/d", `+template+`}],
		"files": [{"name": "f", "path": "/f", "content": "x", `+template+`},
			{"name": "z", "path": "/z", "content": "x", "owner": "${APP.fail!''}"}]}`, "APP", name))
	r.w.Do(r.w.Install(r.w.HostID, name))
	r.work()
	return func(attributes string) {
		r.perform(operation{kind: "restart"})
		r.set(name, "{"+attributes+"}")
	}
}

// expectPaths checks /f and /d. format receives the mode, the UID and the GID.
func (r *editRig) expectPaths(format, file, directory string) {
	r.w.T.Helper()
	for name, want := range map[string]string{"/f": file, "/d": directory} {
		var info syscall.Stat_t
		r.w.Must(syscall.Stat(r.root+name, &info))
		if got := fmt.Sprintf(format, info.Mode&0o7777, info.Uid, info.Gid); got != want {
			r.w.T.Fatalf("%s has %s, want %s after\n%s", name, got, want, &r.log)
		}
	}
}

func (r *editRig) expectModes(file, directory string) {
	r.w.T.Helper()
	r.expectPaths("%[1]o", file, directory)
}

func TestAddedModeIsRevertedOnce(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		edit := r.installPaths("one", "")
		edit(`"mode": "777"`)
		edit(`"mode": "770"`)
		edit("")
		r.expectModes("644", "755")

		r.w.Must(os.Chmod(r.root+"/f", 0o600))
		r.perform(operation{kind: "reapply"})
		edit(`"mode": "777"`)
		edit("")
		r.expectModes("600", "755")
	})
}

func TestModeThatWasAlwaysDeclaredStays(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.editByHand("/f")
		edit := r.installPaths("one", `"mode": "750"`)
		edit(`"mode": "700"`)
		edit("")
		r.expectModes("700", "700")
	})
}

func TestAddedModeStaysWhileAnApplicationDeclaresIt(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		editOne := r.installPaths("one", "")
		editOne(`"mode": "700"`)
		editTwo := r.installPaths("two", "")
		r.expectModes("700", "700")
		editTwo(`"mode": "700"`)
		editOne("")
		r.expectModes("700", "700")
		editTwo("")
		r.expectModes("644", "755")
	})
}

func TestRolledBackEditNeitherAddsNorDropsAMode(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		edit := r.installPaths("one", "")
		edit(`"mode": "777", "fail": "yes"`)
		r.expectModes("644", "755")
		r.w.Must(os.Chmod(r.root+"/f", 0o600))
		edit(`"mode": "777"`)
		edit(`"fail": "yes"`)
		r.expectModes("777", "777")
		edit("")
		r.expectModes("600", "755")
	})
}

func TestAddedOwnerIsRevertedUnlessTheAccountIsGone(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("only root can change owners")
	}

	withEditRig(t, func(r *editRig) {
		const added = `"owner": "7", "group": "8", "mode": "700"`
		edit := r.installPaths("one", "")
		r.w.Must(os.WriteFile(r.root+"/etc/passwd", []byte("old:x:5:5::/:/bin/sh\n"), 0o644))
		r.w.Must(os.Chown(r.root+"/f", 5, 6))
		r.w.Must(syscall.Chmod(r.root+"/f", 0o4777))
		edit(added)
		edit("")
		r.expectPaths("%o %d:%d", "4777 5:6", "755 0:0")

		// The earlier owner has chosen that mode, and must not decide who can act as another account.
		edit(added)
		r.w.Must(os.WriteFile(r.root+"/etc/passwd", nil, 0o644))
		edit("")
		r.expectPaths("%o %d:%d", "755 7:6", "755 0:0")
		r.w.Expect("READY IN_SYNC")
	})
}

func TestAddedAttributeIsRevertedAfterARename(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		const entry = `{"collection": "hosts", "name": "db", "attributes": {"name": "db", "addresses": ["10.0.0.1"]%s}}`
		r.describe(fmt.Sprintf(entry, ""))
		r.perform(operation{kind: "install"})
		r.describe(fmt.Sprintf(entry, `, "aliases": ["added"]`))
		r.work()

		r.name = "renamed"
		r.describe(fmt.Sprintf(entry, ""))
		r.work()
		if got := r.shell("tail -1 etc/hosts"); got != "10.0.0.1\tdb\n" {
			r.w.T.Errorf("/etc/hosts has %q after\n%s", got, &r.log)
		}
	})
}

// A site renames an application by replacing it with a new one.
func TestAddedModeIsRevertedAfterItsApplicationIsReplaced(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		edit := r.installPaths("one", "")
		edit(`"mode": "777"`)
		r.w.App(`{"format": 2, "name": "two", "parameters": [{"key": "mode", "value": "777"}],
			"files": [{"name": "f", "path": "/f", "content": "x", "mode": "${mode}"}],
			"directories": [{"name": "d", "path": "/d"}]}`)
		r.w.Do(func(tx *state.Tx) error {
			r.w.Must(r.w.Install(r.w.HostID, "two")(tx))
			return orchestrate.UninstallApplication(tx, r.w.Org, r.w.HostID, "one", delivery.Trigger{})
		})
		r.work()
		r.expectModes("777", "755")
		r.set("mode", `""`)
		r.expectModes("644", "755")
	})
}

// shell runs a script in the machine's root directory, and returns its output.
func (r *editRig) shell(script string) string {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = r.root
	output, err := cmd.CombinedOutput()
	if err != nil {
		r.w.T.Fatalf("%v: %s after\n%s", err, output, &r.log)
	}

	return string(output)
}

func TestAddedAttributesOfLinksArchivesAndCheckoutsAreReverted(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("only root can change owners")
	}

	withEditRig(t, func(r *editRig) {
		edit := func(owner, revision, want string) {
			r.describe(fmt.Sprintf(`{"collection": "links", "name": "l", "attributes": {"path": "/l", "target": "x"%s}},
				{"collection": "archives", "name": "a", "attributes": {"path": "/a", "source": "/var/shop-1.tar"%[1]s}},
				{"collection": "git", "name": "g", "attributes": {"path": "/g", "url": %q%s}}`, owner, r.repository, revision))
			r.work()
			if got := r.shell("echo $(stat -c %u:%g l a a/run; git -C g branch --show-current)"); got != want+"\n" {
				r.w.T.Fatalf("got %q, want %q after\n%s", got, want, &r.log)
			}
		}

		r.shell("cd " + r.makeRepository() + "; git branch -M main; git branch other")
		r.perform(operation{kind: "install"})
		edit("", "", "0:0 0:0 0:0 main")
		edit(`, "owner": "7", "group": "8"`, `, "revision": "other"`, "7:8 7:8 7:8 other")
		edit("", "", "0:0 0:0 0:0 main")
		r.w.Expect("READY IN_SYNC")
	})
}

func TestAddedAttributesOfPermissionsAreRevertedForEachPath(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("only root can change owners")
	}

	withEditRig(t, func(r *editRig) {
		edit := func(added, want string) {
			r.describe(`{"collection": "permissions", "name": "p", "attributes": {"path": "/p", "group": "8"` + added + `}}`)
			r.work()
			if got := r.shell("echo $(stat -c %u:%g:%a p p/key p/run)"); got != want+"\n" {
				r.w.T.Fatalf("got %q, want %q after\n%s", got, want, &r.log)
			}
		}

		const before = "0:8:750 0:0:600 0:0:755"
		r.shell("mkdir -m 750 p; touch p/key p/run; chmod 600 p/key; chmod 755 p/run")
		r.perform(operation{kind: "install"})
		edit("", before)
		edit(`, "mode": "755"`, "0:8:755 0:0:600 0:0:755")
		edit("", before)
		edit(`, "mode": "755", "owner": "7", "recursive": true`, "7:8:755 7:8:755 7:8:755")
		edit("", before)
		r.w.Expect("READY IN_SYNC")
	})
}
