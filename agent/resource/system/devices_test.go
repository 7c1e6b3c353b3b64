//go:build lab

package system

import (
	"os"
	"os/exec"
	"testing"

	"github.com/muster-hq/muster/agent/resource/resourcetest"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/test/lab/guest"
)

func testMounts(t *testing.T, h host) {
	const at, state = `{"path":"/mnt/a b",`, `cat /etc/fstab; findmnt -no FSTYPE,OPTIONS '/mnt/a b' || true`
	const tmpfs = at + `"device":"tmpfs","fstype":"tmpfs",`
	resourcetest.Run(t, h.Get("mounts"), resourcetest.Case{
		ID:       "/mnt/a b",
		Want:     tmpfs + `"options":"size=1M,noexec,noatime,nofail"}`,
		Other:    tmpfs + `"options":"size=2000000"}`,
		Absent:   at + `"ensure":"absent"}`,
		Snapshot: func(t *testing.T) string { return sh(t, state) },
		Disturb:  running("mount -o remount,exec '/mnt/a b'"),
		Slow:     true,
		Invalid: map[string]string{
			at + `"device":"-a"}`:             "device",
			tmpfs + `"options":"password=x"}`: "credentials=",
			tmpfs + `"mounted":false}`:        "noauto",
		},
	})

	sh(t, `mount -t tmpfs -o size=3m,noexec,noatime none '/mnt/a b'; touch '/mnt/a b/kept'`)
	found := sh(t, state)
	installed := h.Install(t, "mounts", "x", tmpfs+`"options":"size=1m"}`)
	expect(t, `findmnt -sno OPTIONS '/mnt/a b'; findmnt -no VFS-OPTIONS,SIZE -r '/mnt/a b'`, "size=1m\nrw,relatime 1M")
	before := sh(t, state)
	h.Refuse(t, "mounts", tmpfs+`"options":"nonsense"}`, "mount exited")
	h.Refuse(t, "mounts", at+`"device":"/dev/gone","fstype":"ext4","options":"nofail"}`, "nothing is mounted")
	sh(t, `mkdir /mnt/empty`)
	h.Refuse(t, "mounts",
		`{"path":"/mnt/empty/a/b","device":"tmpfs","fstype":"tmpfs","options":"nonsense"}`, "mount exited")
	h.Refuse(t, "mounts", `{"path":"/mnt/empty/c","device":"/dev/gone","fstype":"ext4","options":"nofail"}`,
		"nothing is mounted")
	h.Refuse(t, "mounts", `{"path":"/mnt/empty","device":"tmpfs","fstype":"tmpfs","options":"nonsense"}`, "mount exited")
	expect(t, `ls -A /mnt/empty`, "")
	sh(t, `mkdir /mnt/private; ln -s /home/app/m /mnt/via; setpriv --reuid app ln -s /mnt/private /home/app/m`)
	h.Refuse(t, "mounts", `{"path":"/mnt/via","device":"tmpfs","fstype":"tmpfs"}`, "unsafe path")
	f, err := os.Open("/mnt/a b/kept")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	h.Refuse(t, "mounts", at+`"ensure":"absent"}`, "busy")
	expect(t, state, before)
	installed.Release(t)
	expect(t, state, found)
}

func testBindMounts(t *testing.T, h host) {
	sh(t, `mkdir /run/one /run/two /mnt/b; touch /run/one/1 /run/two/2; mount --bind /run/one /mnt/b`)
	installed := h.Install(t, "mounts", "x", `{"path":"/mnt/b","device":"/run/two","options":"bind,ro"}`)
	sh(t, `umount /mnt/b; mount -a`)
	installed.Repair(t)
	sh(t, `mount -o remount,bind,rw /mnt/b`)
	installed.Repair(t, "options")
	expect(t, `ls /mnt/b; test ! -w /mnt/b; test -w /run/two`, "2")
	installed.Release(t)
	expect(t, `ls /mnt/b`, "1")
}

// testRenumberedDisks uses ramfs, which accepts any source.
func testRenumberedDisks(t *testing.T, h host) {
	const boot = `; mkdir -p /dev/disk/by-uuid /mnt/d; touch $disk; ln -sf $disk /dev/disk/by-uuid/1; mount -t ramfs $disk /mnt/d`
	sh(t, `disk=/dev/first`+boot)
	installed := h.Install(t, "mounts", "x", `{"path":"/mnt/d","device":"/dev/disk/by-uuid/1"}`)
	sh(t, `umount /mnt/d; disk=/dev/second`+boot)
	installed.Release(t)
	expect(t, `findmnt -no SOURCE /mnt/d`, "/dev/second")
}

// testAutomount tests that the option excuses nothing while no automounter runs.
func testAutomount(t *testing.T, h host) {
	installed := h.Install(t, "mounts", "x",
		`{"path":"/mnt/auto","device":"tmpfs","fstype":"tmpfs","options":"x-systemd.automount"}`)
	sh(t, `umount /mnt/auto`)
	installed.Repair(t, "mounted")
}

// inNamespace runs the test again in a mount namespace with its own /etc and /run, and reports whether this is that
// run.
func inNamespace(t *testing.T) bool {
	if os.Getenv("MUSTER_MOUNT_NAMESPACE") != "" {
		return true
	}

	if err := exec.Command("unshare", "-m", "sh", "-c", "losetup -f && mkfs.ext4 -V").Run(); err != nil {
		guest.Skip(t, "needs root, loop devices and e2fsprogs: "+err.Error())
	}

	sh(t, `MUSTER_MOUNT_NAMESPACE=1 unshare -m sh -ec 'for dir in /run /etc; do mount -n -t tmpfs -o mode=755 none $dir; done
		exec "$0" -test.run ^`+t.Name()+`' '`+os.Args[0]+`'`)
	return false
}

// TestMountsOfDevices needs loop devices, which guests lack.
func TestMountsOfDevices(t *testing.T) {
	if !inNamespace(t) {
		return
	}

	h := newHost(t, sys.Options{})
	uuid := sh(t, `mkfs.ext4 -q /run/image 8M >/dev/null; blkid -o value -s UUID -p /run/image`)
	image := h.Install(t, "mounts", "x",
		`{"path":"/run/a","device":"/run/image","fstype":"ext4","options":"loop,commit=5"}`)
	tagged := h.Install(t, "mounts", "x", `{"path":"/run/b","device":"UUID=`+uuid+`","options":"defaults,nodev","pass":2}`)
	expect(t, `findmnt -no UUID /run/b; umount /run/b`, uuid)
	tagged.Repair(t, "mounted")
	tagged.Release(t)
	sh(t, `mount -o remount,ro /run/a`)
	image.Repair(t, "options")
	image.Release(t)
	expect(t, `ls /etc; find /run/a /run/b -mindepth 1`, "")
}
