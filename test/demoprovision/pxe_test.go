//go:build lab

package main

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/muster-hq/muster/drivers/pxe/bmc/bmctest"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/hypervisor"
	"github.com/muster-hq/muster/test/site"
)

const (
	metalMAC = "52:54:00:12:34:56"
	fromDisk = "Muster: booting from the disk"
	// standIn creates the distribution "debian" with the stand-in for an installer.
	standIn = `echo '{name: debian, files: [{name: installer}]}' >debian.yaml
		muster distribution create -f debian.yaml --setting "mirror=$(cat mirror)" --setting vmlinuzPath=/vmlinuz --setting initrdPath=/initrd \
			--setting parts=0 --setting 'kernelParams=console=ttyS0 quiet installer=${_urls["installer"]}'
		muster distribution edit debian --upload installer=installer --detach
		`
	addWeb1 = `muster platform create rack --driver pxe --test
		muster host create web1 --platform rack --distribution debian
		muster setting set mac_address 52-54-00-12-34-56 --host web1 --detach
		`
)

// pxeRig is a lab whose nodes serve the hypervisor's network, each at an address of its own.
type pxeRig struct{ *rig }

func pxeAddress(node int) string { return fmt.Sprint("192.168.122.", 251+node) }

func newPXERig(t *testing.T, nodes int) pxeRig {
	h := hypervisor.New(t)
	if _, err := os.Stat("/usr/lib/ipxe/undionly.kpxe"); err != nil {
		guest.Skip(t, "ipxe is not installed: run scripts/setup-lab")
	}

	for i := range nodes {
		if out, err := h.Command(t.Context(), "ip", "address", "add", pxeAddress(i)+"/24",
			"dev", "virbr0").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}

	r := pxeRig{newRigOf(t, h, site.Config{
		Nodes: nodes,
		Args:  []string{"--pxe-organization", "acme", "--pxe-dhcp", "proxy"},
		Place: func(i int) site.Place {
			return site.Place{Prefix: append(h.Prefix(), "env", "MUSTER_PXE_LISTEN="+pxeAddress(i)+":8069")}
		},
	})}

	stop, err := r.preparePXE(t.Context())
	r.must(err)
	t.Cleanup(stop)
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := os.ReadFile(r.Pool + "/metal.log")
			t.Logf("%q", log[max(0, len(log)-4000):])
		}
	})

	return r
}

// bootFile asks a node as firmware does after it has received an address. features is option 175.
func (r pxeRig) bootFile(node int, features ...byte) string {
	r.t.Helper()
	mac, _ := net.ParseMAC(metalMAC)
	req, err := dhcpv4.New(dhcpv4.WithHwAddr(mac), dhcpv4.WithMessageType(dhcpv4.MessageTypeRequest),
		dhcpv4.WithOption(dhcpv4.OptClassIdentifier("PXEClient:Arch:00000")),
		dhcpv4.WithGeneric(dhcpv4.OptionEtherboot, features))
	r.must(err)
	conn, err := r.Dial(r.t.Context(), "udp4", pxeAddress(node)+":4011")
	r.must(err)
	defer conn.Close()

	r.must(conn.SetDeadline(time.Now().Add(timeout)))
	_, err = conn.Write(req.ToBytes())
	r.must(err)
	packet := make([]byte, 1500)
	n, err := conn.Read(packet)
	r.must(err)
	reply, err := dhcpv4.FromBytes(packet[:n])
	r.must(err)
	return reply.BootFileName
}

// download repeats a request until it succeeds.
func (r pxeRig) download(arguments string) string {
	r.t.Helper()
	r.until("curl -fsS -o downloaded " + arguments)
	return r.sh("cat downloaded")
}

// beginBoot plays firmware and iPXE, and returns the address of this boot's script.
func (r pxeRig) beginBoot(node int) string {
	r.t.Helper()
	r.until("curl -fsS http://" + pxeAddress(node) + ":8069/boot.ipxe") // the node has started
	r.sh("curl -fsS tftp://" + pxeAddress(node) + "/" + r.bootFile(node) + " | cmp - /usr/lib/ipxe/undionly.kpxe")
	first := r.download(r.bootFile(node, 19, 1, 1))
	return "'" + regexp.MustCompile(`http://[^&]*`).FindString(first) + "&mac=" + metalMAC + "'"
}

// playInstaller downloads what the stand-in would, and returns the start of the job's addresses.
func (r pxeRig) playInstaller(script string) (job string) {
	r.t.Helper()
	answers := regexp.MustCompile(`installer=(\S+)`).FindStringSubmatch(script)
	if answers == nil {
		r.t.Fatalf("the machine got no installer:\n%s", script)
	}

	job, _, _ = strings.Cut(answers[1], "/files/")
	r.download(answers[1])
	r.download("-d '' " + job + "/report/started")
	r.write("token", r.download(job+"/token"))
	return job
}

func (r pxeRig) startAgent() {
	_, err := r.site.StartAgent(site.AgentConfig{
		Host:      "web1",
		TokenFile: r.dir + "/token",
		Root:      r.dir + "/root",
		Prefix:    r.Prefix(),
	})

	r.must(err)
	r.until("muster host show web1 -o wide", "READY")
}

func (r pxeRig) wantDisk(node int) {
	r.t.Helper()
	if script := r.download(r.beginBoot(node)); !strings.Contains(script, fromDisk) {
		r.t.Fatalf("the machine got:\n%s", script)
	}
}

func (r pxeRig) wantOneInstallation() {
	r.t.Helper()
	if timeline := r.sh("muster host timeline web1"); strings.Count(timeline, "boots the installer") != 1 ||
		!strings.Contains(timeline, "reports: done") {
		r.t.Errorf("the timeline is:\n%s", timeline)
	}
}

// awaitConsole waits until the machine has printed the given string.
func (r pxeRig) awaitConsole(text string) {
	r.t.Helper()
	r.until("until grep -aqs '" + text + "' pool/metal.log; do sleep 0.5; done")
}

const turnOn = `virsh -c qemu:///system vol-create-as default metal.img 64M; virsh -c qemu:///system create metal.xml`

// bootSector returns a system that prints a text by the BIOS and halts.
func bootSector(text string) []byte {
	sector := make([]byte, 512)

	// xor ax,ax; mov ds,ax; cld; mov si,text; next: lodsb; or al,al; jz halt; mov ah,14; int 16; jmp next; halt: hlt; jmp
	// halt
	copy(sector, "\x31\xc0\x8e\xd8\xfc\xbe\x16\x7c\xac\x08\xc0\x74\x06\xb4\x0e\xcd\x10\xeb\xf5\xf4\xeb\xfd"+text+"\r\n")
	copy(sector[510:], "\x55\xaa")
	return sector
}

func TestEmptyBIOSMachineIsInstalledOnceAndThenBootsFromItsDisk(t *testing.T) {
	t.Parallel()
	r := newPXERig(t, 1)
	r.must(os.WriteFile(r.Pool+"/part-0", bootSector("the installed system runs"), 0o644))
	r.sh(standIn + addWeb1 + "muster machine provision web1 --detach")
	r.until("muster machine show web1 -o json", "turn the machine on")
	r.sh(turnOn)
	r.awaitConsole("the installed system runs")
	r.sh("virsh -c qemu:///system destroy metal; grep -a '" + fromDisk + "' pool/metal.log")
	r.until("muster host timeline web1", "downloaded installer", "reports: started", "restart the machine")
	for range 10 {
		r.wantDisk(0)
	}

	r.wantOneInstallation()
}

// The card has no ROM, so the firmware's own PXE client loads iPXE by TFTP. The installed system is only a kernel.
func TestEmptyUEFIMachineIsInstalledOnceAndThenBootsFromItsDisk(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	r := newPXERig(t, 1)
	r.sh(`mformat -i pool/part-0 -C -t 32 -h 64 -s 32; mmd -i pool/part-0 ::EFI ::EFI/BOOT; mcopy -i pool/part-0 pool/vmlinuz ::EFI/BOOT/BOOTX64.EFI
		sed -i "s,<os>.*</os>,<os><type machine='q35'>hvm</type><boot dev='hd'/><boot dev='network'/><loader readonly='yes' type='pflash'>/usr/share/OVMF/OVMF_CODE.fd</loader></os>,
			s,</interface>,<rom enabled='no'/>&," metal.xml
		` + standIn + addWeb1 + "muster machine provision web1 --detach")
	r.until("muster machine show web1 -o json", "turn the machine on")
	r.sh(turnOn)
	r.awaitConsole("BdsDxe: starting Boot0001") // the first entry, which is the disk
	r.sh("virsh -c qemu:///system destroy metal; grep -a snponly.efi pool/metal.log")
	r.wantOneInstallation()
}

func TestDemoInstallsAnEmptyMachineOverTheNetwork(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	hypervisor.New(t) // skips where none can run
	testenv.Programs(t)
	var out strings.Builder
	if err := run(t.Context(), repository, "pxe", &out); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}

	t.Log(&out)
}

// relayedBMC is a fake BMC in the hypervisor's network, at which a test can hold a request.
type relayedBMC struct {
	*bmctest.FakeRedfish
	settings string // commands that give it to web1
	hold     atomic.Pointer[holdPoint]
}

// holdPoint is the moment before or after the next request with a method has taken effect.
type holdPoint struct {
	method           string
	after            bool
	reached, release chan struct{}
	ended            <-chan struct{}
	next             *holdPoint
}

func (r pxeRig) newBMC() *relayedBMC {
	b := &relayedBMC{FakeRedfish: bmctest.NewFakeRedfish(r.t)}
	listener, err := r.Listen()
	r.must(err)
	relay := &httptest.Server{Listener: listener, Config: &http.Server{Handler: b, ErrorLog: b.Config.ErrorLog}}
	relay.StartTLS() // with the same certificate
	r.t.Cleanup(relay.Close)
	settings := b.Settings()
	settings["power.address"] = listener.Addr().String()
	for key, value := range settings {
		b.settings += "echo -n " + value + " | muster setting set " + key + " - --host web1 --detach\n"
	}

	return b
}

func (b *relayedBMC) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	p := b.hold.Load()
	if p == nil || p.method != req.Method || !b.hold.CompareAndSwap(p, p.next) {
		b.Config.Handler.ServeHTTP(w, req)
		return
	}

	if p.after {
		b.Config.Handler.ServeHTTP(httptest.NewRecorder(), req)
	}

	close(p.reached)
	select {
	case <-p.release:
	case <-p.ended:
	}

	panic(http.ErrAbortHandler)
}

func (r pxeRig) killLeader() (node int) {
	r.t.Helper()
	node, err := r.site.Leader(r.t.Context())
	r.must(err)
	r.site.Nodes[node].Kill()
	r.must(r.site.Nodes[node].Start())
	return node
}

// killLeadersAt calls begin, and kills the leader at each of the points in turn.
func (r pxeRig) killLeadersAt(b *relayedBMC, begin func(), points ...*holdPoint) {
	r.t.Helper()
	for i, p := range points {
		p.reached = make(chan struct{})
		p.release = make(chan struct{})
		p.ended = r.t.Context().Done()
		if i > 0 {
			points[i-1].next = p
		}
	}

	b.hold.Store(points[0])
	begin()
	for _, p := range points {
		select {
		case <-p.reached:
		case <-time.After(timeout):
			r.t.Fatalf("no leader came to %s", p.method)
		}

		r.killLeader()
		close(p.release)
	}
}

func TestPXEInstallsOnceWithAFakeBMCWhenTheLeaderIsKilledInEachStep(t *testing.T) {
	t.Parallel()
	r := newPXERig(t, 3)
	b := r.newBMC()
	before := func(method string) *holdPoint { return &holdPoint{method: method} }
	after := func(method string) *holdPoint { return &holdPoint{method: method, after: true} }

	// The request leaves the check to the leader.
	b.Update(func(m *bmctest.Machine) { m.Status = http.StatusServiceUnavailable })
	r.sh(standIn + addWeb1 + b.settings + "muster machine provision web1 --detach")
	r.killLeadersAt(b, func() {
		b.Update(func(m *bmctest.Machine) { m.Status = 0 })
	}, before("GET"), after("PATCH"), after("POST"))
	r.until("muster machine show web1 -o json", "the machine boots from the network")
	resets := len(b.Machine().Resets)

	// The machine repeats a request whose response was lost with the leader.
	leader, err := r.site.Leader(t.Context())
	r.must(err)
	boot := r.beginBoot(leader)
	r.download(boot)
	r.killLeader()
	job := r.playInstaller(r.download(boot))
	r.killLeader()
	r.killLeadersAt(b, func() { r.download("-d '' " + job + "/report/done") }, after("PATCH"))
	r.until("muster machine show web1 -o json", "restarts from its disk")
	r.wantDisk(r.killLeader())
	r.startAgent()
	r.until(idle)
	for node := range r.site.Nodes {
		r.wantDisk(node)
	}

	r.wantOneInstallation()
	if m := b.Machine(); len(m.Resets) != resets || m.Target != "Hdd" || !m.On {
		t.Errorf("the installation began after %d resets, and the machine is now %+v", resets, m)
	}

	r.killLeadersAt(b, func() { r.sh("muster machine destroy web1 --yes --detach") }, before("POST"), after("POST"))
	r.until(idle)
	if m := b.Machine(); m.On {
		t.Errorf("the destroyed machine is %+v", m)
	}

	r.wantDisk(0)
	r.sh("curl -s -o /dev/null -w '%{http_code}' "+job+"/token", "404")
	r.sh("muster host create web2 --platform rack --distribution debian; muster setting set mac_address " + metalMAC +
		" --host web2 --detach; muster machine provision web2 --detach")
	for _, n := range r.site.Nodes {
		r.sh("! grep -e muster-enroll- -e " + job[strings.LastIndex(job, ".")+1:] + " -e " + bmctest.Password + " " + n.Log)
	}
}

func TestPublishedClientDoesTheWholeCycleOnPXEWithAFakeBMC(t *testing.T) {
	t.Parallel()
	source := testenv.PublishedClient(t)

	r := newPXERig(t, 1)
	b := r.newBMC()
	r.installPublishedClient(source)
	const host = " acme Dev web1"
	r.sh(`./comodit platforms add acme -d -t -j '{"name": "rack", "driver": {"className": "com.guardis.cortex.server.driver.PxeDriver"}}'`, "pxe.ipxe.fmt")
	r.sh(standIn + `./comodit hosts add acme Dev -j '{"name": "web1", "platform": "rack", "distribution": "debian"}'`)
	r.sh("./comodit hosts provision"+host, "mac_address")
	r.sh(`./comodit hosts platform settings add` + host + ` -j '{"key": "mac_address", "value": "52:54:00:12:34:56"}'`)
	r.sh("./comodit hosts provision"+host+"; ./comodit hosts show"+host, "PROVISIONING")
	r.until("muster machine show web1 -o json", "turn the machine on")
	r.download("-d '' " + r.playInstaller(r.download(r.beginBoot(0))) + "/report/done")
	r.wantDisk(0)
	r.startAgent()
	r.until(idle)
	r.sh("./comodit hosts show"+host+"; ./comodit hosts instance show"+host, "READY", "State: RUNNING")
	r.sh("./comodit hosts instance poweroff"+host, "has no power control")

	b.Update(func(m *bmctest.Machine) { m.On = true })
	r.sh(b.settings)
	for _, c := range []struct{ verb, state string }{
		{"shutdown", "STOPPED"},
		{"start", "RUNNING"},
		{"poweroff", "STOPPED"},
		{"start", "RUNNING"},
	} {
		if out := r.sh("./comodit hosts instance " + c.verb + host); out != "" {
			t.Fatalf("%s: %s", c.verb, out)
		}

		r.until(idle+"; ./comodit hosts instance show"+host, "State: "+c.state)
		if b.Machine().On != (c.state == "RUNNING") {
			t.Errorf("after %s the machine is %+v", c.verb, b.Machine())
		}
	}

	r.sh("./comodit hosts instance delete" + host + "; ./comodit hosts delete -f" + host)
	r.until(idle)
	if b.Machine().On {
		t.Error("the deleted machine is on")
	}
}
