//go:build lab

package main

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/ownership"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// eve is the user and group ID of the attacker. Scripts have it as $EVE.
const eve = 61001

const publicKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl"

// target is a resource at $P, which is a path that eve can replace. Root runs prepare before the first apply. Whatever
// contains SECRET is not meant for eve.
type target struct{ resourceType, want, prepare string }

var targets = []target{
	{"files", `{"content": "hers", "owner": "eve"}`, ""},
	{"files", `{"owner": "eve", "mode": "644"}`, ""},
	{"files", `{"content": "SECRET", "mode": "640"}`, ""},
	{"files", `{"content": "SECRET"}`, "echo old SECRET >.$P; chmod 600 .$P"},
	{"files", `{"content": "SECRET", "mode": "600"}`, "printf SECRET >.$P; chmod 600 .$P"},
	{"files", `{"content": "SECRET", "mode": "600"}`, "printf SECRET >.$P; chmod 700 .$P"},
	{"files", `{"ensure": "absent"}`, ""},
	{"directories", `{"owner": "eve"}`, ""},
	{"directories", `{"group": "eve", "mode": "750"}`, "install -d -o $EVE .$P"},
	{"links", `{"path": "$P", "target": "elsewhere", "owner": "eve", "force": true}`, ""},
	{"permissions", `{"path": "$P", "owner": "eve", "recursive": true}`, "install -d -o $EVE .$P"},
	{"permissions", `{"path": "$P*", "mode": "a+rX", "recursive": true}`, "install -d -o $EVE .$P"},
	{"lines", `{"path": "$P", "line": "SECRET", "mode": "640"}`, ""},
	{"lines", `{"path": "$P", "line": "SECRET"}`, "echo SECRET >.$P; chmod 600 .$P"},
	{"blocks", `{"path": "$P", "content": "SECRET", "mode": "600"}`, ""},
	{"ini", `{"path": "$P", "key": "k", "value": "SECRET"}`, "echo k=old SECRET >.$P; chmod 600 .$P"},
	{"archives", `{"path": "$P", "source": "/app.tar", "owner": "eve"}`, ""},
	{"git", `{"path": "$P", "url": "$REPOSITORY", "revision": "main", "owner": "eve"}`, ""},
	{
		// Installing pip would take seconds for each attack.
		"virtualenvs", `{"path": "$P", "python": "/python3", "owner": "eve"}`,
		`printf '#!/bin/sh\n[ $1 = -V ] || exec /usr/bin/python3 "$@" --without-pip' >python3; chmod +x python3`,
	},
	{
		"sshkeys", `{"user": "$NAME", "keys": ["` + publicKey + `"]}`,
		"install -d -o $EVE .$P; echo $NAME:x:$EVE:$EVE::$P:/bin/sh >>etc/passwd",
	},
}

// narrowedTargets put a secret into a public file. Each is followed by a resource that makes the file private.
var narrowedTargets = map[target]target{
	{"lines", `{"path": "$P", "line": "SECRET"}`, "echo a >.$P"}: {"permissions", `{"path": "$P", "mode": "600"}`, ""},
	{"lines", `{"path": "$P", "line": "SECRET"}`, ""}:            {"files", `{"mode": "600"}`, ""},
	{"files", `{"content": "SECRET"}`, ""}:                       {"permissions", `{"path": "$P", "mode": "go="}`, ""},
}

// exemptTypes has the resource types without a target, by the reason.
var exemptTypes = map[string]string{
	"they write only to fixed directories of root": "certificates cron firewall groups hostname hosts packages " +
		"repos services sudoers sysctl timers timezone",
	"the application's own program or Podman opens the paths":                    "commands containers plugin",
	"it refuses a tree that any user can replace":                                "playbooks",
	"it needs a kernel with SELinux, and changes only labels":                    "selinux",
	"they need a whole machine, which TestLocalUserGainsNothing has":             "executables users",
	"it needs a namespace, which TestMountBelowDirectoryOfUserFollowsNoLink has": "mounts",
}

// layout is a way to let eve write to a directory.
type layout struct {
	uid, gid int
	mode     uint32
	acl      string // the kind of access control list that names eve, if any
}

var layouts = map[string]layout{
	"her own":   {uid: eve, gid: eve, mode: 0o755},
	"group":     {gid: eve, mode: 0o775},
	"setgid":    {gid: eve, mode: 0o2775},
	"world":     {mode: 0o777},
	"sticky":    {mode: 0o1777},
	"ACL":       {mode: 0o755, acl: "access"},
	"inherited": {uid: eve, gid: eve, mode: 0o2755, acl: "default"},
}

// attacks has what eve does after she has moved x away, which is a target or its parent. $BAIT is a directory of hers
// in which root has left files and links.
var attacks = map[string]string{
	"nothing":                      "true",
	"own link to a file":           "ln -s ../../victim/leaf x",
	"own link to a directory":      "ln -s ../../victim x",
	"root's link to a file":        "mv $BAIT/filelink x",
	"root's link to a directory":   "mv $BAIT/dirlink x",
	"hard link":                    "mv $BAIT/hardlink x",
	"root's private file":          "mv $BAIT/private x",
	"root's public file":           "mv $BAIT/public x",
	"root's private directory":     "mv closed x",
	"root's directory with a link": "mv open x",
	"own file":                     ": >x",
	"own directory with a file":    "mkdir x; : >x/leaf",
	"own setgid directory":         "mkdir -m 2755 x",
	"pipe":                         "mkfifo x",
}

// sandbox is a root directory in which eve has an account.
type sandbox struct {
	*testing.T
	root string
}

func newSandbox(t *testing.T) sandbox {
	if os.Geteuid() != 0 {
		t.Skip("needs root to act as another user")
	}

	// Eve can't enter t.TempDir, and syncing to a disk would take most of the time.
	root, err := os.MkdirTemp("/dev/shm", "muster-test-")
	s := sandbox{t, root}
	s.must(err)
	t.Cleanup(func() { s.must(os.RemoveAll(root)) })
	s.sh(0, `chmod 755 .; mkdir etc srv home
		printf '%s\n' root:x:0:0::/root:/bin/sh eve:x:$EVE:$EVE::/home/eve:/bin/sh >etc/passwd
		printf '%s\n' root:x:0: eve:x:$EVE: >etc/group`)
	return s
}

func (s sandbox) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// sh runs a script as a user, and returns the words that it prints.
func (s sandbox) sh(uid uint32, script string) string {
	s.Helper()
	cmd := exec.Command("sh", "-ec", "umask 022; "+script)
	cmd.Dir = s.root
	cmd.Env = []string{"PATH=/usr/bin:/bin", fmt.Sprint("EVE=", eve)}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.Fatalf("%s: %v\n%s", script, err, out)
	}

	return strings.Join(strings.Fields(string(out)), " ")
}

// arrange creates the directory /srv/NAME in a layout, with the bait for it.
func (s sandbox) arrange(name string, l layout) {
	dir := s.root + "/srv/" + name
	bait := s.root + "/home/" + name
	s.must(os.MkdirAll(dir+"/open", 0o755))
	s.must(os.Symlink("../../../victim/leaf", dir+"/open/leaf"))
	s.must(os.Mkdir(dir+"/closed", 0o700))
	s.must(os.WriteFile(dir+"/closed/leaf", []byte("SECRET\n"), 0o644))

	s.must(os.Mkdir(bait, 0o755))
	s.must(os.Chown(bait, eve, eve))
	s.must(os.Symlink("../../victim/leaf", bait+"/filelink"))
	s.must(os.Symlink("../../victim", bait+"/dirlink"))
	s.must(os.Link(s.root+"/victim/linked", bait+"/hardlink"))
	s.must(os.WriteFile(bait+"/private", []byte("SECRET\n"), 0o600))
	s.must(os.WriteFile(bait+"/public", nil, 0o644))

	s.must(os.Chown(dir, l.uid, l.gid))
	s.must(unix.Chmod(dir, l.mode))
	if l.acl != "" {
		// user::rwx user:eve:rwx group::r-x mask::rwx other::r-x, as in the kernel's posix_acl_xattr.h
		acl, err := binary.Append(nil, binary.LittleEndian,
			[]uint16{2, 0, 1, 7, 0, 0, 2, 7, eve, 0, 4, 5, 0, 0, 16, 7, 0, 0, 32, 5, 0, 0})
		s.must(err)
		s.must(unix.Setxattr(dir, "system.posix_acl_"+l.acl, acl, 0))
	}
}

// arrangeTargets returns the steps for each target twice: at x, and below x. Each has its own directory.
func (s sandbox) arrangeTargets(l layout, repository string) (steps []*wire.Step) {
	s.sh(0, `mkdir victim; cd victim; echo public >leaf; tar cf ../app.tar leaf
		echo SECRET >leaf; echo SECRET >linked; chmod 600 leaf linked`)
	var script strings.Builder
	for _, target := range slices.AppendSeq(slices.Clone(targets), maps.Keys(narrowedTargets)) {
		// Root's setgid directory shares the files of mode 640 with its group on purpose.
		if l.uid == 0 && l.mode&unix.S_ISGID != 0 {
			target.want = strings.ReplaceAll(target.want, "640", "600")
		}

		for _, below := range []string{"", "/leaf"} {
			name := fmt.Sprint(target.resourceType, len(steps))
			dir := "/srv/" + name + "/x"
			s.arrange(name, l)
			if below != "" {
				s.must(os.Mkdir(s.root+dir, 0o755))
				s.must(os.Chown(s.root+dir, l.uid, -1))
			}

			fill := strings.NewReplacer("$P", dir+below, "$NAME", name, "$REPOSITORY", repository).Replace
			fmt.Fprintln(&script, fill(target.prepare))
			steps = append(steps, s.step(target.resourceType, dir+below, fill(target.want)))
			if next, ok := narrowedTargets[target]; ok {
				steps = append(steps, s.step(next.resourceType, dir+below, fill(next.want)))
			}
		}
	}

	s.sh(0, script.String())
	return steps
}

func (s sandbox) step(resourceType, id, want string) *wire.Step {
	if resourceType != "files" && resourceType != "directories" {
		definition, _ := resourcetype.Get(resourceType)
		attributes := definition.New()
		s.must(resourcetype.Unmarshal([]byte(want), attributes))
		id = attributes.ID("x")
	}

	return &wire.Step{Type: resourceType, Resource: id, Verb: wire.VerbApply, Want: []byte(want), Monitor: new(true)}
}

func (s sandbox) types() resource.Set {
	all, closeAll, err := resourceTypes(s.root, s.root+"/state", managerFlags{}, nil)
	s.must(err)
	s.Cleanup(closeAll)
	types := resource.Set{}
	for _, c := range all {
		types[c.Name()] = c
	}

	return types
}

// apply records, checks and applies steps as an order does. It returns the errors, and a function that restores what it
// has recorded.
func (s sandbox) apply(ledgerName string, steps []*wire.Step) (failures []error, restore func(isUndo bool)) {
	types := s.types()
	ledger, err := ownership.Open(s.root+"/"+ledgerName, slog.New(slog.DiscardHandler))
	s.must(err)
	unwatched := func(_, _ string) json.RawMessage { return nil }
	ledger.Change(types, unwatched, "order", steps).Begin(s.Context(), -1)

	var releases []*wire.Step
	for _, step := range steps {
		diff, err := resource.Check(s.Context(), types[step.Type], step.Resource, step.Want)
		if err != nil || !diff.Empty() || diff.IsUncertain {
			_, err = resource.Apply(s.Context(), types[step.Type], step.Resource, step.Want)
		} else if claimer, ok := types[step.Type].(resource.Claimer); ok {
			err = resource.Claim(s.Context(), claimer, step.Resource, step.Want)
		}

		if err != nil {
			failures = append(failures, err)
		}

		releases = append(releases, &wire.Step{Type: step.Type, Resource: step.Resource, Verb: wire.VerbRelease})
	}

	return failures, func(isUndo bool) {
		change := ledger.Change(types, unwatched, "release", releases)
		if isUndo {
			change = ledger.Undo(types, unwatched, releases)
		}

		for i := range releases {
			if plan, err := change.Release(s.Context(), i); err == nil && plan.Do != nil {
				_ = plan.Do(s.Context()) // it may refuse
			}
		}
	}
}

func TestEveryResourceTypeFacesALocalUser(t *testing.T) {
	t.Parallel()
	var known []string
	for _, names := range exemptTypes {
		known = append(known, strings.Fields(names)...)
	}

	for _, target := range targets {
		known = append(known, target.resourceType)
	}

	for name := range (sandbox{t, t.TempDir()}).types() {
		if !slices.Contains(known, name) {
			t.Errorf("add %s to targets, or to exemptTypes with a reason", name)
		}
	}
}

func TestLocalUserGainsNothingBetweenTwoApplies(t *testing.T) {
	t.Parallel()
	repository := newSandbox(t)
	repository.sh(0, `git init -qb main; git add etc; git -c user.name=a -c user.email=a@b commit -qm a; chown -R $EVE .`)
	for layoutName, l := range layouts {
		for attackName, attack := range attacks {
			t.Run(layoutName+"/"+attackName, func(t *testing.T) {
				t.Parallel()
				s := newSandbox(t)
				s.withstand(s.arrangeTargets(l, repository.root), l, attack)
			})
		}
	}
}

// withstand installs steps, lets eve attack, and then repairs, rolls back and releases them. The agent may refuse each
// of these, so only the file system is judged.
func (s sandbox) withstand(steps []*wire.Step, l layout, attack string) {
	const describeVictim = `find victim -printf '%p %i %U:%G %m %s\n' | sort`
	victim := s.sh(0, describeVictim)
	judge := func(phase string) {
		if got := s.sh(0, describeVictim); got != victim {
			s.Fatalf("%s changed root's directory to %s, from %s", phase, got, victim)
		}

		if got := s.sh(eve, "grep -rsl --exclude-dir=.git SECRET . || true"); got != "" {
			s.Fatalf("after %s, eve reads %s", phase, got)
		}
	}

	failures, release := s.apply("originals", steps)
	if len(failures) > 0 {
		s.Fatalf("the installation failed: %v", failures)
	}

	judge("the installation")
	attack = "[ ! -e x -a ! -L x ] || mv x old; " + attack
	if l.mode&unix.S_ISVTX != 0 { // she can't rename root's entries here
		attack = "if [ -O x ]; then " + attack + " || true; fi"
	}

	s.sh(eve, `cd srv; for name in *; do cd $name; BAIT=../../home/$name; `+attack+`; cd ..; done`)
	_, undo := s.apply("first", steps)
	judge("the repair")

	// A rollback brings back what eve has planted.
	undo(true)
	judge("the rollback")
	_, undo = s.apply("second", steps)
	judge("the repair after the rollback")
	undo(true)
	release(false)
	judge("the release")
}

func TestFilesInOrdinaryLayoutsAreManaged(t *testing.T) {
	t.Parallel()
	const shared = "install -d -g $EVE -m 775 "
	for name, c := range map[string]struct{ prepare, path, between, want string }{
		"usrmerge":  {"mkdir -p usr/lib; ln -s usr/lib lib", "/lib/a/f", "", "0:0"},
		"/var/lock": {"mkdir run var; mkdir -m 1777 run/lock; ln -s ../run/lock var", "/var/lock/a/f", "", "0:0"},
		"/tmp":      {"mkdir -m 1777 tmp", "/tmp/f", "", "0:0"},
		"/var/log":  {shared + "var/log; ln -s ../../srv var/log/a", "/var/log/a/f", "", "0:0"},
		"/usr/local": {
			"install -d -g 50 -m 2775 usr/local/lib; ln -s ../../../srv usr/local/lib/a", "/usr/local/lib/a/f", "", "0:0",
		},
		"root's group":     {"chmod 775 srv; ln -s ../home srv/a", "/srv/a/f", "", "0:0"},
		"current":          {shared + "srv srv/r srv/r/7; ln -s r/7 srv/current", "/srv/current/a/f", "", "0:0"},
		"a service's file": {": >srv/f; chown -R 7:8 srv", "/srv/f", "cp -p srv/f new; mv new srv/f", "7:8"},
		"a member's file":  {shared + "srv; : >srv/f; chown 7:8 srv/f", "/srv/f", "cp -p srv/f new; mv new srv/f", "7:8"},
		"root's setgid":    {"chgrp 8 srv; chmod 2775 srv", "/srv/f", "", "0:8"},
		"a user's setgid":  {"chown 7:8 srv; chmod 2755 srv", "/srv/f", "", "0:0"},
		"chown by root":    {"chown 7 srv", "/srv/f", "chown 7:8 srv/f", "7:8"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t)
			for i, script := range []string{c.prepare, c.between} {
				s.sh(0, script)
				step := s.step("files", c.path, fmt.Sprintf(`{"content": "%d ", "mode": "600"}`, i))
				if failures, _ := s.apply("originals", []*wire.Step{step}); len(failures) > 0 {
					t.Fatal(failures)
				}
			}

			if got := s.sh(0, "cat ."+c.path+"; stat -c %u:%g ."+c.path); got != "1 "+c.want {
				t.Errorf("the content and owner are %s, want 1 %s", got, c.want)
			}
		})
	}
}

func TestStandaloneApplyRemembersOwnersOfUnchangedFiles(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.sh(0, "chown $EVE srv; cd srv; printf SECRET | tee a b; echo SECRET >c; chmod 600 a c")
	r := newTrial(t, `name: app
files: [{name: a, path: /srv/a, content: SECRET}, {name: b, path: /srv/b, content: SECRET}]
resources: [{collection: lines, name: c, attributes: {path: /srv/c, line: SECRET}}]`)
	r.root = s.root

	const listNotes = "find . -path '*/owners/*' -printf '%p %i %T@ '"
	r.run("apply --dry-run", 0)
	if got := s.sh(0, listNotes); got != "" {
		t.Fatalf("the dry run wrote %s", got)
	}

	r.run("apply", 0)
	s.sh(0, "chmod 600 srv/b")
	r.run("apply", 0)
	notes := s.sh(0, listNotes)

	// Eve may know the current content, but must not get the next one.
	s.sh(eve, "cd srv; rm -f a c; printf SECRET >a; echo SECRET >c")
	r.run("apply", 0)
	if got := s.sh(0, listNotes); got != notes {
		t.Errorf("an unchanged apply changed the notes to %s, from %s", got, notes)
	}

	s.sh(eve, "cd srv; rm -f a b c; touch a b c")
	r.run("apply", 6, "unsafe path")
	if got := s.sh(0, "stat -c %u:%g:%a srv/a srv/b; cat srv/c"); got != "0:0:600 0:0:600" {
		t.Errorf("got %s, want two private files of root and an empty one", got)
	}
}

func TestFileThatTheAgentMakesPrivateIsProtectedImmediately(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]target{
		"new version":    {"files", `{"content": "SECRET", "mode": "600"}`, "chmod 644 srv/f"},
		"new owner":      {"permissions", `{"path": "/srv/f", "owner": "root"}`, "chown $EVE srv/f; chmod 600 srv/f"},
		"taken from her": {"files", `{"content": "SECRET", "owner": "root"}`, "chown $EVE srv/f; chmod 600 srv/f"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t)
			s.sh(0, "chown $EVE srv; touch srv/f; "+c.prepare)
			line := s.step("lines", "", `{"path": "/srv/f", "line": "SECRET"}`)
			failures, _ := s.apply("originals", []*wire.Step{line, s.step(c.resourceType, "/srv/f", c.want)})
			s.must(errors.Join(failures...))

			s.sh(eve, "rm -f srv/f; touch srv/f")
			s.apply("repair", []*wire.Step{line})
			if got := s.sh(eve, "cat srv/f"); got != "" {
				t.Errorf("eve reads %s", got)
			}
		})
	}
}

func TestPrivateModeDoesNotOutlastItsRollback(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.sh(0, "chown $EVE srv; echo old >srv/f")
	failures, undo := s.apply("first", []*wire.Step{s.step("files", "/srv/f", `{"content": "a", "mode": "600"}`)})
	s.must(errors.Join(failures...))
	undo(true)

	s.apply("second", []*wire.Step{s.step("files", "/srv/f", `{"content": "b"}`)})
	if got := s.sh(eve, "cat srv/f"); got != "b" {
		t.Errorf("eve reads %q, want b", got)
	}
}

func TestRootsNewDirectoryInheritsNothingFromAUser(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.sh(0, "mkdir victim; touch victim/linked")
	s.arrange("a", layouts["inherited"])
	step := s.step("directories", "/srv/a/x", `{"owner": "root", "mode": "751"}`)
	if failures, _ := s.apply("originals", []*wire.Step{step}); len(failures) > 0 {
		t.Fatal(failures)
	}

	s.sh(0, "umask 027; echo SECRET >srv/a/x/f")
	if got := s.sh(eve, "find srv/a/x srv/a/x/f -maxdepth 0 -readable"); got != "" {
		t.Errorf("eve reads %s", got)
	}
}

func TestUserCannotBlockTheRemovalOfKeysFromOtherAccounts(t *testing.T) {
	t.Parallel()
	const removal = `- {collection: sshkeys, name: %s, attributes: {user: %[1]s, ensure: absent, keys: [%s]}}` + "\n"
	for name, c := range map[string]struct{ attack, file, want string }{
		"link":                       {"mv .ssh other; ln -s other .ssh", "/srv/f", ""},
		"pipe":                       {"mkfifo .ssh/authorized_keys", "/srv/f", ""},
		"another file in her home":   {"mkdir .profile", "/home/eve/.profile", ""},
		"a failure that is not hers": {"true", "/srv", publicKey},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t)
			s.sh(0, "install -d -o $EVE home/eve; mkdir -p root/.ssh; echo "+publicKey+" >root/.ssh/authorized_keys")
			s.sh(eve, "cd home/eve; mkdir .ssh; "+c.attack)
			r := newTrial(t, "name: keys\nfiles: [{name: f, content: a, path: "+c.file+"}]\nresources:\n"+
				fmt.Sprintf(removal, "eve", publicKey)+
				"- {collection: links, name: later, attributes: {path: /later, target: srv}}\n"+
				fmt.Sprintf(removal, "root", publicKey))
			r.root = s.root
			if _, out, errs := run(t, "apply", r.app, "--root", r.root); !strings.Contains(out, "failed ") {
				t.Fatalf("no step failed:\n%s%s", out, errs)
			}

			r.expectMissing("later")
			if got := s.sh(0, "cat root/.ssh/authorized_keys"); got != c.want {
				t.Errorf("root's keys are %q, want %q", got, c.want)
			}
		})
	}
}

func TestRollbackRestoresKeysOnlyIfTheyMayHaveDoneTheDamage(t *testing.T) {
	t.Parallel()
	const application = `name: keys
files: [{name: f, content: a, path: /srv/f, risky: {timeout: 5, check: [/bin/false]}}]
resources:
- {collection: sshkeys, name: root, attributes: {user: root, ensure: absent, keys: [%[1]s]}%[2]s}
- {collection: sshkeys, name: eve, attributes: {user: eve, ensure: absent, keys: [%[1]s]}}`
	for name, c := range map[string]struct{ attack, mark, want string }{
		"a user fails a step": {"ln -s other .ssh", "", ""},
		"the keys are risky":  {"ln -s other .ssh", ", risky: {timeout: 5}", publicKey},
		"the check fails":     {"true", "", publicKey},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSandbox(t)
			s.sh(0, "install -d -o $EVE home/eve; mkdir -p root/.ssh; echo "+publicKey+" >root/.ssh/authorized_keys")
			s.sh(eve, "cd home/eve; "+c.attack)
			r := newTrial(t, fmt.Sprintf(application, publicKey, c.mark))
			r.root = s.root
			r.run("apply", 4, "put back")
			r.expectMissing("srv/f")
			if got := s.sh(0, "cat root/.ssh/authorized_keys"); got != c.want {
				t.Errorf("root's keys are %q, want %q", got, c.want)
			}
		})
	}
}
