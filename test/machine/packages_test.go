//go:build lab

package machine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

const (
	// aptTransactions prints the packages that each transaction has named since the last call.
	aptTransactions = `sed -n 's/^Commandline: .* \([a-z]*\) --/\1/p' /var/log/apt/history.log; : >/var/log/apt/history.log`
	// notifiedPackages prints the packages of notifyingApp whose handlers have run since the last call.
	notifiedPackages = "touch /run/notified; sort /run/notified | xargs; rm /run/notified"
	killAgentOnce    = "rm /run/hook; systemctl kill --kill-whom=main -s KILL muster-agent"
)

func TestPackagesChangeInOneTransaction(t *testing.T) {
	r := start(t)
	const hook = "#!/bin/sh\n[ ! -e /run/hook ] || . /run/hook"
	repo := guest.NewRepo(t)
	repo.Add(t, daemonDeb("t-daemon"),
		guest.Deb{Name: "t-a", Version: "1", Depends: "t-lib"},
		guest.Deb{Name: "t-b", Version: "1"},
		guest.Deb{Name: "t-b", Version: "2"},
		guest.Deb{Name: "t-c", Version: "1", Control: []string{"Recommends: t-hook"}},
		guest.Deb{Name: "t-lib", Version: "1"},
		guest.Deb{Name: "t-rival", Version: "1", Control: []string{"Conflicts: t-a"}},
		guest.Deb{Name: "t-hook", Version: "1", Scripts: map[string]string{"postinst": hook, "prerm": hook}})
	repo.Use(t, r.guest)

	// Each behavior ends by removing all that it has installed.
	behavior := func(name string, test func(r *rig)) {
		r.behavior(name, func(r *rig) {
			r.sh("rm -f /run/hook /run/notified; : >/var/log/apt/history.log")
			test(r)
			r.expect(installedDebs("t-"), "")
		})
	}

	behavior("EachHasItsOwnResult", reportsEachPackage)
	behavior("VersionsHoldsAndOptionsApply", obeysPackageAttributes)
	behavior("ErrorNamesTheCause", namesRefusedPackage)
	behavior("FailedScriptIsReported", reportsFailedScript)
	behavior("KilledAgentForgetsNothing", survivesKillInTransaction)
	behavior("CancellationLosesNoNotification", cancelsTransaction)
	behavior("RollbackRemovesAll", rollsBackTransaction)
	behavior("ForeignHoldIsRespected", keepsHeldPackage)
	behavior("ServiceOutlivesAnotherPackage", keepsServiceOfOtherPackage)
}

// createYAML creates an application, and returns its name.
func (r *rig) createYAML(name, text string) string {
	r.t.Helper()
	r.muster("app", "create", "-f", r.local("app.yaml", "name: "+name+"\n"+text))
	return name
}

// notifyingApp creates an application in which each package has its own handler, and returns its name.
func (r *rig) notifyingApp(name string, packages ...string) string {
	r.t.Helper()
	var items []string
	for _, p := range packages {
		items = append(items, fmt.Sprintf("{name: %s, notify: 'run echo %[1]s >>/run/notified'}", p))
	}

	return r.createYAML(name, "packages: ["+strings.Join(items, ", ")+"]")
}

// The guest has no package index yet, and dpkg is installed already.
func reportsEachPackage(r *rig) {
	r.muster("app", "install", r.notifyingApp("each", "t-a", "dpkg", "t-lib", "t-c"), host)
	r.expect(aptTransactions, "install t-a t-lib t-c")
	r.expect(notifiedPackages, "t-a t-c t-lib")
	r.expect("apt-mark showauto | grep ^t-", "t-hook")
	r.muster("app", "uninstall", "each", host)
	r.expect(aptTransactions, "remove t-a t-c t-hook t-lib")
}

func obeysPackageAttributes(r *rig) {
	r.muster("app", "install", r.createYAML("options",
		"packages: [{name: t-a, hold: true}, {name: t-b, version: '1'}, {name: t-c, recommends: false}]"), host)
	r.expect(aptTransactions, "install t-a t-b=1\ninstall t-c")
	r.expect("apt-mark showhold;"+installedDebs("t-"), "t-a\nt-a=1\nt-b=1\nt-c=1\nt-lib=1")
	r.muster("app", "uninstall", "options", host)
}

func namesRefusedPackage(r *rig) {
	for name, reason := range map[string]string{
		"t-typo":  "it does not exist",
		"t-rival": "installing it would also remove t-a",
	} {
		out := r.musterFails("app", "install", r.notifyingApp(name, "t-a", "t-b", name, "t-c"), host)
		r.contains(out, "package "+name+" of application "+name+" failed: "+reason)
		r.expect(installedDebs("t-"), "t-a=1\nt-b=2\nt-lib=1")
		r.muster("app", "uninstall", name, host)
	}
}

func reportsFailedScript(r *rig) {
	const failure = `[ "$1" != configure ]`
	r.write("/run/hook", failure)
	out := r.musterFails("app", "install", r.notifyingApp("script", "t-a", "t-hook", "t-b"), host)
	r.contains(out, "package t-hook of application script failed: apt-get failed")
	r.sh("rm /run/hook")
	r.muster("host", "reapply", host)
	r.expect(notifiedPackages, "t-a t-b t-hook")
	r.muster("app", "uninstall", "script", host)

	// Both packages get installed, although t-c recommends the broken one.
	r.write("/run/hook", failure)
	r.contains(r.musterFails("app", "install", r.notifyingApp("indirect", "t-b", "t-c"), host), "t-hook")
	r.sh("rm /run/hook; dpkg --configure -a")
	r.muster("app", "uninstall", "indirect", host)
}

func survivesKillInTransaction(r *rig) {
	r.write("/run/hook", killAgentOnce)
	r.muster("app", "install", r.notifyingApp("during", "t-hook", "t-b", "t-a"), host)
	r.expect("test ! -e /run/hook;"+notifiedPackages, "t-a t-b t-hook")
	r.write("/run/hook", killAgentOnce)
	r.muster("app", "uninstall", "during", host)
	r.expect("test ! -e /run/hook;"+aptTransactions, "install t-hook t-b t-a\nremove t-a t-b t-hook t-lib")

	// The hold is set after the transaction, when the first step has ended.
	r.write("/usr/local/bin/apt-mark", "#!/bin/sh\nrm $0; kill -9 $PPID")
	r.sh("chmod +x /usr/local/bin/apt-mark; rm -f /run/notified")
	r.muster("app", "install", r.createYAML("after",
		"packages: [t-hook, {name: t-b, hold: true}, {name: t-a, notify: 'run echo t-a >>/run/notified'}]"), host)
	r.expect("test ! -e /usr/local/bin/apt-mark; apt-mark showhold;"+notifiedPackages, "t-b\nt-a")
	r.muster("app", "uninstall", "after", host)
}

func cancelsTransaction(r *rig) {
	r.write("/run/hook", `rm /run/hook
		timeout 60 sh -c 'until grep -q k...cancel /var/lib/muster-agent/journal; do sleep 0.1; done'`)
	r.muster("app", "install", r.notifyingApp("canceled", "t-hook", "t-a"), host, "--detach")
	r.waitSh("test ! -e /run/hook")
	r.muster("rollout", "cancel", "--host", host)
	r.muster("host", "reapply", host)
	r.expect(aptTransactions, "install t-hook t-a")
	r.expect(notifiedPackages, "t-a t-hook")
	r.muster("app", "uninstall", "canceled", host)
}

func rollsBackTransaction(r *rig) {
	r.write("/run/hook", killAgentOnce)
	out := r.musterFails("app", "install", r.createYAML("undone", `risky: true
packages: [t-a, t-hook, t-b]
files: [{name: f, path: /srv/f, content: x, owner: unknown}]`), host)
	r.contains(out, "undone: ")
	r.contains(r.sh(aptTransactions), "install t-a t-hook t-b")
	r.expect(installedDebs("t-"), "")
	r.muster("app", "uninstall", "undone", host)
}

func keepsHeldPackage(r *rig) {
	r.muster("app", "install", r.createYAML("held", "packages: [t-hook, t-a, t-b]"), host)
	r.sh("apt-mark hold t-a")
	r.contains(r.musterFails("app", "uninstall", "held", host), "run apt-mark unhold t-a")
	r.expect(installedDebs("t-"), "t-a=1\nt-lib=1")
	r.sh("apt-mark unhold t-a")
	r.muster("host", "reapply", host)
}

func keepsServiceOfOtherPackage(r *rig) {
	r.muster("app", "install", r.createYAML("server", "packages: [t-b, t-daemon]\nservices: [{name: t-daemon}]"), host)
	r.muster("app", "install", r.createYAML("sharer", "packages: [t-daemon]"), host)
	r.uninstallAsPredicted("server", "it belongs to package t-daemon")
	r.expect("systemctl is-active t-daemon", "active")
	r.muster("app", "uninstall", "sharer", host)
}
