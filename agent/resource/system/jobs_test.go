//go:build lab

package system

import (
	"fmt"
	"testing"

	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/testenv"
)

const (
	absent     = `{"ensure":"absent"}`
	cronOutput = "it's 5%,app\n"
)

func testCron(t *testing.T, h host) {
	h.Refuse(t, "cron", `{"schedule":"@daily","command":"true"}`, "add the package cron")
	sh(t, `cp /opt/usr/sbin/cron /usr/sbin/`)
	expectProvider(t, h.Get("cron"), "cron")
	h.Refuse(t, "cron", `{"schedule":"@daily","command":"true","user":"gone"}`, "no user")
	testCronDaemon(t, h, "cron", "@reboot", "/etc/cron.d/muster-*")
	job := h.Install(t, "cron", "firewall", `{"schedule":"@daily","command":"true"}`)
	for _, name := range (sys.BootJob{Name: "muster-firewall", Argv: []string{"nft"}}).Paths() {
		sh(t, `test ! -e `+name)
	}

	t.Run("a second job in the file cannot be adopted", func(t *testing.T) {
		for script, want := range map[string]bool{"s/true/false/": false, "$a @hourly root false": true} {
			sh(t, `sed -i '`+script+`' /etc/cron.d/muster-firewall`)
			if d := job.Check(t); (d.Context[resourcetype.Incomplete] == true) != want {
				t.Errorf("after %s the drift is %v, want incomplete = %t", script, d, want)
			}

			h.Install(t, "cron", "firewall", `{"schedule":"@daily","command":"true"}`)
		}
	})

	job.Release(t)
	sh(t, `systemd-run -u test-cron cron -f; useradd left`)
	waitForContent(t, "/out/cron", cronOutput)
	const orphan = `{"schedule":"@daily","command":"true","user":"left"}`
	installed := h.Install(t, "cron", "x", orphan)
	sh(t, `userdel left`)
	h.Refuse(t, "cron", orphan, "no user")
	installed.Release(t)
}

func testBusyboxCron(t *testing.T, h host) {
	sh(t, `systemctl stop test-cron; rm /usr/sbin/cron; ln -s /opt/bin/busybox /usr/sbin/crond; echo '# other' >/var/spool/cron/crontabs/root`)
	expectProvider(t, h.Get("cron"), "busybox")
	h.Refuse(t, "cron", `{"schedule":"@daily","command":"echo '#'"}`, "ends a command")
	h.Refuse(t, "cron", `{"schedule":"@reboot","command":"true"}`, "use a service")
	testCronDaemon(t, h, "crond", "* * * * *", "/var/spool/cron/crontabs/app")
	sh(t, `systemd-run -u test-crond crond -f -l 0 -L /out/parsed
		timeout 150 sh -c 'until grep -sqx "1\{60\}" /out/parsed; do sleep 0.05; done'`) // it prints the minutes of each entry
	if !testenv.IsLong() { // crond itself waits for a full minute
		sh(t, `cut -d' ' -f6- /var/spool/cron/crontabs/app | setpriv --reuid app sh`)
	}

	waitForContent(t, "/out/crond", cronOutput)

	// The command is public.
	expect(t, `grep -rh 's 5%' /var/spool/cron/crontabs /out/parsed || stat -c '%U %a' /etc/muster-cron-*`, "app 400")
	sh(t, `systemctl stop test-crond`)
}

func testCronDaemon(t *testing.T, h host, daemon, schedule, file string) {
	resourcetest.Run(t, h.Get("cron"), resourcetest.Case{
		ID:       "root#x",
		Want:     `{"schedule":"*/5 1-3 * jan mon-fri","command":"date +%F"}`,
		Other:    `{"schedule":"@daily","command":"true"}`,
		Absent:   absent,
		Snapshot: contents("/etc/cron.d/muster-x", "/var/spool/cron/crontabs/root"),
		Slow:     daemon == "crond",
		Invalid: map[string]string{
			`{"schedule":"60 * * * *","command":"true"}`:     "the minute",
			`{"schedule":"* * * * * root","command":"true"}`: "five fields",
			`{"schedule":"@daily","command":"a\nb"}`:         "line break",
		},
	})

	installed := h.Install(t, "cron", "a."+daemon, `{"schedule":"`+schedule+`","user":"app","environment":{"A":"it's 5%"},
		"command":"printf '%s,\\%s\\n' \"$A\" $(id -un) >/out/`+daemon+`"}`)
	sh(t, `sed -i 's/@reboot/@daily/; s/^[*]/1/' `+file)
	installed.Repair(t, "schedule")
	sh(t, `sed -i 's/^[@*]/#&/' `+file)
	installed.Repair(t, "present")
}

func testTimers(t *testing.T, h host) {
	resourcetest.Run(t, h.Get("timers"), resourcetest.Case{
		ID:     "x",
		Want:   `{"calendar":"2099-01-01","command":["true"]}`,
		Other:  `{"calendar":"2098-01-01","command":["true"],"enabled":false}`,
		Absent: absent,
		Snapshot: contents(unitDir+"muster-x.timer", unitDir+"muster-timer-x.service",
			unitDir+"timers.target.wants/muster-x.timer"),
		Disturb: running("systemctl stop muster-x.timer"),
		Slow:    true,
		Invalid: map[string]string{
			`{"calendar":"daily\nA=b","command":["true"]}`:  "calendar",
			`{"calendar":"daily","command":["+/bin/true"]}`: "command",
		},
	})

	h.Refuse(t, "timers", `{"calendar":"sometimes","command":["true"]}`, "sometimes")
	h.Refuse(t, "timers", `{"calendar":"30 2 * * *","command":["true"]}`, "systemd.time(7)")
	const odd = "a \"b\" 'c' $A ${A} %h \\ é\t"
	installed := h.Install(t, "timers", "x", fmt.Sprintf(`{"calendar":"*:*:*","user":"app","environment":{"A":%q},
		"command":["sh","-c",%q,"sh",%[1]q,";","","\n"]}`, odd, `printf '%s|' $USER "$A" "$@" >/out/timer`))
	waitForContent(t, "/out/timer", "app|"+odd+"|"+odd+"|;||\n|")
	sh(t, `sed -i s/User=app/User=root/ `+unitDir+`muster-timer-x.service`)
	installed.Repair(t, "user")
	sh(t, `systemctl disable --no-reload muster-x.timer`)
	installed.Repair(t, "enabled")
	sh(t, `systemctl stop muster-x.timer`)
	installed.Repair(t, "running")
	expect(t, `systemctl show -P Environment muster-timer-x; stat -c %a `+unitDir+`*.env; echo B=1 >>`+
		unitDir+`muster-timer-x.service.env`, "600")
	installed.Repair(t, "environment")
	const dropIns = "/run/systemd/system/muster-timer-x.service.d"
	sh(t, `mkdir `+dropIns+`; cd `+dropIns+
		`; printf '[Service]\nUser=root' >a.conf; printf '[Service]\nExecStartPost=false' >b.conf`)
	installed.Repair(t, "present")
	expect(t, `ls `+dropIns, "a.conf.disabled\nb.conf")
	sh(t, `cd `+dropIns+`; printf '[Service]\nUser=0' >a.conf`)
	installed.Repair(t, "present")
	expect(t, `cd `+dropIns+`; grep User a.conf*`, "a.conf.disabled:User=0\na.conf.disabled.1:User=root")
	sh(t, `cd `+dropIns+`; rm a.conf.disabled; mv a.conf.disabled.1 a.conf`)
	h.Install(t, "timers", "x", `{"calendar":"2099-01-01","user":"app","command":["true"]}`).Undo(t)
	expect(t, `ls `+dropIns+`; systemctl show -P User muster-timer-x`, "a.conf\nb.conf\nroot")
	h.Install(t, "timers", "x", `{"calendar":"2099-01-01","command":["true"]}`)
	sh(t, `until systemctl is-failed muster-timer-x; do systemctl start muster-timer-x || true; done`)
	installed.Release(t)
	expect(t, `systemctl list-units --no-legend --state=active,failed 'muster-*'; find /etc/systemd -name 'muster-*'`, "")
}
