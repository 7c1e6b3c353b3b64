//go:build lab

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/hypervisor"
)

// addBlankHost creates the host web1 on the platform vms, whose virtual machines boot nothing.
func (r *platformRig) addBlankHost() {
	r.t.Helper()
	if err := os.WriteFile(r.hv.Pool+"/blank.img", make([]byte, 1<<20), 0o644); err != nil {
		r.t.Fatal(err)
	}

	r.run("platform create vms --driver libvirt --setting libvirt.type=qemu --setting vm_memory=32")
	r.run("distribution create os --setting image=blank.img")
	r.addHost("web1", "vms", "os")
}

func (r *platformRig) inPool(pattern string) []string {
	paths, _ := filepath.Glob(r.hv.Pool + "/" + pattern)
	return paths
}

func TestMigratedMachineKeepsItsDisk(t *testing.T) {
	t.Parallel()
	r := startOn(t, startHypervisor(t), 1)
	second := hypervisor.New(t, `host_uuid = "5f0c1e9a-77b2-4c1d-9a53-0e6d2b8c41f7"`)
	if _, err := second.Run(r.ctx, `mount --bind "$0" "$1"`, r.hv.Pool, hypervisor.PoolPath); err != nil {
		t.Fatal(err)
	}

	r.addBlankHost()
	r.run("machine provision web1 --detach")
	id := uuid(r.waitMachine("web1", awaitsAgent).UUID)
	r.enroll("web1")
	r.waitForWork("the cleaning up", noWork)
	const migrate = "migrate --live --unsafe --p2p --tunnelled --persistent "
	r.virsh("qemu", migrate+id+" "+second.URL("qemu"))
	for _, definition := range []string{"stays", "was deleted"} {
		r.waitMachine("web1", "or migrated")
		r.refused("machine provision web1 --detach", "its agent is connected", "muster machine forget")
		r.refused("machine destroy web1 --yes --detach", "its agent is connected", "muster machine forget")
		if definition == "stays" {
			r.virsh("qemu", "undefine "+id)
		}
	}

	r.run("machine forget web1 --detach")
	r.refused("platform clean vms --yes", "in use by another process")
	if state, err := second.Virsh(r.ctx, "qemu", "domstate", id); state != "running" || len(r.inPool("*.disk")) != 1 {
		t.Errorf("the machine is %q (%v), and has the disks %v", state, err, r.inPool("*.disk"))
	}

	if _, err := second.Virsh(r.ctx, "qemu", "destroy", id); err != nil {
		t.Fatal(err)
	}

	r.run("platform clean vms --yes")
	r.wantOnly("qemu")
}

func TestCommandsSayWhatHappensToAnExistingMachine(t *testing.T) {
	t.Parallel()
	r := startOn(t, startHypervisor(t), 1)
	r.addBlankHost()
	says := func(out string, parts ...string) {
		t.Helper()
		for _, part := range parts {
			if !strings.Contains(out, part) {
				t.Errorf("%q is missing in:\n%s", part, out)
			}
		}
	}

	says(r.run("machine provision web1 --dry-run"), "<domain type='qemu'>")
	r.run("machine provision web1 --detach")
	r.waitMachine("web1", awaitsAgent)
	r.enroll("web1")
	says(r.run("setting set vm_memory 48 --host web1 --detach"), "next start")
	r.run("machine stop web1 --force")
	err := poll.Wait(r.ctx, "the token's volumes to be deleted", limit, func(context.Context) (bool, error) {
		return len(r.inPool("*.credentials-*")) == 0, nil
	})
	if err != nil {
		t.Fatal(err)
	}

	r.run("machine start web1")
	says(r.virsh("qemu", "dumpxml web1"), ">49152</memory>")

	r.virsh("qemu", "vol-create-as default clone 1M --format qcow2 --backing-vol-format qcow2 --backing-vol "+
		filepath.Base(r.inPool("*.disk")[0]))
	r.refused("machine destroy web1 --yes --detach", "in use by the volume")
	r.waitMachine("web1", "RUNNING")
}

func TestMemberReachesNoFileOfTheHypervisor(t *testing.T) {
	t.Parallel()
	r := startOn(t, startHypervisor(t), 1)
	r.addBlankHost()
	secret := filepath.Join(r.dir, "secret")
	password := filepath.Join(r.dir, "password")
	for _, path := range []string{secret, password} {
		if err := os.WriteFile(path, []byte("a long enough password"), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	stat := func() string {
		info, err := os.Stat(secret)
		if err != nil {
			t.Fatal(err)
		}

		return fmt.Sprint(info.Sys())
	}

	before := stat()
	r.run("user create anna --new-password-file " + password)
	r.run("group add users anna --host " + r.site.Env + "/web1")
	anna := *r
	anna.login = []string{"MUSTER_USER=anna", "MUSTER_PASSWORD_FILE=" + password}
	anna.refused("setting set image "+secret+" --host web1 --detach", "only a distribution")
	anna.refused("setting set libvirt.connectUrl lxc:///system --host web1 --detach", "only a cluster administrator")

	r.run("group add admin anna")
	anna.refused("platform create mine --driver libvirt", "only a cluster administrator")
	anna.refused("platform edit vms --upload libvirt.domain.fmt="+password+" --detach", "only a cluster administrator")
	anna.run("setting set image " + secret + " --distribution os --detach")
	anna.refused("machine provision web1 --detach", "a cluster administrator must set it")
	anna.run("setting set image " + secret + " --env " + r.site.Env + " --detach")
	anna.refused("machine provision web1 --detach", "only the distribution itself")
	r.wantOnly("qemu")
	if stat() != before {
		t.Errorf("the file was touched: %s, before: %s", stat(), before)
	}
}
