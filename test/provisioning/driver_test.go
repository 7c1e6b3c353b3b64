//go:build lab

package provisioning

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/drivertest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/lab/hypervisor"
)

func TestDriverKeepsTheContractWithACutAfterEveryMessage(t *testing.T) {
	r := newRig(t, "test")
	r.virsh("destroy test; undefine test; vol-create-as default-pool base 1M")
	var left atomic.Int64
	r.settings["libvirt.connectUrl"] = r.proxy(func(_, _ packet) bool { return left.Add(-1) != 0 })
	r.distribution["image"] = "base"
	drivertest.Run(t, drivertest.Subject{
		Driver: r.driver,
		Spec:   r.spec,
		Call: func(c drivers.Call) drivers.Call {
			c.Settings = encode(r.settings)
			c.Reach.Local = true
			return c
		},
		Cut: func(n int) func() bool {
			left.Store(int64(n))
			return func() bool { return left.Swap(0) <= 0 }
		},
	})

	if left := r.virsh("list --all; vol-list default-pool"); strings.Contains(left, "running") ||
		strings.Contains(left, ".is-") {
		t.Errorf("left:\n%s", left)
	}
}

func TestLateCreateLeavesNothingAfterDestroy(t *testing.T) {
	r := newRig(t, "test")
	direct := r.newCall()
	direct.Handle, _ = r.driver.Check(t.Context(), direct, r.spec("web1"))
	r.settings["libvirt.connectUrl"] = r.proxy(func(p, _ packet) bool {
		return p.procedure() != procDefine || p.isReply() || r.driver.Destroy(t.Context(), direct) == nil
	})
	late := r.newCall()
	late.Key = direct.Key
	r.final(r.tryCreate(&late, "web1"), "was destroyed")
	if left := r.virsh("list --all --name; vol-list default-pool"); strings.Contains(left, "web1") ||
		strings.Count(left, "/muster-") != 1 {
		t.Errorf("want only the marker, got:\n%s", left)
	}
}

func TestMachinesNeverShareNameOrMACAddress(t *testing.T) {
	r := newRig(t, "test")
	first, err := r.driver.Status(t.Context(), r.create("web1"))
	r.must(err)
	c := r.create("web1")
	second, err := r.driver.Status(t.Context(), c)
	r.must(err)
	if second.Properties["libvirt.domain"] != "web1-"+strings.ToLower(c.Key[:8]) ||
		first.Properties["mac.eth0"] == second.Properties["mac.eth0"] {
		t.Errorf("%v and %v", first.Properties, second.Properties)
	}

	r.settings["vm_mac"] = strings.ToUpper(first.Properties["mac.eth0"])
	r.final(r.tryCreate(new(r.newCall()), "web3"), "vm_mac", "in use")
}

func TestMachinesAndDisksOfOthersAreLeftAlone(t *testing.T) {
	r := newRig(t, "test")
	ctx := t.Context()
	c := r.create("web1")
	r.virsh("vol-create-as default-pool personal 1M")
	before := r.virsh("list; vol-list default-pool")
	other := c
	other.Owner.Organization = "theirs"
	r.final(r.driver.Power(ctx, other, drivers.Off), "leaves it alone")
	r.final(r.driver.Destroy(ctx, other), "leaves it alone")
	found, err := r.driver.Discover(ctx, other)
	if err != nil || len(found) != 6 {
		t.Fatalf("%+v, %v", found, err)
	}

	for _, f := range found {
		r.final(r.driver.Delete(ctx, other, f))
		if f.Kind == drivers.KindDisk && f.Key != "" {
			r.final(r.driver.Delete(ctx, c, f), "in use")
			r.distribution["image"] = f.Properties["path"]
			r.final(r.tryCreate(new(r.newCall()), "thief"), "not an image of this organization")
		}
	}

	r.virsh("metadata web1 urn:muster:libvirt --remove --live --config")
	r.final(r.driver.Destroy(ctx, c), "leaves it alone")
	if after := r.virsh("list; vol-list default-pool"); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

func TestInactiveNetworkIsStartedOnlyIfThePlatformNamesIt(t *testing.T) {
	r := newRig(t, "test")
	r.virsh("net-destroy default")
	r.final(r.tryCreate(new(r.newCall()), "web1"), `"default" is inactive`)
	r.settings["libvirt.network"] = "default"
	r.create("web1")
	r.must(lacks(r.virsh("net-list"), "default"))
}

func TestWrongXMLIsNotQuoted(t *testing.T) {
	r := newRig(t, "test")
	r.addDevices("<graphics type='vnc' passwd='hunter2'>")
	err := r.tryCreate(new(r.newCall()), "web1")
	r.final(err, "libvirt.domain.fmt", "line")
	if strings.Contains(err.Error(), "hunter2") {
		t.Error(err)
	}
}

func TestFailedStartContinuesAndDestroyKeepsTheUsersDisk(t *testing.T) {
	r := newRig(t, "qemu")
	r.useBlankImage()
	r.settings["libvirt.handover"] = "seed"
	r.settings["vm_firmware"] = "uefi"
	r.must(os.Mkdir(r.Pool+"/private", 0o700))
	r.must(os.WriteFile(r.Pool+"/private/data", make([]byte, 1<<20), 0o600))
	r.addDevices("<disk type='file'><source file='" + hypervisor.PoolPath + "/private/data'/><target dev='vdb'/></disk>")
	c := r.newCall()
	r.final(r.tryCreate(&c, "web1"), "AppArmor", "permissions")

	r.must(os.Chmod(r.Pool+"/private", 0o755))
	spec := r.spec("web1")
	spec.Distribution.Files = []string{"user-data"}
	r.files["user-data"] = []byte("changed user data")
	_, err := drivertest.Create(t.Context(), r.driver, c, spec)
	r.must(err)
	r.must(lacks(r.read(r.inPool("*.seed")[0]), "changed user data", `"instance-id":"`+c.Key))
	if len(r.inPool("../qemu/nvram/*")) != 1 {
		t.Error("the machine has no UEFI variables")
	}

	old := r.Pool + "/muster-" + r.newCall().Key + ".gone"
	recent := r.Pool + "/muster-" + r.newCall().Key + ".gone"
	r.run("touch", "-d", "31 days ago", old)
	r.run("touch", "-d", "29 days ago", recent)
	r.virsh("managedsave web1")
	r.must(r.driver.Destroy(t.Context(), c))
	r.must(r.leftovers())
	r.run("ls", recent, r.Pool+"/private/data", r.Pool+"/blank.img")
	if left := append(r.inPool("../qemu/nvram/*"), r.inPool(filepath.Base(old))...); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func TestDiskWithoutItsDomainIsReusedAndDeleted(t *testing.T) {
	r := newRig(t, "qemu")
	r.useBlankImage()
	c := r.create("web1")
	r.virsh("destroy web1; undefine web1")
	c.OnProgress = func(step drivers.Step, _ string) {
		if step == drivers.StepDisk {
			t.Error("the disk was created again")
		}
	}

	r.must(r.tryCreate(&c, "web1"))
	r.virsh("destroy web1; undefine web1")
	r.must(r.driver.Destroy(t.Context(), c))
	r.must(r.leftovers())
}

func TestMachineWithAFullDiskIsPausedWithTheReason(t *testing.T) {
	r := newRig(t, "qemu")
	r.useBlankImage()
	_, err := r.Run(t.Context(), "mkdir /run/small; mount -t tmpfs -o size=1G,mode=755 none /run/small")
	r.must(err)
	r.virsh("pool-create-as small dir --target /run/small")
	r.settings["libvirt.pool"] = "small"
	r.distribution["image"] = hypervisor.PoolPath + "/blank.img"
	c := r.create("web1")
	r.must(r.driver.Power(t.Context(), c, drivers.Off))

	_, err = r.Run(t.Context(), "mount -o remount,size=1M /run/small; ! cat /dev/zero >/run/small/filler")
	r.must(err)
	image := make([]byte, 2<<20) // its boot sector writes to the disk through the BIOS
	copy(image, "\xb8\x01\x03\xb9\x01\x00\xba\x80\x00\xcd\x13\xf4\xeb\xfd")
	copy(image[510:], "\x55\xaa")
	blank, err := os.Stat(r.Pool + "/blank.img")
	r.must(err)
	r.must(os.WriteFile(r.Pool+"/blank.img", image, 0o644))
	r.must(os.Chtimes(r.Pool+"/blank.img", blank.ModTime(), blank.ModTime())) // or the machine would not start
	r.must(r.driver.Power(t.Context(), c, drivers.Start))
	r.wait(func() error {
		m, err := r.driver.Status(t.Context(), c)
		return lacks(fmt.Sprint(m, err), "paused", "the pool is full")
	})

	r.must(r.driver.Destroy(t.Context(), c))
}

func TestMissingKVMIsFoundBeforehand(t *testing.T) {
	r := newRig(t, "qemu")
	r.useBlankImage()
	delete(r.settings, "libvirt.type")
	r.final(r.tryCreate(new(r.newCall()), "web1"), "set libvirt.type to qemu")
	r.must(r.leftovers())
}

func TestMachineOnAnotherNodesHypervisorDoesNotSeemDeleted(t *testing.T) {
	r := newRig(t, "lxc")
	r.useBlankImage()
	c := r.newCall()
	c.Handle, _ = r.driver.Check(t.Context(), c, r.spec("web1"))
	c.Handle = strings.Replace(c.Handle, `"host":"`, `"host":"other-`, 1)
	if m, err := r.driver.Status(t.Context(), c); m.State != drivers.Gone {
		t.Errorf("on a renamed hypervisor: %v, %v", m, err)
	}

	c.Handle = strings.Replace(c.Handle, `"poolId":"`, `"poolId":"other-`, 1)
	_, err := r.driver.Status(t.Context(), c)
	r.must(lacks(fmt.Sprint(err), "the machine is on other-"))
}

func TestLateCreateKeepsTheDiskOfTheRunningMachine(t *testing.T) {
	r := newRig(t, "test")
	direct := r.newCall()
	var overtaken atomic.Bool
	r.settings["libvirt.connectUrl"] = r.proxy(func(p, _ packet) bool {
		switch {
		case !strings.Contains(string(p), ".disk"):
		case p.procedure() == procDeleteVolume:
			t.Error("the late call deletes the disk")
		case p.procedure() == procFindVolume && !overtaken.Swap(true):
			c := direct
			return r.tryCreate(&c, "web1") == nil && r.driver.CleanUp(t.Context(), c) == nil
		}

		return true
	})

	late := r.newCall()
	late.Key = direct.Key
	r.must(lacks(fmt.Sprint(r.tryCreate(&late, "web1")), "another call has defined"))
}

func TestDiskThatAPersonGaveToAnotherDomainIsKept(t *testing.T) {
	r := newRig(t, "test")
	c := r.create("web1")
	file := t.TempDir() + "/clone.xml"
	clone := strings.Replace(r.virsh("dumpxml web1"), r.virsh("domuuid web1"), model.NewID(), 1)
	r.must(os.WriteFile(file, []byte(clone), 0o644))
	r.virsh("destroy web1; undefine web1; define " + file)
	r.final(r.driver.Destroy(t.Context(), c), "in use by the domain web1")
	found, err := r.driver.Discover(t.Context(), c)
	r.must(err)
	for _, f := range found {
		r.final(r.driver.Delete(t.Context(), c, f))
		if strings.HasSuffix(f.ID, ".disk") && f.Owner == c.Owner {
			t.Errorf("it would be listed as an orphan: %+v", f)
		}
	}

	r.virsh("undefine web1")
	r.must(r.driver.Destroy(t.Context(), c))
}

func TestImageNeedsANewNameAndADiskThatIsNotRaw(t *testing.T) {
	r := newRig(t, "test")
	c := r.create("web1")
	for range 2 {
		r.must(r.driver.CreateImage(t.Context(), c, model.Image{ID: "first", Name: "gold"}))
	}

	r.final(r.driver.CreateImage(t.Context(), c, model.Image{ID: "second", Name: "gold"}), "already")
	r.files["libvirt.domain.fmt"] = []byte(strings.ReplaceAll(string(r.files["libvirt.domain.fmt"]), "qcow2", "raw"))
	r.final(r.driver.CreateImage(t.Context(), r.create("web2"), model.Image{Name: "raw"}), "qcow2")
}

func TestMachineIsFoundAfterItsHypervisorHasMoved(t *testing.T) {
	r := newRig(t, "qemu")
	r.useBlankImage()
	r.settings["libvirt.connectUrl"] = r.proxy(func(_, _ packet) bool { return true })
	c := r.create("web1")

	// A hypervisor that lacks the machine is only meant for new machines.
	c.Settings = encode(values{"libvirt.connectUrl": r.URL("test")})
	if m, err := r.driver.Status(t.Context(), c); err != nil || m.State != drivers.Running {
		t.Fatalf("got %+v, %v, want the running machine", m, err)
	}

	r.must(os.Remove(r.Socket + "-proxy"))
	if err := r.driver.Destroy(t.Context(), c); err == nil || drivers.IsFinal(err) {
		t.Fatalf("got %v, want a temporary error while the machine can't be reached", err)
	}

	c.Settings = encode(values{"libvirt.connectUrl": r.URL("qemu")})
	r.must(r.driver.Destroy(t.Context(), c))
	r.must(r.leftovers())
}
