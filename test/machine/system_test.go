//go:build lab

package machine

import (
	"strings"
	"testing"
)

func TestSystemSettingsAreWatchedEditedAndRestored(t *testing.T) {
	// Without its last character.
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4"
	const app = `{"name":"base","users":[{"name":"app","createHome":true}],
		"directories":[{"name":"above","path":"/mnt/a"},{"name":"point","path":"/mnt/a/b","owner":"app"}],"resources":[
		{"collection":"mounts","name":"declared","attributes":{"path":"/mnt/a/b","device":"tmpfs","fstype":"tmpfs"}},
		{"collection":"sshkeys","name":"found","attributes":{"user":"root","keys":["` + key + `f"]}},
		{"collection":"sshkeys","name":"only","attributes":{"user":"root","exclusive":true,"keys":["` + key + `g"]}},
		{"collection":"lines","name":"a","attributes":{"path":"/etc/shop","match":"^a","line":"a first"}},
		{"collection":"lines","name":"b","attributes":{"path":"/etc/shop","line":"b first"}},
		{"collection":"ini","name":"c","attributes":{"path":"/etc/shop","section":"s","key":"first","value":"1"}},
		{"collection":"hosts","name":"d","attributes":{"name":"first","addresses":["192.0.2.7"]}},
		{"collection":"sshkeys","name":"e","attributes":{"user":"app","keys":["` + key + `f first"]}},
		{"collection":"sudoers","name":"f","attributes":{"content":"app ALL=/bin/first"}},
		{"collection":"timers","name":"g","attributes":{"calendar":"2099-01-01","command":["echo","first"]}},
		{"collection":"sysctl","name":"h","attributes":{"key":"net.ipv4.ip_default_ttl","value":"70"}},
		{"collection":"mounts","name":"i","attributes":{"path":"/srv/first","device":"tmpfs","fstype":"tmpfs"}},
		{"collection":"hostname","name":"j","attributes":{"name":"first"}},
		{"collection":"timezone","name":"k","attributes":{"zone":"Asia/Tokyo"}}]}`
	const state = `cd /etc; cat shop hosts fstab hostname; hostname; date +%z; sysctl net.ipv4.ip_default_ttl
		cat /root/.ssh/*; ls -A /mnt /srv /home sudoers.d sysctl.d systemd/system`
	r := start(t)
	r.sh("printf 'a old\nother' >/etc/shop; touch /etc/hosts /etc/fstab")
	r.write("/root/.ssh/authorized_keys", key+"f\n"+key+"h\n")
	before := r.sh(state)
	r.install(app)
	r.expect("cat /root/.ssh/authorized_keys", key+"f\n"+key+"g")
	r.sh(`sed -i 's/^a first/a edited/' /etc/shop; hostname other; systemctl stop muster-g.timer; sysctl net.ipv4.ip_default_ttl=9
		touch /srv/first/data; mount -o remount,ro /srv/first; rm /home/app/.ssh/authorized_keys`)
	r.contains(r.waitDrift(6), "a edited")
	r.muster("host", "reapply", host)
	r.waitDrift(0)

	edited := strings.NewReplacer("first", "second", "^a", "^a ").Replace(app)
	r.muster("app", "edit", "base", "-f", r.local("edit.json", edited))
	r.expect("cat /etc/shop; ls /srv", "a second\nother\nb second\n[s]\nsecond=1\nsecond")
	r.muster("app", "uninstall", "base", host)
	r.expect(state, before)
}
