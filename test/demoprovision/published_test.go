//go:build lab

package main

import (
	"os"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/hypervisor"
)

func TestPublishedClientDoesTheWholeCycleOnLibvirt(t *testing.T) {
	t.Parallel()
	source := testenv.PublishedClient(t)

	r := newRig(t, 1)
	r.must(hypervisor.Image{Repository: repository}.Write(t.Context(), r.Pool+"/debian.img"))
	r.installPublishedClient(source)
	addPlatform := func(url string) string {
		return `./comodit platforms add acme -d -t -j '{"name": "lab", "driver": {"className": "com.guardis.cortex.server.driver.LibvirtDriver"},
			"settings": [{"key": "libvirt.connectUrl", "value": "` + url + `"}, {"key": "libvirt.type", "value": "qemu"}]}'`
	}

	r.sh(addPlatform("qemu:///nowhere"), "Could not create", "libvirt.connectUrl")
	r.sh(addPlatform("qemu:///system"), "libvirt.domain.fmt", "libvirt.disk.fmt")
	r.sh("./comodit platforms files show-content acme lab libvirt.domain.fmt", "<domain")
	r.sh(`./comodit distributions add acme -j '{"name": "debian", "settings": [{"key": "image", "value": "debian.img"}]}'`)
	r.sh(`./comodit hosts add acme Dev -j '{"name": "web1", "platform": "lab", "distribution": "debian"}'`)

	const host = " acme Dev web1"
	r.sh("./comodit hosts provision"+host+"; ./comodit hosts show"+host, "PROVISIONING")
	r.until("muster host show web1 -o wide", "READY") // starting Python all the time would slow the machine down
	r.sh("./comodit hosts show"+host, "READY")
	r.sh("./comodit hosts instance properties"+host, "ip.eth0", "192.168.122.")
	r.sh("./comodit hosts vnc"+host, "viewer of ", ":59")
	for _, c := range []struct{ verb, state, domain string }{
		{"pause", "PAUSED", "paused"}, {"resume", "RUNNING", "running"}, {"shutdown", "STOPPED", "shut off"},
		{"start", "RUNNING", "running"}, {"poweroff", "STOPPED", "shut off"},
	} {
		if out := r.sh("./comodit hosts instance " + c.verb + host); out != "" {
			t.Fatalf("%s: %s", c.verb, out)
		}

		r.until("muster machine show web1", c.state)
		r.sh("./comodit hosts instance show"+host+"; virsh -c qemu:///system domstate web1", "State: "+c.state, c.domain)
	}

	r.sh("./comodit hosts instance delete" + host)
	r.until(`! { virsh -c qemu:///system list --all --name; find ` + hypervisor.PoolPath +
		` -name 'muster-*' ! -name '*.gone'; } | grep .`)
}

// installPublishedClient makes ./comodit run the client as the administrator.
// The client exits with status 0 even if the server refuses a request, so only its output shows a refusal.
func (r *rig) installPublishedClient(source string) {
	r.must(os.Symlink(source, r.dir+"/source"))
	r.write("comodit", "#!/bin/sh\nPYTHONPATH=source exec /usr/bin/python3 -B source/comodit \"$@\"")
	r.sh(`mkdir .comodit; ln -s ../source/templates .comodit/templates
cat >.comoditrc <<END
[client]
default_profile = default
[default]
api = $MUSTER_SERVER
username = admin
password = $(cat "$MUSTER_PASSWORD_FILE")
vnc_viewer_call = echo viewer of %h:%p
END`)
}
