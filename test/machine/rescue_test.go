//go:build lab

package machine

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// runStories runs subtests on one guest. Each begins by uninstalling the applications of the one before it.
func runStories(t *testing.T, stories map[string]func(*rig)) {
	shared := start(t)
	shared.guest.MayBeDegraded = true
	shared.writeService("clock", sleepForever)
	shared.sh("systemctl start clock")
	for _, name := range slices.Sorted(maps.Keys(stories)) {
		t.Run(name, func(t *testing.T) {
			r := *shared
			r.t = t
			r.muster(r.assign("clock: {services: [clock]}")...)
			stories[name](&r)
		})
	}
}

// assign writes a site with some applications, each in the form "name: {...}", and returns the arguments that apply it.
func (r *rig) assign(applications ...string) []string {
	var names []string
	for _, application := range applications {
		name, _, _ := strings.Cut(application, ":")
		names = append(names, name)
	}

	return r.writeSite(`{site: stories, roles: {all: {hosts: "*", applications: [%s]}}, applications: {%s}}`,
		strings.Join(names, ", "), strings.Join(applications, ", "))
}

// writeService writes the unit of a service by hand.
func (r *rig) writeService(name string, lines ...string) {
	r.write("/etc/systemd/system/"+name+".service", "[Service]\n"+strings.Join(lines, "\n")+"\n")
}

const (
	sleepForever = "ExecStart=/bin/sleep 1d"
	runningAgain = "the old version is running again"
)

func TestRollbackDoesNoHarmOfItsOwn(t *testing.T) {
	runStories(t, map[string]func(*rig){
		"AccessStaysRevoked":       keepsAccessRevoked,
		"HandMadeServiceIsRescued": rescuesHandMadeService,
		"HealthyRestStays":         keepsHealthyRest,
		"MovedPortStaysOpen":       keepsMovedPortOpen,
		"RefusedHandoverIsUndone":  undoesRefusedHandover,
		"UnrelatedCrashIsIgnored":  ignoresUnrelatedCrash,
	})
}

func TestRollbackKeepsDataAndRevocations(t *testing.T) {
	runStories(t, map[string]func(*rig){
		"CheckFailsWithoutARestart": undoesFileThatFailsACheck,
		"DataOutlivesAFailedReturn": keepsDataAfterUndoneInstallation,
		"RemovalIsUndone":           undoesRemovalWithoutRepeatingIt,
		"ReplacedAccessStaysGone":   keepsReplacedKeysAndRules,
		"RevocationAloneStays":      keepsRevocationThatFailsACheck,
		"UselessAccessStaysRevoked": revokesAccessThatRepairsNothing,
	})
}

func undoesFileThatFailsACheck(r *rig) {
	const (
		clock = "clock: {services: [{name: clock, health: grep good /srv/page, startTimeout: 5}]}"
		pages = "pages: {files: [{path: /srv/page, content: %s}]}"
	)
	r.muster(r.assign(clock, fmt.Sprintf(pages, "good"))...)
	for range 2 {
		r.failsOnHost(r.assign(clock, fmt.Sprintf(pages, "bad")), "clock.service was not healthy", runningAgain)
		r.expect("cat /srv/page", "good")
	}

	r.muster(r.assign(clock, fmt.Sprintf(pages, "very good"))...)
}

func keepsDataAfterUndoneInstallation(r *rig) {
	const (
		api   = "api: {files: [{path: /etc/api.conf, content: %s}], services: [api]}"
		store = "store: {files: [{path: /srv/store/state, content: empty, keepContent: true}]}"
		// This file receives its data during the change that is rolled back.
		cache = "cache: {files: [{path: /srv/cache/state, content: empty, keepContent: true}]}"
	)
	r.writeService("api", `ExecStartPre=-/bin/sh -c "echo early >/srv/cache/state"`,
		"ExecStartPre=/bin/grep -v typo /etc/api.conf", sleepForever)
	r.muster(r.assign(store, fmt.Sprintf(api, "one"))...)
	r.sh("echo precious >/srv/store/state")
	r.muster(r.assign(fmt.Sprintf(api, "one"))...)

	r.failsOnHost(r.assign(store, cache, fmt.Sprintf(api, "typo")), "undone in part")
	r.muster(r.assign(fmt.Sprintf(api, "one"))...)
	r.expect("cat /srv/store/state /srv/cache/state", "precious\nearly")
}

// The old key and the old rule are released early, because their successors share a file with them.
func keepsReplacedKeysAndRules(r *rig) {
	const (
		oldKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl"
		newKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAfuCHKVTjquxvt6CM6tdG4SLp1Btn/nOeHHE5UOzRdf"
		api    = `api: {users: [kim, %s], sshkeys: [%s], sudoers: [{name: %[3]s, content: "kim ALL=(root) /bin/%[3]s"}],
			files: [{path: /etc/api.conf, content: %s}], services: [api]}`
		oldKeys = "{name: laptop, user: kim, keys: [" + oldKey + "]}, {name: desk, user: tom, keys: [" + oldKey + "]}"
		newKeys = "{name: phone, user: kim, keys: [" + newKey + "]}"
	)
	r.writeService("api", "ExecStartPre=/bin/grep -v typo /etc/api.conf", sleepForever)
	r.muster(r.assign(fmt.Sprintf(api, "tom", oldKeys, "cat", "one"))...)

	r.failsOnHost(r.assign(fmt.Sprintf(api, "{name: tom, ensure: absent}", newKeys, "date", "typo")), "run again")
	r.expect("grep -sho 'ssh-ed25519 [^ ]*' /home/kim/.ssh/authorized_keys /home/tom/.ssh/authorized_keys || true", newKey)
	r.expect("grep -h ^kim /etc/sudoers.d/* | grep -o '/bin/[a-z]*'", "/bin/date")
}

func keepsRevocationThatFailsACheck(r *rig) {
	const clock = "clock: {services: [{name: clock, health: id visitor, startTimeout: 5}]}"
	r.muster(r.assign(clock, "people: {users: [visitor]}")...)
	r.failsOnHost(r.assign(clock, "people: {users: [{name: visitor, ensure: absent}]}"), "only concerns access")
	r.expect("getent passwd visitor || echo gone", "gone")
}

func undoesRemovalWithoutRepeatingIt(r *rig) {
	const (
		api = "api: {files: [{path: /etc/api.conf, content: %s}], services: [api]}"
		// A rollback repeats other scripts that follow a risky step.
		risky = "%s: {files: [{path: /etc/%[1]s, content: a, risky: true}]}"
		depot = `depot: {users: [{name: depot, system: true}], directories: [{path: /srv/depot, owner: depot}],
			services: [depot], files: [{name: dump, path: /opt/dump, mode: "755", content: "#!/bin/sh\necho ran >>/run/dump"}],
			handlers: [{on: [_uninstall], do: [{action: execute, resource: "file://dump"}]}]}`
	)
	r.writeService("api", "ExecStartPre=/bin/grep -v typo /etc/api.conf", sleepForever)
	r.writeService("depot", "User=depot", "WorkingDirectory=/srv/depot", sleepForever)
	r.muster(r.assign(fmt.Sprintf(api, "one"), fmt.Sprintf(risky, "before"), depot, fmt.Sprintf(risky, "later"))...)

	r.failsOnHost(r.assign(fmt.Sprintf(api, "typo")), "the services run again")
	r.expect("systemctl is-active depot; stat -c %U /srv/depot; cat /run/dump", "active\ndepot\nran")
	r.muster(r.assign(fmt.Sprintf(api, "two"))...)
	r.expect("cat /run/dump; test ! -e /srv/depot", "ran")
}

func revokesAccessThatRepairsNothing(r *rig) {
	const (
		key    = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl"
		before = `people: {users: [leaver, mover], sshkeys: [{name: k, user: mover, keys: [` + key + `]}],
			files: [{path: /etc/sudoers.d/mover, content: "mover ALL=(ALL) ALL\n"}]}`
		after = `people: {users: [{name: leaver, ensure: absent}, mover, joiner],
			sshkeys: [{name: j, user: joiner, keys: [` + key + `]}]}`
		web    = "web: {files: [{path: /etc/web.conf, content: %s}], services: [web]}"
		access = "getent passwd leaver joiner | cut -d: -f1; " +
			"grep -sl . /home/*/.ssh/authorized_keys /etc/sudoers.d/mover || true"
	)
	r.writeService("web", "ExecStartPre=/bin/test ! -e /run/outage", sleepForever)
	r.muster(r.assign(before, fmt.Sprintf(web, "one"))...)

	r.sh("touch /run/outage")
	r.failsOnHost(r.assign(after, fmt.Sprintf(web, "two")), "the old version is not running again")
	r.expect(access, "joiner\n/home/joiner/.ssh/authorized_keys")
	if out := r.muster("host", "show", host); strings.Contains(out, "restored the earlier access") {
		r.t.Errorf("the error says that access was restored:\n%s", out)
	}

	r.sh("rm /run/outage")
	r.muster(r.assign(before, fmt.Sprintf(web, "one"))...)
	r.expect(access, "leaver\n/home/mover/.ssh/authorized_keys\n/etc/sudoers.d/mover")
}

func keepsAccessRevoked(r *rig) {
	const (
		key    = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl"
		before = "people: {users: [leaver, runner], groups: [{name: crew, members: [daemon]}], " +
			"sshkeys: [{name: k, user: runner, keys: [" + key + "]}]}"
		web = "web: {files: [{path: /etc/web.conf, content: %s}], services: [web]}"
	)
	r.writeService("web", "User=runner", "ExecStartPre=/bin/grep -v typo /etc/web.conf", sleepForever)
	r.muster(r.assign(before, fmt.Sprintf(web, "one"))...)

	after := strings.NewReplacer("leaver", "{name: leaver, ensure: absent}, joiner", "daemon", "bin").Replace(before)
	r.failsOnHost(r.assign(after, fmt.Sprintf(web, "typo")))
	r.expect("getent passwd leaver joiner | cut -d: -f1; getent group crew | cut -d: -f4", "joiner\nbin")
	r.expect("systemctl is-active web; cat /etc/web.conf; test ! -e /var/lib/muster-agent/risky/before", "active\none")
	r.muster(r.assign(before, fmt.Sprintf(web, "one"))...)
	r.expect("getent passwd leaver joiner | cut -d: -f1; getent group crew | cut -d: -f4", "leaver\ndaemon")

	// The service can't run without its user.
	const tooFew = "people: {users: [leaver, {name: runner, ensure: absent}], groups: [{name: crew, members: [bin]}]}"
	r.failsOnHost(r.assign(tooFew, fmt.Sprintf(web, "two")), "restored the earlier access of daemon, runner", runningAgain)
	r.expect("stat -c '%U %G %a' ~runner/.ssh; cat ~runner/.ssh/authorized_keys", "runner runner 700\n"+key)
}

func rescuesHandMadeService(r *rig) {
	const mail = `mail: {directories: [/srv/mail], services: [mail], files: [
		{path: /etc/mail.conf, content: %s}, {path: /srv/mail/index, content: "", keepContent: true}]}`
	r.writeService("mail", "ExecStartPre=-/bin/sh -c 'echo letter | tee -a /srv/mail/inbox /srv/mail/index'",
		"ExecStartPre=/bin/grep -v typo /etc/mail.conf", sleepForever)
	r.sh("echo by hand >/etc/mail.conf; systemctl start mail")

	r.write("/root/mail.yaml", `{services: [mail], files: [
		{path: /etc/mail.conf, content: typo}, {path: /etc/mail.extra, content: a, notify: []}]}`)
	r.contains(r.sh("! muster-agent apply /root/mail.yaml 2>&1"), runningAgain)
	r.expect("cat /etc/mail.*", "by hand")

	r.failsOnHost(r.assign(fmt.Sprintf(mail, "typo")), "the services run again")
	r.expect("systemctl is-active mail; cat /etc/mail.conf", "active\nby hand")
	r.expect("grep -hc letter /srv/mail/*", "2\n2") // one from each start
	r.muster(r.assign(fmt.Sprintf(mail, "right"))...)
}

func keepsHealthyRest(r *rig) {
	const (
		proxy = `proxy: {files: [{path: /etc/proxy, content: %s, risky: true, notify: run cp /etc/proxy /run || true}]}`
		store = `store: {services: [store], firewall: [{name: store, rules: [{action: accept, protocol: tcp}]}]}`
		setup = `setup: {commands: [{name: migrate, check: test -e /run/migrated, run: "false"}]}`
	)

	// The change also releases clock, which keeps running, and so needs no rescue.
	r.writeService("store", "ExecStartPre=/bin/false", sleepForever)
	r.failsOnHost(r.assign(fmt.Sprintf(proxy, "one"), store), "nothing was undone, because it did not run before")
	r.expect("grep -h . /etc/proxy /run/proxy", "one\none")

	apply := r.assign(fmt.Sprintf(proxy, "two"), setup)
	r.failsOnHost(apply, "command migrate")
	r.expect("grep -h . /etc/proxy /run/proxy; touch /run/migrated", "two\ntwo")
	r.muster(apply...)
}

func keepsMovedPortOpen(r *rig) {
	const (
		rules = `%s: {firewall: [{name: %[1]s, rules: [{action: accept, protocol: tcp, ports: [%d]}]}]}`
		setup = `between: {commands: [{name: prepare, check: "false", run: "false"}]}`
	)
	r.muster(r.assign(fmt.Sprintf(rules, "all", 4443))...)
	r.failsOnHost(r.assign(fmt.Sprintf(rules, "all", 22), setup, fmt.Sprintf(rules, "site", 4443)), "undone")
	r.contains(r.sh("nft list ruleset"), "4443")
}

func undoesRefusedHandover(r *rig) {
	const edge = `edge: {files: [{path: /etc/edge, content: %s, notify: reload edge}], services: [edge, %s]}`
	r.writeService("edge", sleepForever, "ExecReload=/bin/grep -v typo /etc/edge")
	r.writeService("heir", "ExecStartPre=/bin/sh -c 'echo Address already in use; sleep 1; false'", sleepForever)
	r.muster(r.assign(fmt.Sprintf(edge, "one", ""))...)
	r.failsOnHost(r.assign(fmt.Sprintf(edge, "typo", "heir")), "edge.service has not accepted the change")
	r.expect("cat /etc/edge", "one")
}

func ignoresUnrelatedCrash(r *rig) {
	const motd = `motd: {files: [{path: /etc/motd, content: %s, notify: run sh /run/meanwhile}]}`
	for _, name := range []string{"client", "victim"} {
		r.writeService(name, "Restart=always", "RestartSec=1",
			"ExecStart=/bin/sh -c 'until [ -e /run/%N.outage ]; do sleep 0.2; done; exit 1'")
	}

	// The change waits for the services, so the later ones find that they have stayed up.
	r.sh("systemctl start client victim; echo systemctl restart client victim >/run/meanwhile")
	r.muster(r.assign(fmt.Sprintf(motd, "one"))...)
	r.write("/run/meanwhile",
		"touch /run/client.outage; until systemctl show client | grep 'NRestarts=[2-9]'; do sleep 0.2; done")
	r.expectSuccess(r.assign(fmt.Sprintf(motd, "two")))
	r.expect("systemctl stop client; cat /etc/motd", "two")

	// After a restart, only the rollback shows that the change is not the cause.
	r.write("/run/meanwhile", "systemctl restart victim; touch /run/victim.outage; sleep 2; : >/run/meanwhile")
	apply := r.assign(fmt.Sprintf(motd, "three"))
	r.failsOnHost(apply, "the old version is not running again: victim.service")
	r.muster(apply...)
}

func TestServicesOfEveryKindAreTried(t *testing.T) {
	runStories(t, map[string]func(*rig){
		"IdleService":  triesIdleService,
		"InitScript":   noticesLostDaemon,
		"LoggedErrors": showsLoggedErrors,
		"PortHandover": handsPortOver,
		"Socket":       restartsSocketWithItsService,
	})
}

func triesIdleService(r *rig) {
	const imap = `imap: {services: [imap, nightly], files: [
		{path: /etc/imap/main, content: %s}, {path: /etc/imap/users, content: %s, notify: reload imap}]}`
	r.writeService("imap", "ExecStartPre=/bin/sh -c '! grep -r typo /etc/imap'", "ExecStart=/bin/sleep 1")
	r.writeService("nightly", "ExecStart=/bin/touch /run/nightly")
	r.write("/etc/systemd/system/imap.socket", "[Socket]\nListenStream=143\n")
	r.write("/etc/systemd/system/nightly.timer", "[Timer]\nOnActiveSec=1d\n")
	r.sh("systemctl start imap.socket nightly.timer")
	r.muster(r.assign(fmt.Sprintf(imap, "one", "one"))...)
	r.failsOnHost(r.assign(fmt.Sprintf(imap, "typo", "one")), runningAgain)
	r.muster(r.assign(fmt.Sprintf(imap, "one", "one"))...)
	r.failsOnHost(r.assign(fmt.Sprintf(imap, "one", "typo")), runningAgain)
	r.muster(r.assign(fmt.Sprintf(imap, "two", "two"))...)
	r.sh("systemctl is-active imap.socket; test ! -e /run/nightly")
}

func noticesLostDaemon(r *rig) {
	const inet = "inet: {files: [{path: /etc/inet, content: %s}], services: [inet, tuning]}"
	const generated = "Type=forking\nGuessMainPID=no\nRemainAfterExit=yes"
	r.writeService("inet", generated, "ExecStart=/bin/sh -c 'sh /etc/inet &'")
	r.writeService("tuning", generated, "ExecStart=/bin/true")
	r.muster(r.assign(fmt.Sprintf(inet, "sleep 1d"))...)
	r.failsOnHost(r.assign(fmt.Sprintf(inet, "sleep 1")), "undone: inet.service has no process anymore; "+runningAgain)
}

func showsLoggedErrors(r *rig) {
	const dns = `dns: {files: [{path: /etc/zone, content: "%s\n"}], services: [dns],
		parameters: [{key: token, value: hunter22, schema: {secret: true}}]}`
	r.writeService("dns", "ExecStart=/bin/sh -c 'cat /etc/zone; exec sleep 1d'")
	r.contains(r.muster(r.assign(fmt.Sprintf(dns, "<3>bad record near ${token}"))...),
		"warning: errors in the log of dns.service: bad record near ***")
	if out := r.muster(r.assign(fmt.Sprintf(dns, "loaded"))...); strings.Contains(out, "errors in the log") {
		r.t.Errorf("the corrected file has a warning:\n%s", out)
	}
}

func handsPortOver(r *rig) {
	const front = `front: {files: [{path: /etc/port, content: "%d", notify: restart old}], services: [old, %s]}`
	r.write("/opt/listen", `use IO::Socket::INET;
		my $socket = IO::Socket::INET->new(LocalPort => shift, Listen => 1) or die $!; exit if @ARGV && fork; sleep`)
	r.writeService("old", "ExecStart=/bin/sh -c 'exec perl /opt/listen $(cat /etc/port)'", "ExecStop=/bin/sleep 1")
	r.writeService("forking", "Type=forking", "ExecStart=/usr/bin/perl /opt/listen 81 fork")
	r.writeService("simple", "ExecStart=/usr/bin/perl /opt/listen 82")
	r.writeService("silent", "Type=forking", "StandardError=null", "ExecStart=/usr/bin/perl /opt/listen 83 fork")
	r.muster(r.assign(fmt.Sprintf(front, 81, ""))...)
	r.contains(r.muster(r.assign(fmt.Sprintf(front, 82, "forking"))...), "restarted old")
	r.muster(r.assign(fmt.Sprintf(front, 83, "forking, simple"))...)

	const run = "systemctl show -p InvocationID old"
	untouched := r.sh(run)
	apply := r.assign(fmt.Sprintf(front, 84, "forking, simple, silent"))
	for range 2 {
		r.failsOnHost(apply, "service silent")
		r.expect(run, untouched)
	}

	r.sh("systemctl restart old")
	r.muster(apply...)
	r.expect("systemctl is-active old forking simple silent | uniq", "active")
}

func restartsSocketWithItsService(r *rig) {
	const hi = `hi: {services: [hi.socket, hi, each.socket], files: [
		{path: /etc/systemd/system/hi.socket, content: "[Socket]\nListenStream=%d"},
		{path: /opt/hi, content: '%s; open S, "<&=3"; while (accept C, S) { print C "hi"; close C }'}]}`
	const state = "systemctl is-active fan each@*.service; bash -c 'cat </dev/tcp/127.0.0.1/9002'"
	r.writeService("hi", "ExecStart=/usr/bin/perl /opt/hi")
	r.writeService("fan", sleepForever, "[Unit]", "Requires=hi.service")
	r.writeService("each@", sleepForever)
	r.write("/etc/systemd/system/each.socket", "[Socket]\nListenStream=9003\nAccept=yes\n")
	r.muster(r.assign(fmt.Sprintf(hi, 9001, ""))...)
	r.sh("systemctl start fan; bash -c ': </dev/tcp/127.0.0.1/9003'")

	r.muster(r.assign(fmt.Sprintf(hi, 9002, ""))...)
	r.expect(state, "active\nactive\nhi")
	r.failsOnHost(r.assign(fmt.Sprintf(hi, 9001, "die")), runningAgain)
	r.expect(state, "active\nactive\nhi")
	r.muster(r.assign(fmt.Sprintf(hi, 9002, ""))...)
}
