//go:build lab

package provisioning

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/lab/hypervisor"
)

// The machines of these tests boot nothing.

func newBlankRig(t *testing.T) *rig {
	r := newRig(t, "qemu")
	r.useBlankImage()
	r.settings["vm_memory"] = 32
	return r
}

// power does a power action with the present settings.
func (r *rig) power(c drivers.Call, a drivers.Action) error {
	c.Settings = encode(r.settings)
	return r.driver.Power(r.t.Context(), c, a)
}

func (r *rig) tokenVolumes() []string {
	return append(r.inPool("*.credentials-*"), r.inPool("*.seed")...)
}

func TestNewMachinesReturnFromSavedMemoryAndWithTheHypervisor(t *testing.T) {
	r := newBlankRig(t)
	r.virsh("net-autostart default --disable")
	r.settings["libvirt.network"] = "default"
	calls := map[string]drivers.Call{}
	for _, handover := range []string{"firmware", "seed"} {
		r.settings["libvirt.handover"] = handover
		calls[handover] = r.create(handover)
		r.must(r.driver.CleanUp(t.Context(), calls[handover]))
	}

	for _, path := range r.tokenVolumes() {
		if r.read(path) != "" {
			t.Errorf("%s is not empty", path)
		}
	}

	r.must(r.power(r.create("off"), drivers.Off))
	r.must(r.power(r.create("stopped"), drivers.Stop))
	r.settings["vm_autostart"] = false
	r.create("manual")
	r.virsh("managedsave firmware; managedsave seed")
	r.must(r.driver.CleanUp(t.Context(), calls["seed"]))

	r.must(r.Reboot(t.Context()))
	r.wait(func() error { return lacks(r.virsh("list --state-running --name"), "firmware", "seed") })
	r.must(lacks(r.virsh("domstate firmware --reason")+r.virsh("domstate seed --reason"),
		"running (restored)running (restored)"))
	r.must(lacks(r.virsh("list --inactive --no-autostart --name"), "off", "stopped", "manual"))

	r.virsh("managedsave seed")
	before := len(r.tokenVolumes())
	for name, c := range calls {
		r.must(r.power(c, drivers.Off)) // which also discards saved memory
		r.must(r.driver.CleanUp(t.Context(), c))
		r.settings["vm_autostart"] = true
		r.must(r.power(c, drivers.Start))
		r.must(lacks(r.virsh("domstate", name, "--reason")+r.virsh("list --autostart --name"), "booted", name))
	}

	if left := r.tokenVolumes(); len(left) != before-3 {
		t.Errorf("of %d volumes these are left: %v", before, left)
	}
}

func TestDiskThatOthersNeedIsNotDestroyed(t *testing.T) {
	r := newBlankRig(t)
	ctx := t.Context()
	c := r.create("web1")
	disk := hypervisor.PoolPath + strings.TrimPrefix(r.inPool("*.disk")[0], r.Pool)
	refused := func(by string) {
		t.Helper()
		r.final(r.driver.CheckDestroy(ctx, c), by)
		r.final(r.driver.Destroy(ctx, c), by)
		r.must(lacks(r.virsh("domstate web1; vol-list default"), "running", disk))
	}

	for _, clone := range [][2]string{
		{hypervisor.PoolPath, disk},
		{hypervisor.PoolPath, "./" + disk[len(hypervisor.PoolPath)+1:]},
		{"/run/other", disk},
	} {
		_, err := r.Run(ctx, `mkdir -p "$0"; qemu-img create -u -f qcow2 -F qcow2 -b "$1" "$0/clone.qcow2" 2M`,
			clone[0], clone[1])
		r.must(err)
		if clone[0] != hypervisor.PoolPath {
			r.virsh("pool-create-as other dir --target " + clone[0])
		}

		refused(clone[0] + "/clone.qcow2")
		_, err = r.Run(ctx, `rm "$0/clone.qcow2"`, clone[0])
		r.must(err)
	}

	rescue := r.create("rescue")
	r.virsh("attach-disk rescue " + disk + " vdb --config")
	r.must(r.power(rescue, drivers.Off))
	refused("the domain rescue")
	r.must(r.driver.Destroy(ctx, rescue))
	r.must(r.driver.Destroy(ctx, c))
}

func TestMachineDoesNotStartOnAChangedImage(t *testing.T) {
	r := newBlankRig(t)
	dir := t.TempDir()
	r.run("sh", "-ec", `chmod 755 "$0" "$0/.."; truncate -s 1M "$0/image"`, dir)
	download := values{
		"image":          r.serveLocally(http.FileServer(http.Dir(dir)).ServeHTTP) + "/image",
		"image.checksum": r.checksum(dir + "/image"),
	}

	for _, distribution := range []values{r.distribution, {"image": dir + "/image"}, download} {
		r.distribution = distribution
		c := r.create("web1")
		r.must(r.power(c, drivers.Off))
		file := map[any]string{"blank.img": r.Pool + "/blank.img", dir + "/image": dir + "/image"}[distribution["image"]]
		if file == "" {
			file = r.inPool("muster-image*")[0]
		}

		r.run("sh", "-ec", `cp -p "$0" "$0.old"; echo other | dd of="$0" conv=notrunc`, file)
		r.final(r.power(c, drivers.Start), "has changed", "touch -d @")
		r.final(r.tryCreate(&c, "web1"), "has changed")
		r.final(r.driver.CreateImage(t.Context(), c, model.Image{Name: "gold"}), "has changed")
		r.run("sh", "-ec", `echo longer >>"$0"; touch -r "$0.old" "$0"`, file)
		r.final(r.power(c, drivers.Start), "has changed")
		r.run("mv", file+".old", file)
		r.must(r.power(c, drivers.Start))
		r.must(r.driver.Destroy(t.Context(), c))
	}

	// A new machine does not get a download that was changed after its verification.
	image := r.inPool("muster-image*")[0]
	r.must(os.WriteFile(image, []byte("other"), 0o600))
	r.wait(func() error { return r.tryCreate(new(r.newCall()), "web2") })
	r.must(lacks(r.checksum(image), download["image.checksum"].(string)))
}

func TestChangedMemoryAndProcessorsApplyAtTheNextStart(t *testing.T) {
	r := newBlankRig(t)
	c := r.create("web1")
	r.must(r.power(c, drivers.Off))
	r.virsh("setvcpus web1 3 --config --maximum")
	r.settings["vm_memory"] = 900_000_000
	r.final(r.power(c, drivers.Start), "vm_memory", "has only")
	r.settings["vm_memory"] = 48
	r.must(r.power(c, drivers.Start))
	r.must(lacks(r.virsh("dumpxml web1"), ">49152</memory>", ">49152</currentMemory>", ">3</vcpu>"))
	r.must(r.power(c, drivers.Off))
	r.settings["vm_memory"] = 32
	r.settings["vm_nvirtcpus"] = 2
	r.must(r.power(c, drivers.Start))
	r.must(lacks(r.virsh("dumpxml web1"), ">32768</memory>", "'static'>2</vcpu>"))
}

func TestEmulatedMachineGetsTheBestProcessor(t *testing.T) {
	r := newBlankRig(t)
	template := string(r.files["libvirt.domain.fmt"])
	for name, cpu := range map[string]string{
		"default": "<cpu mode='maximum'/>",
		"none":    "",
		"host":    "<cpu mode='host-passthrough'/>",
	} {
		r.files["libvirt.domain.fmt"] = []byte(strings.Replace(template, "<cpu mode='maximum'/>", cpu, 1))
		c := r.create(name)
		r.must(lacks(r.virsh("dumpxml --inactive "+name), "<cpu mode='maximum'"))
		r.must(r.driver.Destroy(t.Context(), c))
	}
}

func TestCheckFindsWhatTheHypervisorLacks(t *testing.T) {
	r := newBlankRig(t)
	r.settings["vm_bridge"] = "virbr0"
	if _, findings := r.driver.Check(t.Context(), r.newCall(), r.spec("web1")); len(findings) > 0 {
		t.Error(findings)
	}

	r.settings["vm_bridge"] = "br9"
	r.settings["vm_memory"] = 900_000_000
	r.settings["vm_nvirtcpus"] = 5000
	r.final(r.tryCreate(new(r.newCall()), "web1"), `no bridge "br9"`,
		"vm_memory: the hypervisor has only", "vm_nvirtcpus: ")
	r.must(lacks(fmt.Sprint(r.driver.Test(t.Context(), r.newCall())), "vm_bridge", "vm_memory"))
	r.must(r.leftovers())
}
