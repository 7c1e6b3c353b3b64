//go:build lab

package provisioning

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/drivertest"
	"github.com/muster-hq/muster/test/lab/hypervisor"
)

// serveLocally serves HTTP to the rig's own driver, and returns the URL.
func (r *rig) serveLocally(handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	r.t.Cleanup(server.Close)
	return server.URL
}

func TestBrokenDownloadResumesAndImageInUseIsKept(t *testing.T) {
	r := newRig(t, "qemu")
	ctx := t.Context()
	file := t.TempDir() + "/image"
	r.run("qemu-img", "create", "-f", "qcow2", file, "3G")
	content := r.read(file)
	var resumed atomic.Int32
	r.distribution["image.checksum"] = r.checksum(file)
	r.distribution["image"] = r.serveLocally(func(w http.ResponseWriter, request *http.Request) {
		if request.Header.Get("Range") == "bytes=100000-" {
			resumed.Add(1)
			http.ServeFile(w, request, file)
			return
		}

		w.Header().Set("Content-Length", fmt.Sprint(len(content)))
		io.WriteString(w, content[:100000])
	}) + "/debian.qcow2?signature=secret"

	c := r.newCall()
	if err := r.tryCreate(&c, "web1"); err == nil || drivers.IsFinal(err) || strings.Contains(err.Error(), "secret") {
		t.Fatalf("a broken download: %v", err)
	}

	if images, err := r.driver.Images(ctx, c); len(images) > 0 || err != nil {
		t.Fatalf("a partial image is offered: %v, %v", images, err)
	}

	r.must(r.tryCreate(&c, "web1"))
	r.must(lacks(r.virsh("domblkinfo web1 vda"), fmt.Sprint(3<<30)))
	second := r.create("web2")
	images, err := r.driver.Images(ctx, c)
	if len(images) != 1 || images[0].Name != "debian.qcow2" || images[0].Overlays != 2 || resumed.Load() != 1 {
		t.Fatalf("%+v, %v after %d resumed downloads", images, err, resumed.Load())
	}

	r.distribution = values{"image": images[0].ID}
	other := r.newCall()
	other.Owner.Organization = "theirs"
	r.final(r.tryCreate(&other, "thief"), "not an image of this organization")
	if images, err := r.driver.Images(ctx, other); len(images) > 0 || err != nil {
		t.Errorf("another organization sees %v, %v", images, err)
	}

	image := drivers.Found{Kind: drivers.KindImage, ID: images[0].ID}
	for _, user := range []drivers.Call{c, second} {
		r.final(r.driver.Delete(ctx, c, image), "in use")
		r.must(r.driver.Destroy(ctx, user))
	}

	r.must(r.driver.Delete(ctx, c, image))
	if left := r.inPool("muster-image*"); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func TestUnusableImageIsRefusedAndLeavesNothing(t *testing.T) {
	r := newRig(t, "qemu")
	r.useBlankImage()
	dir := t.TempDir()
	r.run("sh", "-ec", `cd "$0"; echo a >plain; gzip -k plain; qemu-img create -f qcow2 -b /etc/passwd -F raw backed
		qemu-img create -f qcow2 -o data_file=data split 1M`, dir)
	url := r.serveLocally(http.FileServer(http.Dir(dir)).ServeHTTP)
	wrong := "sha512:" + strings.Repeat("0", 128)
	r.settings["vm_capacity"] = 1
	for _, c := range []struct{ image, checksum, want string }{
		{url + "/plain", "", "| sha256sum"},
		{url + "/plain", wrong, "has another checksum"},
		{url + "/missing", wrong, "404"},
		{url + "/plain.gz", r.checksum(dir + "/plain.gz"), "archive"},
		{url + "/backed", r.checksum(dir + "/backed"), "refers to another file"},
		{url + "/split", r.checksum(dir + "/split"), "refers to another file"},
		{"ftp://example.com/a", wrong, "http://"},
		{dir + "/plain", wrong, "has another checksum"},
		{dir, "", "mke2fs"},
		{"/no/such/folder", "", "/no/such"},
		{"missing.img", "", "does not exist"},
		{"blank.img", "", "specify at least 2"},
		{"", "", "nothing to boot"},
	} {
		r.distribution = values{"image": c.image, "image.checksum": c.checksum}
		r.final(r.tryCreate(new(r.newCall()), "web1"), c.want)
		if left := r.inPool("muster-*"); len(left) > 0 {
			t.Errorf("%s left %v", c.image, left)
		}
	}

	r.must(r.leftovers())
}

// useInstaller gives the distribution a stand-in for an installer, from a mirror. It installs a boot sector that
// prints "!" on the serial console again and again.
func (r *rig) useInstaller() {
	const script = `printf '\xba\xf8\x03\xb0!\xee\xfb\xf4\xeb\xf6' >/dev/vda; printf '\x55\xaa' | dd of=/dev/vda bs=1 seek=510; sync`
	dir := r.t.TempDir()
	r.must(hypervisor.WriteInstaller(r.t.Context(), dir))
	r.must(os.WriteFile(dir+"/script", []byte(script), 0o644))
	files := http.FileServer(http.Dir(dir))
	r.distribution = values{
		"mirror":       r.serveLocally(files.ServeHTTP),
		"vmlinuzPath":  "/vmlinuz",
		"initrdPath":   "initrd",
		"kernelParams": "console=ttyS0 quiet no_timer_check cryptomgr.notests installer=" + r.serve(files) + "/script",
	}
}

func TestInstallerRunsOnceAndThenTheDiskBoots(t *testing.T) {
	r := newRig(t, "qemu")
	r.useInstaller()
	ctx := t.Context()
	c := r.create("web1")
	spec := r.spec("web1")
	r.must(lacks(r.virsh("list --no-autostart --name"), "web1"))
	r.virsh("destroy web1")
	_, err := r.driver.Create(ctx, c, spec)
	r.final(err, "turned off during its installation")

	spec.Retries++
	r.wait(func() error {
		m, err := r.driver.Create(ctx, c, spec)
		r.must(err)
		return lacks(string(m.State), "running")
	})

	r.must(lacks(r.virsh("list --autostart --name"), "web1"))
	console, w := io.Pipe()
	defer console.Close()

	go func() { w.CloseWithError(r.driver.Output(ctx, c, w)) }()
	defer time.AfterFunc(limit, func() { console.Close() }).Stop()

	_, err = bufio.NewReader(console).ReadString('!')
	r.must(err)
	r.must(r.driver.CleanUp(ctx, c))
	if left := r.inPool("muster-*"); len(left) != 1+len(r.tokenVolumes()) ||
		strings.Contains(r.virsh("dumpxml web1"), "<kernel>") {
		t.Errorf("the installer is still there: %v", left)
	}

	r.must(r.driver.Power(ctx, c, drivers.Stop)) // which this guest ignores
	r.must(lacks(r.virsh("domstate web1"), "running"))
	r.must(r.driver.Power(ctx, c, drivers.Off))
	r.must(lacks(r.virsh("domstate web1"), "shut off"))
}

func TestInstallerThatIsDoneAndHangsIsPowerCycled(t *testing.T) {
	r := newRig(t, "test")
	r.distribution = values{"vmlinuzPath": "/vmlinuz"}
	c := r.create("web1")
	spec := r.spec("web1")
	spec.Installer = drivers.InstallerDone
	expect := func(states ...drivers.State) {
		t.Helper()
		for _, want := range states {
			if m, err := drivertest.Create(t.Context(), r.driver, c, spec); m.State != want || err != nil {
				t.Fatalf("want %s, got %+v, %v", want, m, err)
			}
		}
	}

	expect(drivers.Preparing, drivers.Preparing, drivers.Preparing)
	marker := regexp.MustCompile(`\S+is-installed-`).FindString(r.virsh("vol-list default-pool"))
	r.virsh("vol-create-as", "default-pool", marker+"0", "0") // done since 1970
	expect(drivers.Preparing, drivers.Running)
}

func TestConcurrentCallsShareAnImageOutsideThePool(t *testing.T) {
	r := newRig(t, "lxc")
	image := t.TempDir() + "/image"
	r.run("truncate", "-s", "1M", image)
	r.distribution["image"] = image
	direct := r.newCall()
	var overtaken atomic.Bool
	r.settings["libvirt.connectUrl"] = r.proxy(func(p, _ packet) bool {
		if p.procedure() == procReadVolume && !overtaken.Swap(true) {
			r.driver.Check(t.Context(), direct, r.spec("web2"))
		}

		return true
	})

	if _, findings := r.driver.Check(t.Context(), r.newCall(), r.spec("web1")); len(findings) > 0 || !overtaken.Load() {
		t.Errorf("overtaken: %v, findings: %v", overtaken.Load(), findings)
	}

	r.must(r.leftovers())
}

func TestEndlessDownloadDoesNotFillThePool(t *testing.T) {
	r := newRig(t, "lxc")
	_, err := r.Run(t.Context(), "mkdir /run/small; mount -t tmpfs -o size=258M,mode=755 none /run/small")
	r.must(err)
	r.virsh("pool-create-as small dir --target /run/small")
	r.settings["libvirt.pool"] = "small"
	r.distribution["image.checksum"] = "sha256:" + strings.Repeat("0", 64)
	r.distribution["image"] = r.serveLocally(func(w http.ResponseWriter, request *http.Request) {
		for block := make([]byte, 64<<10); request.Context().Err() == nil; {
			w.Write(block)
		}
	})

	r.final(r.tryCreate(new(r.newCall()), "web1"), "too large for the pool")
	if left := r.virsh("vol-list small"); strings.Contains(left, "muster-") {
		t.Errorf("left:\n%s", left)
	}
}
