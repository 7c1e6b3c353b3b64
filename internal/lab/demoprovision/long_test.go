//go:build lab

package main

import (
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/lab/guest"
	"github.com/muster-hq/muster/internal/lab/hypervisor"
	"github.com/muster-hq/muster/internal/lab/pages"
	"github.com/muster-hq/muster/internal/lab/site"
)

func optedIn(t *testing.T) bool {
	long := os.Getenv("MUSTER_TEST_PROVISION") == "long"
	if !long {
		t.Log("this takes minutes without KVM: MUSTER_TEST_PROVISION=long runs it")
	}
	return long
}

// The pool and the network exist already, and the image has no agent.
func TestDocumentedCommandsLeadToAReadyHost(t *testing.T) {
	t.Parallel()
	if !optedIn(t) {
		return
	}
	r := newRig(t, 1)
	r.must(site.Pack(t.Context(), repository, "1.0.0", r.dir+"/dist", r.bin+"/muster-agent"))
	r.must(hypervisor.Image{Packages: checkers()}.Write(t.Context(), r.Pool+"/debian.qcow2"))
	var blocks []string
	for _, b := range pages.Written(t, repository) {
		if strings.Contains(b.String(), "provisioning.md") {
			blocks = append(blocks, b.Text)
		}
	}
	server := r.shell(t.Context(), "unset ${!MUSTER_*}; exec "+blocks[1])
	r.must(server.Start())
	t.Cleanup(func() { _ = server.Wait() })
	r.until("curl -f http://127.0.0.1:8000/readyz; ls muster-data/admin-password")
	r.sh("mkdir .ssh; echo ssh-ed25519 AAAA me >.ssh/id.pub")
	commands := strings.Replace(strings.Join(blocks[2:5], "\n"), " --test", " --test --setting libvirt.type=qemu", 1)
	t.Log(r.sh("unset ${!MUSTER_*}\n"+commands+"\nmuster host show web1 -o wide; muster machine fetch web1 /root/.ssh/authorized_keys", "reports: started", "READY", "AAAA me"))
}

// The mirror has only the installer's kernel and initial RAM disk.
func TestDebianInstallerReadsThePreseedAndReportsABrokenMirror(t *testing.T) {
	t.Parallel()
	if !optedIn(t) {
		return
	}
	r := newRig(t, 1)
	r.must(guest.Download(r.dir, `apt-get -q download "$1"`, "debian-installer-12-netboot-amd64"))
	fetch := exec.CommandContext(t.Context(), "sh", "-ec", `dpkg-deb -x *.deb package
		images=mirror/debian/dists/bookworm/main/installer-amd64/current/images
		mkdir -p $images; mv package/usr/lib/debian-installer/images/12/amd64/text $images/netboot`)
	fetch.Dir = r.dir
	if out, err := fetch.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	mirror, err := r.Listen()
	r.must(err)
	defer mirror.Close()
	go func() { _ = http.Serve(mirror, http.FileServer(http.Dir(r.dir+"/mirror"))) }()
	suite := "http://" + mirror.Addr().String() + "/debian/dists/bookworm"
	r.sh(`muster platform create lab --driver libvirt --setting libvirt.type=qemu
		muster distribution create debian --flavor debian --setting mirror=` + suite + `
		muster host create web1 --platform lab --distribution debian
		muster machine provision web1`)
	const show = "muster host timeline web1; muster machine console web1 | tail -n 30"
	r.until(show, "downloaded preseed.cfg", "reports: started")
	r.until(show, "reports: failed", suite+"/Release")
	t.Log(r.sh(show))
}
