//go:build lab

package main

import (
	"encoding/json"
	"net/http"
	"os"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/hypervisor"
	"github.com/muster-hq/muster/test/site"
)

// test/guides runs the whole provisioning guide with a container. This test runs the guide's distribution on a virtual
// machine, whose image has no agent.
func TestDocumentedCommandsLeadToAReadyHost(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	r := newRig(t, 1)
	r.must(site.Pack(t.Context(), repository, "1.0.0", r.dir+"/dist", r.bin+"/muster-agent"))
	r.must(hypervisor.Image{Packages: checkers()}.Write(t.Context(), r.Pool+"/debian.qcow2"))
	r.sh("muster platform create hv1 --driver libvirt --setting libvirt.type=qemu --test")
	r.sh(r.documented("guides/provisioning.md", "distribution create"))
	t.Log(r.sh(`muster setting set root_ssh_keys='ssh-ed25519 AAAA me' --distribution debian
		muster host create web1 --platform hv1 --distribution debian
		muster machine provision web1
		muster host show web1 -o wide; muster host inspect web1 /root/.ssh/authorized_keys`,
		"reports: started", "READY", "AAAA me"))
}

// The image is like a minimal cloud image: it has cloud-init, but no agent, curl or wget. It also has nginx, because
// the lab has no mirror.
func TestExampleSiteServesItsPageFromAVirtualMachine(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	r := newRig(t, 1)
	r.must(site.Pack(t.Context(), repository, "1.0.0", r.dir+"/dist", r.bin+"/muster-agent"))
	r.must(hypervisor.Image{Packages: []string{"cloud-init", "nginx"}}.Write(t.Context(), r.Pool+"/debian.qcow2"))
	example, err := os.ReadFile(repository + "/examples/virtual-machine/muster.yaml")
	r.must(err)
	r.must(os.Mkdir(r.dir+"/site", 0o700))

	// The lab may lack KVM.
	r.write("site/muster.yaml", strings.Replace(string(example), "{libvirt.", "{libvirt.type: qemu, libvirt.", 1))
	t.Log(r.sh("muster apply site --yes || { "+showInstallation+"; false; }", "Prod/web1  machine created"))
	r.sh(`curl -fsS "http://$(virsh -c qemu:///system net-dhcp-leases default | grep -o '192[0-9.]*')/"`,
		"Hello from web1")
	r.sh("muster apply site --detailed-exitcode", "no changes to apply")
}

// newDebianRig returns a rig in which the host web1 has the flavor debian and a mirror without the files that match
// missing. It also returns the mirror's address.
func newDebianRig(t *testing.T, missing string) (*rig, string) {
	t.Helper()
	r := newRig(t, 1)
	dir, err := hypervisor.DebianMirror(t.Context())
	r.must(err)
	mirror, err := r.Listen()
	r.must(err)
	t.Cleanup(func() { _ = mirror.Close() })
	go func() {
		_ = http.Serve(mirror, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if lacks, _ := path.Match(missing, req.URL.Path); lacks {
				http.NotFound(w, req)
				return
			}

			http.StripPrefix("/debian", http.FileServer(http.Dir(dir))).ServeHTTP(w, req)
		}))
	}()

	suite := "http://" + mirror.Addr().String() + "/debian/dists/bookworm"
	debian, _ := model.FlavorNamed("debian")
	var params string
	for _, p := range debian.Parameters {
		if p.Key == model.FlavorArgs {
			r.must(json.Unmarshal(p.Value, &params))
		}
	}

	r.sh(`muster platform create lab --driver libvirt --setting libvirt.type=qemu
		muster distribution create debian --flavor debian --setting mirror=` + suite + `
		muster setting set kernelParams --detach 'debian-installer/allow_unauthenticated=true mitigations=off ` + params + `' --distribution debian
		muster host create web1 --platform lab --distribution debian`)
	return r, suite
}

const showInstallation = "muster host timeline web1; muster machine show web1; muster machine console web1 | tail -n 40"

// follow waits until the installation shows all strings, and logs each new entry of the timeline. It stops waiting at a
// failure.
func (r *rig) follow(want ...string) {
	r.t.Helper()
	logged := map[string]bool{}
	for range time.Tick(10 * time.Second) { // the setting provision.timeout ends it
		for line := range strings.Lines(r.sh("muster host timeline web1 | tr -s ' '")) {
			if !logged[line] {
				logged[line] = true
				r.t.Log(time.Now().Format(time.TimeOnly), strings.TrimSpace(line))
			}
		}

		if _, err := r.try(showInstallation+"; muster host show web1 -o wide", want...); err == nil {
			return
		}

		if strings.Contains(r.sh("muster machine show web1 -o json"), `"ERROR"`) {
			r.sh(showInstallation, want...)
			return
		}
	}
}

func TestDebianInstallerReportsItsStepsAndLeadsToAReadyHost(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	r, _ := newDebianRig(t, "")
	r.must(site.Pack(t.Context(), repository, "1.0.0", r.dir+"/dist", r.bin+"/muster-agent"))
	r.sh(`echo '{"name": "hello", "packages": [{"name": "hello"}]}' | muster app create -f -
		muster app install hello web1 --detach
		muster machine provision web1 --detach`)
	r.follow("at step download-installer", "at step bootstrap-base")
	if console := r.sh("muster machine console web1"); strings.Contains(console, "1*installer") {
		t.Errorf("the console has the status line of GNU screen:\n%s", console)
	}

	r.follow("at step pkgsel", "reports: done", "READY")
	t.Log(r.sh("muster host timeline web1; muster host list; muster host inspect web1 /var/lib/dpkg/info/hello.list",
		"in-sync", "/usr/bin/hello"))
}

// The mirror lists a component of the installer, but does not have it.
func TestDebianInstallerShowsItsQuestion(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	r, _ := newDebianRig(t, "/debian/pool/apt-setup-udeb*")
	r.sh("muster machine provision web1 --detach")
	r.follow("Downloading a file failed", "Prompt: '?'")
	asked := time.Now()
	r.until("muster machine show web1", "the installer waits at a question: ")
	t.Logf("the question was shown after %s", time.Since(asked))

	// The installer's own report, which needs no console.
	r.until("muster machine show web1", "Downloading a file failed: (retriever/net/error)")
	t.Log(r.sh(showInstallation))
	r.sh("muster machine console web1", "saved when the installer asked", "apt-setup-udeb")
}

func TestDebianInstallerReadsThePreseedAndReportsABrokenMirror(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	r, suite := newDebianRig(t, "/debian/dists/*/*Release")
	r.sh("muster machine provision web1 --detach")
	r.follow("STATE     ERROR", "downloaded preseed.cfg", "reports: started", "reports: failed", suite+"/Release")
}
