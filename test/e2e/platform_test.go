//go:build lab

package e2e

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/lab/hypervisor"
)

func TestDomainDeletedByHandIsReportedAndReplaced(t *testing.T) {
	t.Parallel()
	r := startOn(t, startHypervisor(t), 1)
	old := r.provision("web1")
	agent := r.enroll("web1")
	r.run("machine reboot web1 --detach")
	r.waitMachine("web1", "its agent to be back")
	if err := errors.Join(agent.Stop(), agent.Start()); err != nil {
		t.Fatal(err)
	}

	r.waitMachine("web1", "RUNNING agent Up")
	r.virsh("test", "suspend "+uuid(old))
	r.waitMachine("web1", "PAUSED")
	r.virsh("test", "destroy "+uuid(old))
	r.waitMachine("web1", "STOPPED")
	r.virsh("test", "undefine "+uuid(old))
	deleted := time.Now()
	r.waitMachine("web1", "deleted on the platform")
	t.Logf("reported after %s", time.Since(deleted))
	r.waitState("web1", model.HostError)
	if err := agent.Stop(); err != nil {
		t.Fatal(err)
	}

	r.waitMachine("web1", "agent Down")
	r.run("machine provision web1 --detach")
	second := r.waitMachine("web1", awaitsAgent).UUID
	if out := r.run("platform clean lab --yes"); !strings.Contains(out, ".disk") {
		t.Errorf("the disk of the deleted machine was no orphan:\n%s", out)
	}

	r.wantOnly("test", second)
	if second == old {
		t.Error("the new machine has the id of the deleted one")
	}

	r.virsh("test", "destroy "+uuid(second)) // before its agent has enrolled
	r.waitMachine("web1", "stopped before its agent enrolled")
	r.run("machine provision web1 --detach")
	r.waitMachine("web1", awaitsAgent)
	r.virsh("test", "destroy "+uuid(second))
	r.virsh("test", "undefine "+uuid(second))
	r.waitMachine("web1", "deleted on the platform")
	r.run("machine destroy web1 --yes --detach")
	r.run("host delete web1 --yes")
	r.waitForWork("the destruction", noWork)
	r.wantOnly("test")
	timeline := r.run("host timeline web1")
	t.Log("\n" + timeline)
	if !strings.Contains(timeline, "deleted on the platform") {
		t.Error("the timeline of the deleted host is incomplete")
	}
}

func TestProvisionListsAllProblemsAndCreatesNothing(t *testing.T) {
	t.Parallel()
	r := startOn(t, startHypervisor(t), 1)
	r.virsh("test", "vol-create-as default-pool filler 102390M --allocation 102390M")
	r.virsh("test", "net-destroy default")
	r.run("distribution create os --setting image=missing.qcow2 --setting image.checksum=sha256:12 --setting " +
		"provision.timeout=soon")
	r.addHost("web1", "lab", "os")
	for _, flag := range []string{"--dry-run", "--detach"} {
		r.refused("machine provision web1 "+flag, "is full", "libvirt.network",
			"missing.qcow2 does not exist", "image.checksum", "provision.timeout")
	}

	r.waitState("web1", model.HostDefined)
	r.wantOnly("test")
}

// serveImage serves an image whose second half arrives once release is closed.
func serveImage(t *testing.T, hv *hypervisor.Hypervisor, release <-chan struct{}) (url, checksum string) {
	t.Helper()
	image := bytes.Repeat([]byte("disk"), 1<<20)
	listener, err := hv.Listen()
	if err != nil {
		t.Fatal(err)
	}

	server := &httptest.Server{
		Listener: listener,
		Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			w.Header().Set("Content-Length", strconv.Itoa(len(image)))
			_, _ = w.Write(image[:len(image)/2])
			select {
			case <-release:
				_, _ = w.Write(image[len(image)/2:])
			case <-req.Context().Done():
			case <-t.Context().Done():
			}
		})},
	}

	server.Start()
	t.Cleanup(server.Close)
	return server.URL + "/os.img", fmt.Sprintf("sha256:%x", sha256.Sum256(image))
}

func TestDestroyDuringCopyLeavesOnlyTheNextMachine(t *testing.T) {
	t.Parallel()
	r := startOn(t, startHypervisor(t), 1)
	release := make(chan struct{})
	url, checksum := serveImage(t, r.hv, release)
	r.run("platform create vms --driver libvirt --setting libvirt.type=qemu --setting vm_memory=64")
	r.run("distribution create os --setting image=" + url + " --setting image.checksum=" + checksum)
	r.addHost("web1", "vms", "os")
	r.run("machine provision web1 --detach")
	old := r.waitMachine("web1", "copying image os.img").UUID
	r.refused("machine provision web1 --detach", "in progress since", "at step image")
	r.run("machine destroy web1 --yes")
	r.run("machine provision web1 --detach")
	r.waitMachine("web1", "copying image os.img")
	close(release)
	id := r.waitMachine("web1", awaitsAgent).UUID
	r.wantOnly("qemu", id)
	if id == old {
		t.Error("the destroyed machine was continued")
	}

	var images struct{ Items []model.Image }
	r.call(client.Op{Name: "platforms.images.show", Params: r.params("plat", "vms")}, &images)
	if len(images.Items) != 1 || images.Items[0].Overlays != 1 || images.Items[0].Size == 0 {
		t.Errorf("images: %+v", images.Items)
	}

	if out := r.run("platform clean vms --yes"); !strings.Contains(out, "no orphans") {
		t.Errorf("clean offers what is in use:\n%s", out)
	}

	r.run("machine destroy web1 --yes --detach")
	r.waitForWork("the destruction", noWork)
	r.run("platform clean vms --yes")
	if left := r.virsh("qemu", "vol-list default"); strings.Contains(left, "muster-image") {
		t.Errorf("the unused image is left:\n%s", left)
	}

	r.set("distribution", "settings.update", r.params("dist", "os", "key", "image.checksum"),
		"image.checksum", "sha256:"+strings.Repeat("0", 64))
	r.refused("machine provision web1", "check", "image.checksum", "has another checksum")
	r.wantOnly("qemu")
}

func TestCorrectedCredentialsResumeWaitingWork(t *testing.T) {
	t.Parallel()
	authority, certificate, key := newCertificates(t)
	_, strangeCertificate, strangeKey := newCertificates(t)
	config := []string{"listen_tls = 1"}
	for name, text := range map[string]string{"ca_file": authority, "cert_file": certificate, "key_file": key} {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}

		config = append(config, fmt.Sprintf("%s = %q", name, path))
	}

	r := startOn(t, startHypervisor(t, config...), 1)
	r.run("platform delete lab --yes")
	r.run("platform create lab --driver com.guardis.cortex.server.services.provisioning.LibvirtDriver --test",
		"--setting=libvirt.connectUrl=test://"+hypervisor.Address+"/default", "--setting=libvirt.caCert="+authority,
		"--setting=libvirt.clientCert="+certificate, "--setting=libvirt.clientKey="+key)
	use := func(certificate, key string) {
		r.set("platform", "settings.update", r.params("plat", "lab", "key", "libvirt.clientCert"),
			"libvirt.clientCert", certificate)
		r.set("platform", "settings.update", r.params("plat", "lab", "key", "libvirt.clientKey"), "libvirt.clientKey", key)
	}

	running := r.provision("web1")
	stopped := r.provision("web2")
	r.enroll("web1")
	r.virsh("test", "destroy "+uuid(stopped))
	r.waitMachine("web2", "ERROR")

	use(strangeCertificate, strangeKey)
	r.refused("machine stop web1 --force", "libvirt.clientCert")
	r.refused("machine provision web2", "libvirt.clientCert")
	use(certificate, key)
	r.waitMachine("web1", "STOPPED")
	r.waitMachine("web2", awaitsAgent)
	r.wantOnly("test", running, stopped)
}

// switchTo makes a new organization the site's.
func (r *platformRig) switchTo(organization string) {
	r.t.Helper()
	r.site.Org = organization
	r.run("org create " + organization)
	r.run("env create " + r.site.Env)
}

func TestOrphansOfARestoreAreAdoptedOrCleanedButNothingForeign(t *testing.T) {
	t.Parallel()
	hv := startHypervisor(t)
	r := startOn(t, hv, 1)
	secondCluster := startOn(t, hv, 1)
	foreign := secondCluster.provision("stranger")
	r.switchTo("neighbor")
	r.run("platform create lab --driver libvirt --setting libvirt.connectUrl=test:///default")
	neighbors := r.provision("private")
	r.run("machine forget private --detach")
	r.site.Org = "demo"
	kept := r.provision("kept")
	backup := filepath.Join(r.dir, "backup")
	r.run("backup save " + backup)
	needed := r.provision("needed")
	unneeded := r.provision("unneeded")
	r.run("backup restore --yes " + backup)

	all := r.run("platform machines lab")
	offered := r.run("platform clean lab --dry-run")
	t.Logf("\n%s\n%s", all, offered)
	for _, line := range []string{
		`kept +machine +used +production/`,
		`\bneeded +machine +orphan`,
		`unneeded +machine +orphan`,
		`stranger +machine +foreign`,
		`test +machine +foreign`,
	} {
		if row := regexp.MustCompile(line); !row.MatchString(all) ||
			row.MatchString(offered) != strings.HasSuffix(line, "orphan") {
			t.Errorf("%q is missing, or wrongly offered for deletion", line)
		}
	}

	if strings.Contains(all, "private") || strings.Contains(all, neighbors) {
		t.Error("the objects of another organization are listed")
	}

	r.addHost("needed", "lab", nil)
	r.refused("machine adopt needed "+uuid(foreign), "is foreign")
	r.refused("machine adopt needed "+uuid(neighbors), "has nothing with the id")
	r.refused("platform clean lab", "not confirmed")
	r.wantOnly("test", foreign, neighbors, kept, needed, unneeded)

	r.run("machine adopt needed " + uuid(needed))
	r.run("machine stop needed --force")
	r.run("machine start needed")
	r.enroll("needed")
	r.run("platform clean lab --yes")
	r.wantOnly("test", foreign, neighbors, kept, needed)
}

func TestTenantReachesNeitherSocketNorNetworkOfTheNode(t *testing.T) {
	t.Parallel()
	r := startOn(t, startHypervisor(t), 1)
	r.switchTo("tenant")
	const create = "platform create lab --driver libvirt --setting libvirt.connectUrl=test:///default"
	r.refused(create+" --test", "libvirt.connectUrl", "--platform-allow local")
	r.run(create)
	r.addHost("web1", "lab", nil)
	r.refused("machine provision web1 --detach", "--platform-allow local")
	r.refused("platform machines lab", "--platform-allow local")
	r.refused("platform images lab", "--platform-allow local")
	authority, certificate, key := newCertificates(t)
	out, err := r.try(
		"platform create inside --driver libvirt --test --setting libvirt.connectUrl=qemu://localhost/system",
		"--setting=libvirt.caCert="+authority, "--setting=libvirt.clientCert="+certificate,
		"--setting=libvirt.clientKey="+key)
	if err == nil || !strings.Contains(out, "is not public") {
		t.Errorf("%v: %s", err, out)
	}

	r.wantOnly("test")
}

// forHosts does an operation for the hosts h0, h1 and so on, 16 at a time.
func (r *platformRig) forHosts(hosts int, op client.Op) {
	var wg sync.WaitGroup
	for first := range 16 {
		wg.Go(func() {
			for n := first; n < hosts; n += 16 {
				r.call(client.Op{Name: op.Name, Body: op.Body, Params: r.params("host", fmt.Sprint("h", n))}, nil)
			}
		})
	}

	wg.Wait()
}

func TestTwoHundredMachinesSurviveThreeLeaderKills(t *testing.T) {
	t.Parallel()
	const hosts = 200
	r := startOn(t, startHypervisor(t), 3)
	connect := func(url string) {
		r.set("platform", "settings.update", r.params("plat", "lab", "key", "libvirt.connectUrl"), "libvirt.connectUrl", url)
	}
	for n := range hosts {
		r.addHost(fmt.Sprint("h", n), "lab", nil)
	}

	connect("test:///default?socket=/run/absent") // so that all jobs begin at the same moment
	r.forHosts(hosts, client.Op{Name: "host.instance.set", Body: struct{}{}})
	connect("test:///default")
	start := time.Now()
	var ids []string
	reached := func(machines int, steps ...string) func([]model.MachineOperation) bool {
		return func(work []model.MachineOperation) bool {
			ids = nil
			for _, m := range work {
				if slices.Contains(steps, m.Step) {
					ids = append(ids, m.ID)
				}
			}

			return len(ids) >= machines
		}
	}

	for _, moment := range []func([]model.MachineOperation) bool{
		reached(hosts*3/4, "call", "enroll"),
		reached(10, "enroll"),
		reached(hosts/2, "enroll"),
	} {
		r.waitForWork("progress", moment)
		leader, err := r.site.Leader(r.ctx)
		if err != nil {
			t.Fatal(err)
		}

		r.site.Nodes[leader].Kill()
		t.Logf("killed the leader at %d domains", len(r.domains("test")))
		if err := r.site.Nodes[leader].Start(); err != nil {
			t.Fatal(err)
		}
	}

	r.waitForWork("all machines to run", reached(hosts, "enroll"))
	r.wantOnly("test", ids...)
	t.Logf("%d machines run after %s", len(ids), time.Since(start))
	r.forHosts(hosts, client.Op{Name: "host.instance.delete"})
	r.waitForWork("the destruction", noWork)
	r.wantOnly("test")
	t.Logf("nothing is left after %s", time.Since(start))
}
