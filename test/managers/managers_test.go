//go:build lab

package managers

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/ownership"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/packages"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
)

const absent = `{"ensure":"absent"}`

func TestPackageManagers(t *testing.T) {
	var agent string
	if !inside() {
		requireTools(t)
		agent = filepath.Join(testenv.Programs(t), "muster-agent")
	}

	for _, manager := range []string{"dnf", "zypper", "pacman", "apt", "apk"} {
		t.Run(manager, func(t *testing.T) {
			if manager == "apk" {
				testenv.OptIn(t, "MUSTER_APK", "the path of Alpine's apk, which Debian 12 does not package")
			}

			if !inside() {
				t.Parallel()
				runInside(t, agent)
				return
			}

			m := newMachine(t, manager)
			for _, part := range []struct { // each part continues with the machine of the one before
				name string
				run  func(machine)
			}{
				{"the agent says what it chose", detection},
				{"a wrong key is refused", signatures},
				{"the agent applies an application", application},
				{"holds survive upgrades", holds},
				{"an action keeps a hold that an edit has added", addedHold},
				{"only what was asked for is removed", removals},
				{"a package goes with the plugin that it brought", recommendations},
				{"names are exact or virtual", names},
				{"a declared dependency counts as installed by hand", marks},
				{"uninstalling restores", uninstalling},
				{"an application needs one transaction", batches},
				{"a transaction outlives the agent", transactions},
				{"pacman neither upgrades in part nor trusts its cache", pacmanTraps},
				{"recommends and repository are obeyed or refused", options},
				{"a broken repository does not matter", brokenRepository},
				{"shared suite for packages", packageSuite},
				{"shared suite for repositories", repositorySuite},
				{"updates are listed and installed as planned", patching},
				{"a successor replaces its package", replacements},
				{"security updates are unknown without advisories", missingAdvisories},
				{"partly installed packages are completed", unfinishedPackages},
				{"module streams are switched and restored", moduleStreams},
			} {
				if !t.Run(part.name, func(t *testing.T) { part.run(m.with(t)) }) {
					return
				}
			}
		})
	}
}

func requireTools(t *testing.T) {
	guest.Require(t)
	for _, tool := range strings.Fields("dnf zypper rpmbuild createrepo_c pacman repo-add bsdtar gpg apt-ftparchive") {
		if _, err := exec.LookPath(tool); err != nil {
			guest.Skip(t, tool+" is not installed; run scripts/setup-lab")
		}
	}
}

func detection(m machine) {
	for _, d := range []resource.Detector{m.packages, m.repos} {
		if p := d.Provider(m.Context()); p.Name != m.manager || !strings.Contains(p.Reason, "/etc/os-release names") {
			m.Errorf("Provider = %+v", p)
		}
	}
}

func location(key, url string) string {
	return fmt.Sprintf(`{"location":"[signed-by=/srv/%s/key.asc] %s"}`, key, url)
}

// sources prints the repositories and the trusted keys.
const sources = `exec 2>/dev/null; set +e
cat /etc/apt/sources.list.d/* /etc/yum.repos.d/* /etc/zypp/repos.d/* /etc/pacman.conf /etc/apk/repositories /etc/apk/keys/*
grep -q suse /etc/os-release && rpm -qa gpg-pubkey
grep -q arch /etc/os-release && gpg --homedir "$(pacman-conf GPGDir)" -k
true`

func signatures(m machine) {
	before := m.sh(sources)
	m.fails(m.try(m.repos, "site", location("wrong", m.url)), "it is not added")
	m.fails(m.try(m.repos, "site", location("right", m.url+"/nothing")), "it is not added")
	m.must(m.try(m.repos, "site", `{"location":"http://example.com bookworm main","managers":["another"]}`))
	m.prints(sources, before)

	if m.try(m.repos, "site", `{"location":"`+m.url+`"}`) == nil { // without a key, dnf verifies packages only
		m.fails(m.try(m.packages, "demo", `{}`), "key")
	}

	m.has("")
	m.must(m.try(m.repos, "site", location("right", m.url)))
	m.must(m.try(m.repos, "site", absent))
	m.prints(sources, before)
}

func application(m machine) {
	document := fmt.Sprintf(`{"name":"a",
		"repositories":[{"name":"site","location":"[signed-by=/srv/right/key.asc] %s"}],
		"packages":[{"name":"Other_Name","names":{%q:"demo"},"version":"1.0","hold":true},{"name":"rival","ensure":"absent"}]}`, m.url, m.manager)
	m.must(os.WriteFile("/srv/a.json", []byte(document), 0o644))
	m.Log(m.sh("muster-agent apply /srv/a.json || test $? = 2"))
	m.has("demo 1.0")
	m.sh("muster-agent check /srv/a.json")
	if m.manager != "apt" {
		m.sh("muster-agent check --package-manager apt /srv/a.json 2>&1 | grep -E 'for apt|names apt'")
	}

	m.sh(`muster-agent inventory packages | grep '"demo": *"1.0'`)
}

func holds(m machine) {
	m.sh("upgrade")
	m.refuses("demo", `{"version":"2.0"}`, "on hold")
	m.refuses("demo", absent, "on hold")
	m.fails(m.try(m.packages, "demo", `{"version":"3.0","hold":true}`), "do not have version 3.0; they have")
	m.fails(m.try(m.packages, "demo", `{"ensure":"latest"}`), "on hold")
	m.has("demo 1.0")

	uninstall := m.install(step("files", "/etc/demo.conf", `{"content":"ours"}`))
	m.apply("demo", `{"ensure":"latest","hold":false}`)
	m.has("demo 2.0")
	m.prints("cat /etc/demo.conf", "ours")
	uninstall(1)
	m.prints("cat /etc/demo.conf*", "shipped 2.0")
}

func addedHold(m machine) {
	ctx := m.Context()
	ledger, err := ownership.Open(m.TempDir(), slog.New(slog.DiscardHandler))
	m.must(err)

	watched := func(string, string) json.RawMessage { return json.RawMessage(`{}`) }
	run := func(order string, s *wire.Step, isHeld bool) {
		s.Origin.Application = "a"
		change := ledger.Change(resource.Set{"packages": m.packages}, watched, order, []*wire.Step{s})
		change.Begin(ctx, -1)
		m.must(change.RecordAttributes(ctx, 0))
		want, err := change.Want(ctx, 0)
		m.must(err)
		m.apply("demo", string(want))
		change.End(ctx, []wire.StepResult{{Status: wire.StatusOK}})
		if state, err := m.packages.Read(ctx, "demo"); err != nil || state["hold"] != isHeld {
			m.Fatalf("after the %s, Read = %v, %v", order, state, err)
		}
	}

	action := step("packages", "demo", `{"version":"2.0"}`)
	action.Watch = json.RawMessage(`{"hold":true}`)
	run("installation", step("packages", "demo", `{}`), false)
	run("edit", step("packages", "demo", `{"hold":true}`), true)
	run("action", action, true)
	run("revert", step("packages", "demo", `{}`), false)
}

func removals(m machine) {
	m.sh("by_hand app") // with rpm, lib recommends it
	m.fails(m.try(m.packages, "lib", absent), "would also remove app")
	m.refuses("rival", `{}`, "demo")
	m.has("app 1.0 demo 2.0 lib 1.0")
	m.install(step("packages", "lib", absent), step("packages", "app", absent))
	m.has("demo 2.0")
}

func recommendations(m machine) {
	if m.manager != "dnf" && m.manager != "zypper" {
		return
	}

	m.sh("by_hand lib; rpm -q app")
	m.apply("lib", absent)
	m.has("demo 2.0")
}

func names(m machine) {
	m.refuses("editor", `{}`, "providers instead: rival, slow")
	m.fails(m.try(m.packages, "demo-1.0", `{}`), "does not exist")
	uninstall := m.install(step("packages", "mailer", `{}`))
	if m.manager != "apt" {
		m.apply("mailer", absent) // no package has that name
	}

	m.fails(m.try(m.packages, "heir", `{}`), "postman")
	m.has("demo 2.0 postman 1.0")
	uninstall(1)
	m.has("demo 2.0")
}

func marks(m machine) {
	m.sh("by_hand app; automatic lib")
	if d, err := m.packages.Check(m.Context(), "lib", nil); err != nil || d.Observed["automatic"] != true {
		m.Errorf("Check = %+v, %v, want the mark as a difference", d, err)
	}

	uninstall := m.install(step("packages", "lib", `{}`))
	m.sh("! automatic lib")
	uninstall(1)
	m.sh("automatic lib")
	m.install(step("packages", "lib", absent), step("packages", "app", absent))
	m.has("demo 2.0")
}

func moduleStreams(m machine) {
	if m.manager != "dnf" {
		m.refuses("@nodejs:20", `{}`, "has no module streams")
		return
	}

	const installed = "rpm -q --qf '%{VERSION} ' nodejs; grep stream= /etc/dnf/modules.d/nodejs.module"
	m.sh("add_modules")
	m.fails(m.try(m.packages, "@nodejs:22", `{}`), "nodejs:22")
	uninstall := m.install(step("packages", "@nodejs:18", `{}`), step("packages", "nodejs", `{}`))
	m.prints(installed, "18.0 stream=18")
	if d, err := m.packages.Check(m.Context(), "@nodejs:20", nil); err != nil || d.Observed["stream"] != "18" {
		m.Errorf("Check = %+v, %v, want the other stream", d, err)
	}

	switchBack := m.install(step("packages", "@nodejs:20", `{}`))
	m.prints(installed, "20.0 stream=20")
	switchBack(1)
	m.prints(installed, "18.0 stream=18")
	uninstall(2)
	m.prints("! rpm -q --quiet nodejs && grep stream= /etc/dnf/modules.d/nodejs.module", "stream=")
}

func uninstalling(m machine) {
	uninstall := m.install(step("packages", "x,"+m.manager+"=app", `{"hold":true}`), step("packages", "demo", absent),
		step("files", "/etc/app.conf", `{"content":"ours"}`))
	m.has("app 1.0 lib 1.0")
	uninstall(3)
	m.has("demo 2.0")
	m.sh("! grep -s ours /etc/app.conf*")

	uninstall = m.install(step("packages", "app", `{}`),
		step("packages", "demo", `{"version":"1.0"}`), step("packages", "lib", `{}`))
	m.has("app 1.0 demo 1.0 lib 1.0")
	uninstall(2)
	m.has("demo 2.0 lib 1.0")
}

func batches(m machine) {
	if m.manager != "apt" && m.manager != "dnf" {
		return
	}

	apply := func(packages string) string {
		return `printf 'name: c\npackages: [` + packages + `]' | muster-agent apply - >/srv/output 2>&1`
	}

	const (
		all  = `app, lib, slow, {name: postman, version: "1.0", notify: run touch /srv/notified}`
		none = `{name: app, ensure: absent}, {name: slow, ensure: absent}, {name: postman, ensure: absent}`
	)

	// The next run may start while the transaction of the killed one is still running.
	before := m.sh("count_transactions")
	m.sh(apply(all) + ` & timeout 120 sh -c 'until [ -e /srv/begun ]; do sleep 0.1; done'; kill -9 $!`)
	m.sh("touch /srv/go-on; " + apply(all) + " || test $? = 2; cat /srv/output; rm /srv/notified")
	m.has("app 1.0 demo 2.0 lib 1.0 postman 1.0 slow 1.0")
	m.prints(apply(none)+" || test $? = 2; grep -c '^changed.*install' /srv/output", "3")
	m.prints("expr $(count_transactions) - "+before, "2")

	m.sh("! " + apply("postman, heir, app") + "; cat /srv/output; grep 'package heir: .*postman' /srv/output")
	m.apply("postman", absent)
	m.has("demo 2.0 lib 1.0")
	m.sh("rm /srv/begun /srv/go-on")
}

func transactions(m machine) {
	m.sh(`echo '{"name":"b","packages":[{"name":"slow"}]}' | muster-agent apply - >/dev/null 2>&1 &
		timeout 120 sh -c 'until [ -e /srv/begun ]; do sleep 0.1; done'; kill -9 $!`)
	if d, err := m.packages.Check(m.Context(), "app", nil); err != nil || d.Settle == 0 {
		m.Errorf("Check during a transaction = %+v, %v, want time to settle", d, err)
	}

	impatient := packages.New(m.sys, packages.Options{LockWait: time.Millisecond})
	m.fails(m.try(impatient, "app", `{}`), "holds the lock")
	m.sh("touch /srv/go-on")
	m.apply("demo", absent)
	m.has("lib 1.0 slow 1.0")
	if d, err := m.packages.Check(m.Context(), "app", nil); err != nil || d.Settle != 0 {
		m.Errorf("Check after the transaction = %+v, %v, want drift at once", d, err)
	}
}

func pacmanTraps(m machine) {
	if m.manager != "pacman" {
		return
	}

	m.sh("sed -i '1a DBPath = /srv/db' /etc/pacman.conf")
	m.fails(m.try(m.packages, "demo", `{}`), "sets DBPath to /srv/db")
	m.sh("sed -i 's,/srv/db,/var/lib/pacman/,' /etc/pacman.conf")

	m.sh("package demo 0.9; mv $repo/demo-0.9*.gz /var/cache/pacman/pkg") // without its signature
	m.fails(m.try(m.packages, "demo", `{"version":"0.9"}`), "do not have version 0.9")

	m.sh("by_hand app; package lib 2.0; package app 2.0 needs=lib; package new 2.0 'needs=lib>=2.0'; index $repo/*-2.0-*.gz")
	m.fails(m.try(m.packages, "new", `{}`), "pacman -Syu")
	m.sh("index $repo/app-1.0*.gz $repo/lib-1.0*.gz; pacman -Syy")
	m.apply("app", absent)
}

func options(m machine) {
	if m.manager == "pacman" || m.manager == "apk" {
		m.refuses("demo", `{"recommends":false}`, "has no option")
		m.refuses("demo", `{"repository":"extra"}`, "has no option")
		return
	}

	m.must(m.packages.Preview(m.Context(), "demo", []byte(`{"repository":"extra"}`))) // an earlier step may add it
	m.fails(m.try(m.packages, "demo", `{"repository":"extra"}`), "extra")
	m.sh("repo=/srv/extra; mkdir $repo; package demo 3.0 recommends=postman; add_extra")
	m.apply("demo", `{"ensure":"latest"}`)
	m.has("demo 2.0 lib 1.0 slow 1.0")
	m.apply("demo", `{"ensure":"latest","repository":"extra","recommends":false}`)
	m.has("demo 3.0 lib 1.0 slow 1.0")
	m.apply("demo", absent)
	m.apply("demo", `{"repository":"extra","recommends":true}`)
	m.has("demo 3.0 lib 1.0 postman 1.0 slow 1.0")
	m.apply("demo", absent)
	m.apply("postman", absent)
	m.sh("rm -f /etc/apt/sources.list.d/extra.* /etc/yum.repos.d/extra.* /etc/zypp/repos.d/extra.*")
}

func brokenRepository(m machine) {
	m.sh("add_broken http://127.0.0.1:1/broken")
	m.apply("app", `{}`)
	m.has("app 1.0 lib 1.0 slow 1.0")
	m.sh("rm -f /etc/apt/sources.list.d/broken.* /etc/yum.repos.d/broken.* /etc/zypp/repos.d/broken.*")
	m.sh("sed -i /broken/d /etc/pacman.conf /etc/apk/repositories || true")
}

func packageSuite(m machine) {
	c := resourcetest.Case{
		ID:       "demo",
		Want:     `{"version":"1.0"}`,
		Absent:   absent,
		Slow:     true,
		Invalid:  map[string]string{`{"version":"1.*"}`: "version of a package", `{"ensure":"absent","hold":true}`: "hold"},
		BadIDs:   map[string]string{"--all": "name of a package", "demo*": "name of a package"},
		Snapshot: func(t *testing.T) string { return m.with(t).sh("listing | sort; cat /etc/apk/world 2>&1 || true") },
	}

	resourcetest.Run(m.T, m.packages, c)
}

func repositorySuite(m machine) {
	m.must(m.try(m.repos, "site", absent))
	resourcetest.Run(m.T, m.repos, resourcetest.Case{
		ID:       "site",
		Want:     location("right", m.url),
		Other:    location("right", "file:///srv/repo"),
		Absent:   absent,
		Slow:     true,
		Invalid:  map[string]string{`{"location":"[arch=amd64 priority=1] http://example.com"}`: "has no option"},
		BadIDs:   map[string]string{"a\nb": "name of a repository"},
		Snapshot: func(t *testing.T) string { return m.with(t).sh(sources) },
	})
}
