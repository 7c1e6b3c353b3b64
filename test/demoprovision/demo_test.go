//go:build lab

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/hypervisor"
	"github.com/muster-hq/muster/test/site"
)

const (
	repository = "../.."
	timeout    = 10 * time.Minute // of each wait; the machine may be busy
)

// rig is a lab with the environment Dev of acme.
type rig struct {
	*lab
	t *testing.T
}

func newRig(t *testing.T, nodes int) *rig {
	t.Helper()
	return newRigOn(t, hypervisor.New(t), nodes)
}

// newRigOn starts nodes with further arguments.
func newRigOn(t *testing.T, h *hypervisor.Hypervisor, nodes int, args ...string) *rig {
	t.Helper()
	return newRigOf(t, h, site.Config{Nodes: nodes, Args: args})
}

func newRigOf(t *testing.T, h *hypervisor.Hypervisor, cfg site.Config) *rig {
	t.Helper()
	r := &rig{t: t}
	dir := t.TempDir()
	testenv.Programs(t)
	cfg.Dir = dir
	cfg.Args = append(cfg.Args, "--agent-packages", dir+"/dist/agent")
	var err error
	r.lab, err = startLab(t.Context(), h, repository, cfg)
	r.must(err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(r.node.Tail())
		}

		_ = r.site.Stop()
		r.must(r.site.FindPanics())
	})

	r.sh("muster org create acme; muster env create Dev")
	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) try(script string, want ...string) (string, error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), timeout)
	defer cancel()

	out, err := r.shell(ctx, script).CombinedOutput()
	for _, w := range want {
		if err == nil && !strings.Contains(string(out), w) {
			err = fmt.Errorf("expected %q", w)
		}
	}

	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", script, err, out)
	}

	return string(out), nil
}

// sh runs a script, which must succeed and print the strings.
func (r *rig) sh(script string, want ...string) string {
	r.t.Helper()
	out, err := r.try(script, want...)
	r.must(err)
	return out
}

// mustFail runs a single command, which must exit with an error status and print the strings.
func (r *rig) mustFail(command string, want ...string) {
	r.t.Helper()
	r.sh("! "+command, want...)
}

// until repeats a script until it succeeds and prints the strings.
func (r *rig) until(script string, want ...string) {
	r.t.Helper()
	r.must(poll.Wait(context.Background(), script, timeout, func(context.Context) (bool, error) {
		_, err := r.try(script, want...)
		return true, err
	}))
}

// write writes a file into the directory in which scripts run.
func (r *rig) write(name, content string) {
	r.t.Helper()
	r.must(os.WriteFile(filepath.Join(r.dir, name), []byte(content), 0o700))
}

func TestDemoProvisionsStopsStartsAndDestroys(t *testing.T) {
	t.Parallel()
	hypervisor.New(t) // skips where none can run
	testenv.Programs(t)
	var out strings.Builder
	if err := run(t.Context(), repository, "lxc", &out); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}

	t.Log(&out)
}

func TestNewPlatformHasBothTemplatesAndWrongURLIsRefused(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1)
	r.sh("muster platform create lab --driver libvirt --setting libvirt.connectUrl=test:///default --test")
	r.sh("muster platform show lab --download libvirt.domain.fmt", "<domain", "_mode")
	r.sh("muster platform show lab --download libvirt.disk.fmt", "<volume", "vm_capacity")
	for _, url := range []string{"nonsense", "qemu:///nowhere", "qemu+ssh://127.0.0.1:1/system"} {
		r.sh("! muster platform create bad --driver libvirt --test --setting libvirt.connectUrl="+url, "libvirt.connectUrl")
	}

	r.sh("! muster platform show bad")
	r.sh(`for flavor in $(muster distribution flavors -o name); do
		muster distribution create $flavor --flavor $flavor $([ $flavor != cloud-init ] || echo --setting image=any)
		muster host create $flavor --platform lab --distribution $flavor
		for file in libvirt.domain.fmt libvirt.disk.fmt; do muster machine render $flavor $file | xmllint --noout -; done
	done`)
}

func TestPlatformExportedIn2012CreatesAMachineUnchanged(t *testing.T) {
	t.Parallel()
	samples := testenv.Shared(t, "samples-2012")
	r := newRig(t, 1)
	r.must(os.Symlink(samples, r.dir+"/samples"))
	r.must(hypervisor.WriteInstaller(t.Context(), r.Pool))
	r.sh(`muster platform create -f samples/Local.json
		muster platform edit Local --upload libvirt.domain.fmt=samples/libvirt.domain.fmt.nat --detach
		muster setting set libvirt.type qemu --platform Local --detach
		pool=` + hypervisor.PoolPath + `
		sed "s,##vmlinuz##,$pool/vmlinuz,; s,##init_rd##,$pool/initrd,; s,##.*arch##,x86_64," samples/co6-Local.json.template | muster distribution create -f -
		muster distribution edit co6-Local --upload co6.ks=samples/co6.ks.template --detach
		muster host create web1 --platform Local --distribution co6-Local
		muster machine provision web1 --detach`)
	r.until("muster host timeline web1; virsh -c qemu:///system suspend web1", "suspended", "installs comodit-agent")
	r.sh("virsh -c qemu:///system dumpxml web1 | tee domain.xml", "cirrus",
		"<kernel>"+hypervisor.PoolPath+"/vmlinuz<", "<on_reboot>destroy")
	r.sh(`curl -fsS "$(sed -n 's/.*text ks=\([^ <]*\).*/\1/p' domain.xml)"`, "%packages", "username = unused")
	r.sh("muster host timeline web1", "downloaded co6.ks")

	// The hypervisor of the other export is elsewhere, so its files are only rendered.
	r.sh(`muster platform create -f samples/Hyp3.json --default
		muster platform edit Hyp3 --upload libvirt.domain.fmt=samples/libvirt.domain.fmt.br --detach
		muster platform edit Hyp3 --upload libvirt.disk.fmt=samples/libvirt.disk.fmt --detach
		muster distribution create -f samples/co6-Hyp3.json.template
		muster host create web2 --platform Hyp3 --distribution co6-Hyp3
		for file in libvirt.domain.fmt libvirt.disk.fmt; do muster machine render web2 $file | xmllint -; done`,
		"/centos/6/x86_64/vmlinuz", `bridge="br0"`, "/files/co6.ks", ".img</name>")
}
