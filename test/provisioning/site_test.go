//go:build lab

package provisioning

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/hypervisor"
	"github.com/muster-hq/muster/test/site"
)

const repository = "../.."

// siteRig is a rig with nodes on the hypervisor, and an image debian.img that has the agent.
type siteRig struct {
	*rig
	site     *site.Site
	bin, dir string
}

func (r *rig) withNodes(nodes int, args ...string) *siteRig {
	r.t.Helper()
	bin := testenv.Programs(r.t)
	s := &siteRig{rig: r, bin: bin, dir: r.t.TempDir()}
	r.must(hypervisor.Image{Repository: repository}.Write(r.t.Context(), r.Pool+"/debian.img"))
	var err error
	s.site, err = site.StartChecked(r.t, site.Config{
		Bin:    bin,
		Dir:    s.dir,
		Nodes:  nodes,
		Host:   hypervisor.Address,
		Prefix: r.Prefix(),
		Dial:   r.Dial,
		Args:   append(args, "--platform-allow", "local"),
	})

	r.must(err)
	r.t.Cleanup(func() {
		if r.t.Failed() {
			out, _ := s.try(
				"muster host timeline web1; muster machine console web1 | tail -20; grep -hv '\"INFO\"' n?/log | tail")
			r.t.Log(out)
		}

		_ = s.site.Stop()
	})

	s.sh(`muster org create acme; muster env create Dev
		echo '{"name": "motd", "files": [{"name": "motd", "path": "/etc/motd", "template": {"name": "motd"}}]}' | muster app create -f -
		echo 'this is ${_host.name}' >motd; muster app edit motd --upload motd=motd --detach`)
	return s
}

// try runs a script on the hypervisor, in which muster is logged in as the administrator.
func (s *siteRig) try(script string) (string, error) {
	cmd := s.Command(context.Background(), "timeout", fmt.Sprint(limit.Seconds()), "sh", "-ec", script)
	cmd.Dir = s.dir
	cmd.Env = []string{
		"PATH=" + s.bin + ":" + os.Getenv("PATH"), "HOME=" + s.dir,
		"MUSTER_SERVER=" + s.site.Nodes[0].API(), "MUSTER_USER=admin",
		"MUSTER_PASSWORD_FILE=" + s.site.AdminPasswordFile(), "MUSTER_ORG=acme",
	}

	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, out)
	}

	return string(out), err
}

// sh runs a script that must succeed and print all parts.
func (s *siteRig) sh(script string, parts ...string) string {
	s.t.Helper()
	out, err := s.try(script)
	s.must(err)
	s.must(lacks(out, parts...))
	return out
}

// until repeats a script until it prints all parts.
func (s *siteRig) until(script string, parts ...string) {
	s.t.Helper()
	s.wait(func() error {
		out, _ := s.try(script)
		return lacks(out, parts...)
	})
}

// untilInside is like until for a script in a container, and returns its output.
func (s *siteRig) untilInside(domain, script string, parts ...string) (out string) {
	s.t.Helper()
	s.wait(func() (err error) {
		if out, err = s.RunInContainer(s.t.Context(), domain, script); err != nil {
			return err
		}

		return lacks(out, parts...)
	})

	return out
}

// describe creates the platform lab, the distribution debian, and the host web1 with an application.
func (s *siteRig) describe(url, distribution string) {
	s.t.Helper()
	s.sh(`muster platform create lab --driver libvirt --setting libvirt.type=qemu --setting vm_memory=512 --setting 'libvirt.connectUrl=` + url + `'
		muster distribution create debian ` + distribution + `
		muster host create web1 --platform lab --distribution debian
		muster app install motd web1 --detach`)
}

// provisionAndHideToken provisions web1 from debian.img, and checks that its token appears nowhere.
func (s *siteRig) provisionAndHideToken() {
	s.t.Helper()
	var token atomic.Value
	s.describe(s.proxy(func(p, _ packet) bool {
		if p.procedure() == procStart && !p.isReply() {
			for _, path := range append(s.inPool("*muster.token"), s.inPool("*/muster.token")...) {
				if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
					s.t.Errorf("%s is not private (%v)", path, err)
				}

				text, _ := os.ReadFile(path)
				token.Store(string(bytes.TrimSpace(text)))
			}
		}

		return true
	}), "--setting image=debian.img")

	timeline := s.sh("muster machine provision web1", "check", "disk", "seed", "define", "start", "enroll")
	s.t.Log(timeline)
	s.until("muster host show web1 -o wide; muster machine show web1 -o json", "READY", "ip.eth0", "192.168.122.")
	s.waitForCleanUp()
	visible := timeline + s.virsh("dumpxml web1") + s.sh(`ps axww; cat n1/log `+s.Pool+`/../../../log/libvirt/*/*
		for what in "host show" "machine show" "host timeline" "machine console"; do muster $what web1 -o json; done`)
	if strings.Contains(visible, token.Load().(string)) {
		s.t.Errorf("the token is visible in:\n%s", visible)
	}
}

func (s *siteRig) waitForCleanUp() {
	s.t.Helper()
	s.wait(func() error {
		tokens := slices.DeleteFunc(s.tokenVolumes(), func(path string) bool {
			info, err := os.Stat(path)
			return err == nil && info.Size() == 0
		})

		if left := slices.Concat(tokens, s.inPool("*/*.token"), s.inPool("*.is-*")); len(left) > 0 {
			return fmt.Errorf("left: %v", left)
		}

		return nil
	})
}

const agentStatus = "systemctl show -p StatusText muster-agent"

func TestContainerBecomesReadyFollowsPowerActionsAndLeavesNothing(t *testing.T) {
	s := newRig(t, "lxc").withNodes(1)
	s.provisionAndHideToken()
	s.untilInside("web1", "cat /etc/motd; touch /run/first-boot", "this is web1")
	s.sh("muster machine reboot web1")
	s.untilInside("web1", "[ ! -e /run/first-boot ]; "+agentStatus, "Connected")
	s.until("muster machine show web1", "RUNNING")
	for _, step := range []struct{ action, machine, domain string }{
		{"pause", "PAUSED", "paused"}, {"resume", "RUNNING", "running"}, {"stop", "STOPPED", "shut off"},
		{"start", "RUNNING", "running"}, {"pause", "PAUSED", "paused"}, {"stop --force", "STOPPED", "shut off"},
	} {
		s.sh("muster machine "+step.action+" web1; muster machine show web1", step.machine)
		s.must(lacks(s.virsh("domstate web1"), step.domain))
	}

	s.sh("muster machine destroy web1 --yes --detach")
	s.wait(s.leftovers)
}

// A process can't be frozen while it waits for /proc/meminfo, which the container's controller serves, and libvirt
// gives up after a second. Without this test's help, that happens now and then while a container boots.
func TestPauseIsRetriedUntilTheContainerCanBeFrozen(t *testing.T) {
	s := newRig(t, "lxc").withNodes(1)
	s.describe(s.URL("lxc"), "--setting image=debian.img")
	s.sh("muster machine provision web1")
	s.untilInside("web1", agentStatus, "Connected")

	signalController := func(signal string) {
		_, err := s.Run(t.Context(), `kill -s "$0" "$1"`, signal, s.virsh("domid web1"))
		s.must(err)
	}

	signalController("STOP")
	s.untilInside("web1", "systemd-run --service-type=exec cat /proc/meminfo")
	s.sh("muster machine pause web1 --detach")
	s.until("muster host timeline web1", "Suspend operation failed")
	if timeline := s.sh("muster host timeline web1"); strings.Contains(timeline, "libvirt refuses") {
		t.Fatalf("the pause is not retried:\n%s", timeline)
	}

	signalController("CONT")
	s.until("muster machine show web1", "PAUSED")
	s.must(lacks(s.virsh("domstate web1"), "paused"))
	s.sh("muster machine destroy web1 --yes --detach")
	s.wait(s.leftovers)
}

const provisionFromImage = `muster machine image web1 gold --distribution
	muster host create web2 --platform lab --distribution gold
	muster machine provision web2`

func TestImageOfAMachineHasItsFilesButNotItsIdentity(t *testing.T) {
	s := newRig(t, "lxc").withNodes(1)
	var isolated atomic.Bool
	s.describe(s.proxy(func(_, request packet) bool {
		if bytes.Contains(request, []byte("<name>muster-reset-")) {
			isolated.Store(bytes.Contains(request, []byte("<privnet>")))
		}

		return true
	}), "--setting image=debian.img")

	s.sh("muster machine provision web1")
	s.untilInside("web1", "cat /etc/motd; mkdir -p /etc/ssh; echo key >/etc/ssh/ssh_host_ed25519_key", "this is web1")
	id := s.untilInside("web1", "cat /etc/machine-id")
	s.until("muster machine list --operations -o json", "[]")
	s.sh(provisionFromImage)
	if !isolated.Load() {
		t.Error("the copy was booted in the hypervisor's network while it had the identity of its original")
	}

	s.untilInside("web1", "cat /etc/machine-id /etc/ssh/*; "+agentStatus, id, "Connected")
	if out := s.untilInside("web2", "cat /etc/machine-id /etc/motd; ls /etc/ssh", "this is web1"); strings.Contains(out,
		id) || strings.Contains(out, "ssh_host") {
		t.Errorf("the copy has the identity of its original:\n%s", out)
	}

	s.sh("muster machine destroy web1 --yes --detach; muster machine destroy web2 --yes --detach")
	s.wait(s.leftovers)
}

// interruption names a moment of a job: when the hypervisor has answered a request.
type interruption struct {
	step      string
	procedure uint32
	argument  string
}

func TestProvisioningSurvivesTheLossOfTheLeaderInEachStep(t *testing.T) {
	s := newRig(t, "lxc").withNodes(3)
	s.run("qemu-img", "convert", "-O", "qcow2", s.Pool+"/debian.img", s.dir+"/debian.qcow2")
	moments := []interruption{
		{"check", procRefreshPool, ""}, {"image", procUpload, ""}, {"disk", procCloneVolume, ""},
		{"seed", procUpload, "muster.token"},
		{"define", procDefine, ""}, {"start", procStart, ""}, {"enroll", procGetState, ""},
		{"clean up", procDeleteVolume, "muster.bus"},
	}

	var next, refreshes, uploaded atomic.Int32
	reached := make(chan struct{}, len(moments))
	killed := make(chan struct{})
	defer close(killed)

	url := s.proxy(func(p, request packet) bool {
		i := next.Load()
		if int(i) == len(moments) || p.procedure() != moments[i].procedure {
			return true
		}

		now := p.isReply() && bytes.Contains(request, []byte(moments[i].argument))
		switch moments[i].step {
		case "check":
			now = now && refreshes.Add(1) > 1 // the first check belongs to the request
		case "image":
			now = uploaded.Add(int32(len(p))) > 50<<20
		}

		if !now || !next.CompareAndSwap(i, i+1) {
			return true
		}

		reached <- struct{}{}
		<-killed
		return false
	})

	s.describe(url, "--setting image="+s.serve(http.FileServer(http.Dir(s.dir)))+
		"/debian.qcow2 --setting image.checksum="+s.checksum(s.dir+"/debian.qcow2"))
	s.sh("muster machine provision web1 --detach")
	for _, moment := range moments {
		select {
		case <-reached:
		case <-time.After(limit):
			t.Fatalf("the step %s was not reached", moment.step)
		}

		leader, err := s.site.Leader(t.Context())
		s.must(err)
		s.site.Nodes[leader].Kill()
		killed <- struct{}{}
		s.must(s.site.Nodes[leader].Start())
		s.must(s.site.WaitReady(t.Context(), leader))
	}

	s.until("muster host show web1 -o wide", "READY")
	s.untilInside("web1", "cat /etc/motd", "this is web1")
	s.waitForCleanUp()
	t.Log(s.sh("muster host timeline web1", "check", "enroll"))
	domains := s.virsh("list --all --name")
	disks := s.inPool("*.fs")
	if domains != "web1" || len(disks) != 1 {
		t.Errorf("want one machine, got %q with %v", domains, disks)
	}

	s.sh("muster machine destroy web1 --yes --detach")
	s.wait(s.leftovers)
}

func TestVirtualMachineEnrollsByFirmwareAndReportsEvents(t *testing.T) {
	s := newRig(t, "qemu").withNodes(1)
	s.provisionAndHideToken()
	s.must(lacks(s.virsh("dumpxml web1"), "fwcfg", "<backingStore type='file'"))
	s.sh("muster machine console web1 --vnc", "127.0.0.1", "5900")
	s.until("muster machine console web1", "login:")
	s.virsh("suspend web1")
	s.until("muster machine show web1", "PAUSED")
	s.virsh("resume web1")
	s.until("muster machine show web1", "RUNNING")
	s.sh("muster machine stop web1")
	s.must(lacks(s.virsh("domstate web1 --reason"), "shut off (shutdown)"))
	s.sh("muster machine start web1; muster machine destroy web1 --yes --detach") // it starts without the token's volume
	s.wait(s.leftovers)
}

func TestVirtualMachineEnrollsBySeedWithoutUserData(t *testing.T) {
	testenv.RequireLong(t)

	s := newRig(t, "qemu").withNodes(1)
	image := hypervisor.Image{Repository: repository, Packages: []string{"busybox", "cloud-init", "curl", "libxml2-utils"}}
	s.must(image.Write(t.Context(), s.Pool+"/cloud.img"))
	s.describe("qemu:///system", "--setting image=cloud.img")
	t.Log(s.sh("muster setting set libvirt.handover seed --host web1 --detach; muster machine provision web1"))
	s.waitForCleanUp()
	s.until("muster machine list --operations -o json", "[]")
	s.sh("muster machine stop web1 --force; muster machine start web1") // without the seed
}

func TestImageOfAVirtualMachineEnrollsAsAnotherHost(t *testing.T) {
	testenv.RequireLong(t)

	s := newRig(t, "qemu").withNodes(1)
	s.describe("qemu:///system", "--setting image=debian.img")
	s.sh("muster machine provision web1")
	s.until("muster machine console web1", "login:")
	s.until("muster machine list --operations -o json", "[]")
	s.sh("muster machine stop web1")
	t.Log(s.sh(provisionFromImage))
	if info := s.run("qemu-img", "info", "-U", s.inPool("muster-image*")[0]); strings.Contains(info, "backing") {
		t.Errorf("the image depends on another:\n%s", info)
	}

	s.sh("muster machine destroy web1 --yes --detach; muster machine destroy web2 --yes --detach")
	s.wait(s.leftovers)
}
