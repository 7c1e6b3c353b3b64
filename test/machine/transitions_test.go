//go:build lab

package machine

import (
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

// gatedScript waits while the file /root/closed exists. It notes its start and its end in /root/runs.
const gatedScript = "#!/bin/sh -e\necho begun >>/root/runs; while test -e /root/closed; do sleep 0.1; done; " +
	"echo output; echo ended >>/root/runs\n"

// offerDebs makes packages the only source of the guest.
func (r *rig) offerDebs(debs ...guest.Deb) {
	repo := guest.NewRepo(r.t)
	repo.Add(r.t, debs...)
	repo.Use(r.t, r.guest)
}

func TestUpgradeRestartAndBootAreNotDrift(t *testing.T) {
	r := start(t)
	r.offerDebs(guest.Deb{
		Name:    "slow",
		Version: "1",
		Files: map[string]string{
			"/usr/bin/gate": gatedScript,
			"/lib/systemd/system/slow.service": "[Service]\nTimeoutStartSec=1h\nExecStartPre=/usr/bin/gate\nExecStart=/bin/sleep infinity\n" +
				"[Install]\nWantedBy=multi-user.target\n",
		},
		Scripts: map[string]string{
			"prerm":    "#!/bin/sh\nsystemctl stop slow\n",
			"postinst": gatedScript + "systemctl daemon-reload; systemctl start slow\n",
		},
	})

	r.install(`{"name":"a","packages":[{"name":"slow"}],"services":[{"name":"slow","enabled":true}],"files":[{"name":"f","path":"/srv/f"}]}`)
	const alerts = "journalctl -o cat -u muster-agent | grep 'a watched resource changed'"

	for _, transition := range []string{"systemctl restart slow", "dpkg -i /srv/repo/slow_1_all.deb"} {
		r.sh("rm /root/runs; touch /root/closed; systemd-run -u transition " + transition)
		r.waitSh("test -e /root/runs")
		r.sh("echo drift >/srv/f") // real drift is reported meanwhile, which also gives the agent time for a false alert
		r.contains(r.waitDrift(1), "/srv/f")
		r.sh(": >/srv/f")
		r.waitDrift(0)
		r.sh("rm /root/closed")
		r.waitSh("test $(systemctl show -P LoadState transition) = not-found")
	}

	// The service starts only when the agent has checked the machine after the boot.
	r.write("/usr/bin/gate", "#!/bin/sh\nalerts() { "+alerts+" -c; }\n"+
		`for text in drift ''; do n=$(alerts); printf "$text" >/srv/f; until test $(alerts) -gt $n; do sleep 0.2; done; done`)
	r.sh("mkdir -p /var/log/journal; journalctl --flush")
	r.guest.Reboot(t)
	r.expect(alerts+" | grep slow || true", "")

	r.sh("dpkg -r slow")
	r.contains(r.waitDrift(2), "slow")
}

func TestPackageManagerSurvivesStopAndKillOfAgent(t *testing.T) {
	r := start(t)
	r.offerDebs(guest.Deb{Name: "slow", Version: "1", Scripts: map[string]string{"postinst": gatedScript}})
	r.write("/etc/systemd/system/muster-agent.service.d/stop.conf",
		"[Service]\nTimeoutStopSec=200ms\nKillMode=control-group\n")
	r.sh("systemctl daemon-reload; touch /root/closed")
	app := r.create(`{"name":"a","packages":[{"name":"slow"}]}`)
	result := make(chan error, 1)
	go func() {
		_, err := r.tryMuster("app", "install", app, host)
		result <- err
	}()

	r.waitSh("test -e /root/runs")
	r.sh("systemctl restart muster-agent; systemctl kill --kill-who=main -s KILL muster-agent; " +
		"systemctl stop muster-agent; systemctl start muster-agent")
	r.sh("rm /root/closed")
	r.must(<-result)
	r.expect(`cat /root/runs; dpkg-query -W -f='${db:Status-Status}' slow`, "begun\nended\ninstalled")
}

func TestDaemonsOfScriptKeepWritingAfterRestartOfAgent(t *testing.T) {
	r := start(t)
	r.write("/root/daemon",
		"until test -e /root/go; do echo waiting; sleep 0.1; done; seq 100000; seq 100000 >&2; touch /root/$1")
	r.install(`{"name":"a","files":[{"name":"s","path":"/srv/s","mode":"755"}],"handlers":[{"on":["_install"],"do":[{"action":"execute","resource":"file://s"}]}]}`,
		"s", "#!/bin/sh\nsh -e /root/daemon plain &\nsetsid -f sh -e /root/daemon detached\n")
	r.sh("systemctl restart muster-agent; touch /root/go")
	r.waitSh("test -e /root/plain -a -e /root/detached")
	r.waitSh("! grep -qsx cat /proc/[0-9]*/comm") // the readers of the output end with the daemons
}

// In examples/company, the wiki declares python3, which certbot needs too.
func TestUninstallKeepsAPackageThatAnotherApplicationDependsOn(t *testing.T) {
	r := start(t)
	r.offerDebs(guest.Deb{Name: "lib", Version: "1"}, guest.Deb{Name: "tool", Version: "1", Depends: "lib"})
	r.install(`{"name":"first","packages":[{"name":"lib"}]}`)
	r.install(`{"name":"second","packages":[{"name":"tool"}]}`)

	r.contains(r.muster("app", "uninstall", "first", host), "it is needed by tool")
	r.expect("dpkg-query -Wf '${db:Status-Status} ' lib tool; apt-mark showauto lib", "installed installed lib")
	r.waitMuster([]string{"drift", "show", host}, "in-sync")
}

func TestUninstallRemovesOwnDependentPackagesButNoOthers(t *testing.T) {
	r := start(t)
	r.offerDebs(guest.Deb{Name: "lib", Version: "1"}, guest.Deb{Name: "tool", Version: "1", Depends: "lib"},
		guest.Deb{Name: "other", Version: "1", Depends: "lib"}, guest.Deb{
			Name:    "rival",
			Version: "1",
			Control: []string{"Conflicts: tool"},
		})

	for name, list := range map[string]string{
		"a": `{"name":"lib"},{"name":"tool"}`,
		"b": `{"name":"tool"},{"name":"lib"}`,
	} {
		r.install(`{"name":"` + name + `","packages":[` + list + `]}`)
		r.sh("dpkg -i /srv/repo/other*")
		r.contains(r.muster("app", "uninstall", name, host, "--dry-run"), "it is needed by other")
		r.sh("dpkg -r other")
		r.muster("app", "uninstall", name, host)
		r.expect("dpkg-query -W lib tool 2>/dev/null || true", "")
	}

	r.muster("app", "install", "a", host)
	rival := r.create(`{"name":"c","packages":[{"name":"rival"}]}`)
	out, _ := r.tryMuster("app", "install", rival, host, "--dry-run")
	r.contains(out, "would also remove tool;")
	r.contains(r.musterFails("app", "install", rival, host), "would also remove tool;")
	r.sh("dpkg -s tool")
}
