//go:build lab

package machine

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

// behavior runs a subtest on the rig's guest.
func (r *rig) behavior(name string, test func(r *rig)) {
	r.t.Run(name, func(t *testing.T) {
		sub := *r
		sub.t = t
		test(&sub)
	})
}

// predicted returns a dry run with each task on one line: "file /a => removed".
func (r *rig) predicted(verb string, args ...string) string {
	r.t.Helper()
	var out string
	r.wait("the agent's response", func() error { // a busy machine may miss the deadline
		var err error
		out, err = r.tryMuster(append([]string{"app", verb, "--host", host, "--dry-run"}, args...)...)
		if strings.Contains(out, "warning:") || (err != nil) != strings.Contains(out, "would fail on") {
			return errors.New(out)
		}

		return nil
	})

	// The application's name follows each task in parentheses.
	return regexp.MustCompile(`( \([\w-]+\))?\n     `).ReplaceAllString(out, " => ")
}

// uninstallAsPredicted checks the dry run of an uninstall, and then uninstalls. args are the application and flags.
func (r *rig) uninstallAsPredicted(args string, lines ...string) {
	r.t.Helper()
	r.contains(r.predicted("uninstall", strings.Fields(args)...), lines...)
	r.muster(append([]string{"app", "uninstall", "--host", host}, strings.Fields(args)...)...)
}

func TestUninstallOfFilesAndAccounts(t *testing.T) {
	r := start(t)
	r.behavior("RestoresWhatWasThereAndRemovesTheRest", restoresFiles)
	r.behavior("KeepsDataAndItsOwner", keepsData)
	r.behavior("RestoresAccountsAndRemovesUnusedOnes", restoresAccounts)
	r.behavior("RestoresOldPathOfRenamedApplication", restoresOldPath)
	r.behavior("LeavesWhatFailedInstallNeverChanged", leavesUnreached)
	r.behavior("DryRunSaysThatAgentCannotBeAsked", func(r *rig) {
		r.install(`{"name":"down","files":[{"name":"f","path":"/srv/down"}]}`)
		r.sh("systemctl stop muster-agent")
		r.waitMuster([]string{"app", "uninstall", "down", host, "--dry-run"},
			"can't check what the change would replace or remove")
	})
}

func restoresFiles(r *rig) {
	const tree = `cd /srv/f; find . -printf '%p %y %u %g %m %l\n' | sort; cat old same /etc/hosts`
	r.sh(`mkdir -p /srv/f/dir; cd /srv/f; echo old >old; chown daemon:adm old; chmod 4750 old; printf same >same
		ln -s old link; chown -h daemon link; echo '# mine' >>/etc/hosts`)
	before := r.sh(tree)
	r.install(`{"name":"files","directories":[{"name":"d","path":"/srv/f/dir","mode":"700"},{"name":"in","path":"/srv/f/out/in"},{"name":"out","path":"/srv/f/out"}],
		"files":[{"name":"old","path":"/srv/f/old","owner":"root","mode":"600"},{"name":"same","path":"/srv/f/same"},{"name":"link","path":"/srv/f/link"},
		{"name":"x","path":"/srv/f/a/b/x"},{"name":"y","path":"/srv/f/a/y"},{"name":"z","path":"/srv/f/out/in/z"},{"name":"h","path":"/etc/hosts"}]}`, "same", "same")
	r.sh("rm /srv/f/same; systemctl restart muster-agent")
	r.muster("host", "reapply", host, "files", "same")
	r.uninstallAsPredicted("files", "/srv/f/old => restored: content, owner daemon, mode 4750",
		"/srv/f/same => stays: it was there before",
		"/srv/f/link => restored: the link to old", "/srv/f/a/b/x => removed: with /srv/f/a/b/, /srv/f/a/\n",
		"/srv/f/a/y => removed\n",
		"/srv/f/dir => restored: mode 0755", "/srv/f/out => removed", "/etc/hosts => restored: content")
	r.expect(tree, before)
	r.sh("ln /srv/f/same /srv/f/twin; chmod 644 /srv/f/same")
	r.install(`{"name":"mode","files":[{"name":"same","path":"/srv/f/same","mode":"600"}]}`, "same", "same")
	r.uninstallAsPredicted("mode", "restored: mode 0644")
	r.expect("stat -c '%a %h' /srv/f/same", "644 2")
	r.expect("cat /var/lib/muster-agent/originals/*", "")
}

func keepsData(r *rig) {
	r.install(`{"name":"data","groups":[{"name":"db"}],"users":[{"name":"db","loginGroup":"db"},{"name":"writer"}],
		"directories":[{"name":"d","path":"/srv/db","owner":"db","mode":"700"}],"files":[{"name":"f","path":"/srv/db/conf"}]}`)
	r.sh("echo rows >/srv/db/table; echo mine >/home/writer/.profile")
	r.uninstallAsPredicted("data", "/srv/db => stays: it contains table",
		"user db => stays: it owns /srv/db", "group db => stays: user db is in it",
		"user writer => stays: it owns /home/writer")
	r.expect("stat -c '%U %a' /srv/db; ls /srv/db; cat /home/writer/.profile", "db 700\ntable\nmine")
	r.muster("app", "install", "data", host)
	r.uninstallAsPredicted("data --purge", "user db => removed", "/srv/db => stays")
	r.expect("cat /srv/db/table /home/writer/.profile; ! getent passwd db && ! getent group db", "rows\nmine")
	r.sh("rm -r /srv/db /home/writer") // useradd gives later users the same numbers
}

func restoresAccounts(r *rig) {
	const accounts = "sort /etc/passwd /etc/group; ls /home /srv"
	r.sh("useradd -m -s /bin/sh ann; groupadd bob; groupadd -g 3000 team")
	before := r.sh(accounts)
	r.install(`{"name":"accounts","groups":[{"name":"new"},{"name":"team","gid":4000}],"directories":[{"name":"d","path":"/srv/cy","owner":"cy"}],
		"users":[{"name":"ann","shell":"/bin/bash","fullName":"Ann","groups":["new"]},{"name":"bob"},{"name":"cy","home":"/srv/cy"}],
		"files":[{"name":"k","path":"/home/bob/.ssh/authorized_keys","owner":"bob"},{"name":"p","path":"/home/bob/.profile"}]}`)
	r.sh("usermod -p chosen ann")
	r.uninstallAsPredicted("accounts", "user ann => restored: fullName, groups, shell",
		"user bob => removed: with /home/bob/", "user cy => removed",
		"/srv/cy => removed", "group new => removed", "group team => restored: gid 3000")
	r.expect(accounts, before)
	r.expect("getent shadow ann | cut -d: -f2", "chosen")
}

func restoresOldPath(r *rig) {
	r.write("/srv/m/first", "original")
	r.install(`{"name":"moved","files":[{"name":"f","path":"/srv/m/first"}]}`, "f", "ours")
	r.muster("app", "edit", "moved", "-f", r.local("edit.json", `{"name":"renamed"}`), "--detach")
	for _, path := range []string{"/srv/m/sub/second", "/srv/m/sub/second/third"} {
		r.muster("api", "PUT", "organizations/{org}/applications/renamed/files/f", "-f",
			r.local("edit.json", `{"path":"`+path+`"}`))
		r.muster("rollout", "show", "--follow")
		r.expect("cat /srv/m/first "+path, "originalours")
	}

	r.uninstallAsPredicted("renamed")
	r.expect("ls /srv/m", "first")
}

func leavesUnreached(r *rig) {
	r.write("/srv/h/a", "original")
	r.musterFails("app", "install", r.create(`{"name":"half","files":[{"name":"a","path":"/srv/h/a"},
		{"name":"b","path":"/srv/h/b","owner":"unknown"},{"name":"c","path":"/srv/h/c"}]}`), host)
	r.sh("printf B >/srv/h/b; printf C >/srv/h/c")
	r.uninstallAsPredicted("half", "/srv/h/c => stays: the agent has no record")
	r.expect("cat /srv/h/*", "originalBC")
}

// daemonDeb returns a package that starts a service and never stops it. The service copies its configuration to /run
// when it starts.
func daemonDeb(name string) guest.Deb {
	return guest.Deb{
		Name:    name,
		Version: "1",
		Scripts: map[string]string{"postinst": "#!/bin/sh\nsystemctl enable --now " + name},
		Files: map[string]string{
			"/etc/" + name + ".conf":       "packaged",
			"/usr/share/" + name + "/page": "packaged",
			"/usr/lib/systemd/system/" + name +
				".service": "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStartPre=/bin/cp /etc/%N.conf /run\n" +
				"ExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n",
		},
	}
}

// installedDebs is a script that lists the test's installed packages with a prefix.
func installedDebs(prefix string) string {
	return `dpkg-query -W -f '${db:Status-Status} ${Package}=${Version}\n' | sed -n 's/^installed \(` + prefix + `\)/\1/p'`
}

func TestUninstallOfPackagesAndServices(t *testing.T) {
	r := start(t)
	repo := guest.NewRepo(t)
	conf := func(version string) guest.Deb {
		return guest.Deb{
			Name:    "t-conf",
			Version: version,
			Files:   map[string]string{"/etc/t-a": version, "/etc/t-b": version, "/etc/t-c": version},
		}
	}

	for _, d := range []guest.Deb{
		daemonDeb("t-old"), daemonDeb("t-new"), daemonDeb("t-shared"), conf("1"), conf("2"),
		{Name: "t-dep-lib", Version: "1"}, {Name: "t-dep-tool", Version: "1", Depends: "t-dep-lib"},
		{
			Name:    "t-auto",
			Version: "1",
			Depends: "t-auto-old, t-auto-new, t-auto-kept",
		}, {Name: "t-auto-kept", Version: "1", Depends: "t-auto-deep"},
		{Name: "t-auto-old", Version: "1"}, {Name: "t-auto-new", Version: "1"}, {Name: "t-auto-deep", Version: "1"},
		{Name: "t-dep-rival", Version: "1", Control: []string{"Conflicts: t-dep-tool"}},
		{
			Name:    "t-dep-kill",
			Version: "1",
			Depends: "t-dep-lib",
			Scripts: map[string]string{
				"postinst": "#!/bin/sh\nif mkdir /run/killed; then systemctl kill --kill-whom=main -s KILL muster-agent; fi",
			},
		},
	} {
		repo.Add(t, d)
	}

	repo.Use(t, r.guest)
	repo.Copy(t, r.guest, "/srv/debs")
	r.sh("apt-get update; apt-get install -y t-old t-conf=1 t-auto-old; apt-mark auto t-auto-old")
	r.behavior("KeepsPackageAndRestartsServiceWithOriginalFile", keepsPackage)
	r.behavior("RemovesOwnPackageWithItsServiceAndKeepsConffile", removesPackage)
	r.behavior("RestoresConffileToVersionOfUpgradedPackage", restoresConffiles)
	r.behavior("HandsSharedResourcesToRemainingApplication", handsOver)
	r.behavior("RemovesWhatKilledAgentInstalled", func(r *rig) {
		r.install(`{"name":"killed","packages":[{"name":"t-dep-kill"},{"name":"t-dep-lib"}]}`)
		r.muster("app", "uninstall", "killed", host)
		r.expect("test -d /run/killed;"+installedDebs("t-dep"), "")
	})

	r.behavior("RemovesOnlyUnusedDependenciesThatPackageBrought", func(r *rig) {
		r.install(`{"name":"auto","packages":[{"name":"t-auto"}]}`)
		r.install(`{"name":"kept","packages":[{"name":"t-auto-kept"}]}`)
		r.uninstallAsPredicted("auto", "package t-auto => removed: with t-auto-new\n")
		r.expect(installedDebs("t-auto"), "t-auto-deep=1\nt-auto-kept=1\nt-auto-old=1")
	})

	r.behavior("PurgesWhatWasThere", func(r *rig) {
		r.muster("app", "install", "old", host)
		r.uninstallAsPredicted("old --purge", "package t-old => removed: with its configuration",
			"/etc/t-old.conf => removed: with package t-old")
		r.expect("test ! -e /etc/t-old.conf; systemctl is-active t-old || "+installedDebs("t-old"), "inactive")
	})

	r.behavior("PackageStaysUntilItsSuccessorIsInstalled", replacesPackages)
	r.behavior("DryRunShowsRefusedPackages", showsRefusals)
}

func keepsPackage(r *rig) {
	const state = "cat /run/t-old.conf; systemctl is-enabled t-old || true; systemctl is-active t-old"
	r.sh("echo edited >/etc/t-old.conf; systemctl disable t-old")
	r.install(`{"name":"old","packages":[{"name":"t-old"}],"files":[{"name":"c","path":"/etc/t-old.conf"}],"services":[{"name":"t-old","enabled":true}]}`, "c", "ours\n")
	r.expect(state, "ours\nenabled\nactive")
	r.uninstallAsPredicted("old", "package t-old => stays: it was there before", "restored: disabled; restarted")
	r.expect(state, "edited\ndisabled\nactive")
	r.install(`{"name":"off","services":[{"name":"t-old","enabled":false},{"name":"t-unit","enabled":true}],
		"files":[{"name":"u","path":"/etc/systemd/system/t-unit.service"}]}`, "u",
		"[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n")
	r.uninstallAsPredicted("off", "service t-old => restored: running", "t-unit unless it ran before => stopped")
	r.expect(state, "edited\ndisabled\nactive")
	r.expect("systemctl is-active t-unit || find /etc/systemd -name 't-unit*'", "inactive")
}

func removesPackage(r *rig) {
	r.install(`{"name":"new","repositories":[{"name":"extra","location":"[trusted=yes] file:/srv/debs ./"}],"packages":[{"name":"t-new"}],
		"directories":[{"name":"d","path":"/usr/share/t-new"}],"services":[{"name":"t-new","enabled":true}],
		"files":[{"name":"c","path":"/etc/t-new.conf"},{"name":"p","path":"/usr/share/t-new/page"}]}`)
	r.uninstallAsPredicted("new", "package t-new => removed",
		"/etc/t-new.conf => restored: the version of package t-new", "service t-new => stopped",
		"/usr/share/t-new/page => removed: with package t-new", "/usr/share/t-new => removed", "repository extra => removed")
	r.expect("test ! -e /usr/share/t-new; test ! -e /etc/apt/sources.list.d/extra.sources; systemctl is-active t-new || "+
		installedDebs("t-new"), "inactive")
	r.expect("cat /etc/t-new.conf", "packaged")
}

func restoresConffiles(r *rig) {
	r.sh("rm /etc/t-c")
	r.install(`{"name":"conf","packages":[{"name":"t-conf"}],"files":[{"name":"a","path":"/etc/t-a"},{"name":"b","path":"/etc/t-b"},{"name":"c","path":"/etc/t-c"}]}`)
	r.muster("patch", "--yes", host, "--app", "conf", "--package", "t-conf")
	r.sh("rm /etc/t-b.dpkg-dist") // so that the package must be downloaded
	r.uninstallAsPredicted("conf", "/etc/t-c => restored: the version of package t-conf")
	r.expect("cat /etc/t-[abc]; dpkg --verify t-conf;"+installedDebs("t-conf"), "222t-conf=2")
}

func handsOver(r *rig) {
	const shared = `"packages":[{"name":"t-shared"}],"users":[{"name":"both"}],"files":[{"name":"c","path":"/etc/t-shared.conf"}]`
	r.install(`{"name":"one","services":[{"name":"t-shared","enabled":true}],`+shared+`}`, "c", "one")
	r.create(`{"name":"two","services":[{"name":"t-shared.service","enabled":true}],`+shared+`}`, "c", "two")
	r.contains(r.musterFails("app", "install", "two", host), "describe /etc/t-shared.conf differently")
	r.uninstallAsPredicted("two", "Keep package t-shared as application one declares it")
	r.expect("id -un both; systemctl is-active t-shared; cat /run/t-shared.conf", "both\nactive\none")
	r.sh("echo drift >/etc/t-shared.conf")
	r.contains(r.waitDrift(1), `"one"`)
	r.uninstallAsPredicted("one", "package t-shared => removed")
	r.expect("getent passwd both || systemctl is-active t-shared || cat /etc/t-shared.conf", "inactive\npackaged")
}

func replacesPackages(r *rig) {
	swap := func(name string) []string {
		return []string{
			"app", "edit", "swap", "-f", r.local("swap.json", `{"packages":[{"name":"`+name+`"}]}`),
		}
	}

	r.install(`{"name":"swap","packages":[{"name":"t-dep-rival"}]}`)
	r.musterFails(swap("t-dep-typo")...)
	r.expect(installedDebs("t-dep"), "t-dep-rival=1")
	r.muster(swap("t-dep-lib")...)
	r.expect(installedDebs("t-dep"), "t-dep-lib=1")
	r.muster(swap("t-dep-tool")...)
	r.muster("app", "uninstall", "swap", host)
	r.expect(installedDebs("t-dep"), "t-dep-lib=1")
	r.sh("dpkg -P t-dep-lib")
}

func showsRefusals(r *rig) {
	const refusal = "would also remove t-dep-tool"
	r.install(`{"name":"lib","packages":[{"name":"t-dep-lib"}],"users":[{"name":"lib"}]}`)
	r.sh("apt-get install -y t-dep-tool")
	r.contains(r.predicted("install", r.create(`{"name":"rival","packages":[{"name":"t-dep-rival"}]}`)),
		"would fail", refusal)
	r.contains(r.predicted("uninstall", "lib", "--purge"), "would fail", refusal, "user lib => removed")
	r.uninstallAsPredicted("lib", "it is needed by t-dep-tool", "user lib => removed")
	r.expect("getent passwd lib || "+installedDebs("t-dep"), "t-dep-lib=1\nt-dep-tool=1")
}
