//go:build lab

package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/drivers/pxe/bmc/bmctest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/hypervisor"
	"github.com/muster-hq/muster/test/site"
)

const (
	physicalService = hypervisor.Address + ":8069"
	physicalMAC     = "52:54:00:ab:cd:01"
)

// startPhysical starts a site with the platform "metal" and the distribution "os". Only its last node serves network
// boots.
func startPhysical(t *testing.T, nodes int) *platformRig {
	t.Helper()
	hv := hypervisor.New(t) // for its network namespace
	r := &platformRig{
		hv: hv,
		rig: startSite(t, site.Config{
			Nodes:  nodes,
			Host:   hypervisor.Address,
			Prefix: hv.Prefix(),
			Dial:   hv.Dial,
			Debug:  true,
			Args:   []string{"--platform-allow", "demo=pxe," + hypervisor.Address},
			Place: func(i int) site.Place {
				if i < nodes-1 {
					return site.Place{}
				}

				env := []string{"env", "MUSTER_PXE_LISTEN=" + physicalService, "MUSTER_PXE_ORGANIZATION=demo"}
				return site.Place{Prefix: append(hv.Prefix(), env...)}
			},
		}),
	}

	r.run("platform create metal --driver pxe")
	r.run("distribution create os --setting kernelParams=report=${_report_url} --setting " +
		"vmlinuzPath=http://mirror.example/linux")
	return r
}

// request sends a request without credentials from the machines' network.
func (r *platformRig) request(method, address string) (*http.Response, string) {
	r.t.Helper()
	req, _ := http.NewRequestWithContext(r.ctx, method, address, nil)
	resp, err := (&http.Transport{DialContext: r.hv.Dial, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		r.t.Fatal(err)
	}

	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil {
		r.t.Fatal(err)
	}

	return resp, string(body)
}

// askForScript asks as iPXE does.
func (r *platformRig) askForScript(mac, claims string) string {
	r.t.Helper()
	_, script := r.request("GET", "http://"+physicalService+"/machine.ipxe?boot=1&mac="+url.QueryEscape(mac)+claims)
	return script
}

// waitForOutput repeats a command until it succeeds and prints part.
func (r *platformRig) waitForOutput(line, part string) (out string) {
	r.t.Helper()
	tick := time.Tick(300 * time.Millisecond)
	err := poll.Wait(r.ctx, "muster "+line+" to print "+part, 3*limit, func(context.Context) (ok bool, err error) {
		if out, err = r.try(line); err != nil || !strings.Contains(out, part) {
			<-tick
			return false, nil //nolint:nilerr // the command may fail until the output appears
		}

		return true, nil
	})
	if err != nil {
		r.t.Fatalf("%v\n%s", err, out)
	}

	return out
}

// isoURL returns the address from which combox downloads its CD image.
func (r *platformRig) isoURL(org string) string {
	var doc model.Organization
	r.call(client.Op{Name: "organizations.show", Params: map[string]string{"org": org}}, &doc)
	return "http://" + r.site.Nodes[0].HTTP + "/gpxe?comodit_host=muster.example&org_name=" + org + "&access_key=" +
		doc.Access.AccessKey + "&secret_key=" + doc.Access.SecretKey
}

func TestUnknownMachineIsListedOnEveryNodeAndBecomesAHost(t *testing.T) {
	t.Parallel()
	r := startPhysical(t, 3)
	claims := fmt.Sprintf("&serial=%x&manufacturer=%x&product=%x", "SN-4711", "Acme\x1b[2J", "Rack One")
	if script := r.askForScript(physicalMAC, claims); !strings.Contains(script, "booting from the disk") {
		t.Errorf("an unknown machine gets:\n%s", script)
	}

	out := r.waitForOutput("platform machines metal", "SN-4711")
	t.Log("\n" + out)
	if !strings.Contains(out, "Acme?[2J") || !strings.Contains(out, "Rack One") ||
		!strings.Contains(out, "--setting mac_address="+physicalMAC) {
		t.Error("the list lacks vendor, product or the next command")
	}

	if out := r.run("platform show metal --dhcp"); strings.Count(out, "http://"+physicalService+"/boot.ipxe") != 3 {
		t.Errorf("the lines for DHCP servers are:\n%s", out)
	}

	r.run("org create neighbor")
	r.run("platform create metal --driver pxe --org neighbor")
	r.refused("platform machines metal --org neighbor", "--platform-allow")
	r.refused("platform show metal --dhcp --org neighbor", "--platform-allow")
	r.run("platform create other --driver free")
	r.refused("platform show other --dhcp", "only the driver pxe")
	checkISO(r)

	r.site.Nodes[0].Kill() // it leads, and has only heard of the machine
	if err := r.site.Nodes[0].Start(); err != nil {
		t.Fatal(err)
	}

	r.waitForOutput("platform machines metal", "SN-4711")

	r.run("host create web1 --platform metal --distribution os --setting mac_address=" + physicalMAC)
	r.refused("machine adopt web1 "+physicalMAC, "set mac_address")
	r.run("machine provision web1 --detach")
	if out := r.waitForOutput("platform machines metal", r.site.Env+"/web1"); strings.Contains(out, "unknown") {
		t.Errorf("the machine of a host is still unknown:\n%s", out)
	}

	r.waitMachine("web1", "turn the machine on")
	if script := r.askForScript(physicalMAC, ""); !strings.Contains(script, "http://mirror.example/linux") {
		t.Errorf("the host's machine gets:\n%s", script)
	}
}

func checkISO(r *platformRig) {
	good := r.isoURL("demo")
	_, secret, _ := strings.Cut(good, "secret_key=")
	resp, image := r.request("GET", good)
	if resp.StatusCode != 200 || resp.ContentLength != int64(len(image)) ||
		!strings.Contains(image, "chain http://"+physicalService) || strings.Contains(image, secret) {
		r.t.Errorf("/gpxe: status %d, Content-Length %d, %.100q", resp.StatusCode, resp.ContentLength, image)
	}

	for _, bad := range []string{
		good + "x", strings.TrimSuffix(good, secret), strings.Replace(good, "access_key=", "access_key=x", 1),
		strings.Replace(good, "=demo", "=nobody", 1),
		r.isoURL("neighbor"), strings.Replace(r.isoURL("neighbor"), "=neighbor", "=demo", 1),
	} {
		if resp, _ := r.request("GET", bad); resp.StatusCode != http.StatusForbidden {
			r.t.Errorf("%s: status %d", bad, resp.StatusCode)
		}
	}

	r.request("POST", good)
	if log, err := os.ReadFile(filepath.Join(r.site.Nodes[0].Dir, "log")); err != nil ||
		strings.Contains(string(log), secret) {
		r.t.Errorf("the log has the secret key, or cannot be read: %v", err)
	}
}

func TestUnknownMachineBootsComboxsISOAndThenItsDisk(t *testing.T) {
	t.Parallel()
	testenv.RequireLong(t)

	r := startPhysical(t, 1)
	r.waitForOutput("platform show metal --dhcp", "dnsmasq")
	_, image := r.request("GET", r.isoURL("demo"))
	disk := make([]byte, 1<<20)
	copy(disk, "\xb0\x15\xe6\xf4") // writes 21 to the port that ends QEMU with the status 43
	copy(disk[510:], "\x55\xaa")
	for name, content := range map[string][]byte{"boot.iso": []byte(image), "disk": disk} {
		if err := os.WriteFile(filepath.Join(r.dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	ctx, cancel := context.WithTimeout(r.ctx, 5*time.Minute)
	defer cancel()

	qemu := r.hv.Command(ctx, "qemu-system-x86_64", "-accel", "tcg", "-m", "256",
		"-nographic", "-device", "isa-debug-exit,iobase=0xf4",
		"-cdrom", r.dir+"/boot.iso", "-drive", "format=raw,file="+r.dir+"/disk", "-boot", "order=d",
		// behind NAT and without a boot ROM, as in VirtualBox
		"-netdev", "user,id=nat", "-device", "e1000,netdev=nat,romfile=,mac="+physicalMAC,
		"-smbios", "type=1,manufacturer=Acme & Sons,product=Rack One,serial=SN 4711")
	console, err := qemu.CombinedOutput()
	if qemu.ProcessState.ExitCode() != 43 {
		t.Fatalf("the disk did not boot: %v\n%q", err, console)
	}

	out := r.waitForOutput("platform machines metal", physicalMAC)
	t.Log("\n" + out)
	if !strings.Contains(out, "SN 4711") || !strings.Contains(out, "Acme & Sons") || !strings.Contains(out, "Rack One") {
		t.Error("the list lacks serial number, vendor or product")
	}
}

func TestProvisioningControlsPowerAndBootDeviceOfFakeRedfish(t *testing.T) {
	t.Parallel()
	r := startPhysical(t, 1)
	listener, err := r.hv.Listen()
	if err != nil {
		t.Fatal(err)
	}

	f := bmctest.NewFakeRedfishOn(t, listener)
	f.Update(func(m *bmctest.Machine) {
		m.On = true
		m.Password = "changed-s3cret"
	})

	waitBMC := func(what string, done func(bmctest.Machine) bool) {
		t.Helper()
		if err := poll.Wait(r.ctx, what, limit, func(context.Context) (bool, error) {
			return done(f.Machine()), nil
		}); err != nil {
			t.Fatalf("%v: %+v\n%s", err, f.Machine(), r.run("host timeline web1"))
		}
	}

	settings := []string{"--setting", "mac_address=" + physicalMAC}
	for key, value := range f.Settings() {
		settings = append(settings, "--setting", key+"="+value)
	}

	r.run("host create web1 --platform metal --distribution os", settings...)
	setPassword := func(password string) { r.run("setting set power.password " + password + " --host web1 --detach") }
	r.refused("machine provision web1 --detach", "power.password")
	setPassword("changed-s3cret")
	r.run("machine provision web1 --detach")
	waitBMC("a boot from the network", func(m bmctest.Machine) bool {
		return slices.Equal(m.Boots, []string{"Pxe"}) && m.Override == "Disabled"
	})
	r.waitMachine("web1", "boots from the network")

	// The installation does not need the BMC.
	f.Update(func(m *bmctest.Machine) { m.Status = http.StatusServiceUnavailable })
	report := reportURL(r, r.askForScript(physicalMAC, ""))
	r.request("POST", report+"/started")
	r.waitState("web1", model.HostProvisioning)

	f.Update(func(m *bmctest.Machine) {
		m.Status = 0
		m.Password = bmctest.Password
	})

	r.request("POST", report+"/done")
	r.waitMachine("web1", "power.password")
	setPassword(bmctest.Password)
	waitBMC("the disk as boot device", func(m bmctest.Machine) bool {
		return m.Target == "Hdd" && m.Override == "Continuous"
	})
	r.enroll("web1")
	r.waitForWork("the provisioning", noWork)

	for _, verb := range []string{"stop", "start"} {
		f.Update(func(m *bmctest.Machine) { m.CutAfter = 4 }) // the first query after the action
		r.run("machine " + verb + " web1")
		if f.Machine().CutAfter != 0 {
			t.Errorf("no query of %s has failed", verb)
		}
	}

	r.run("machine destroy web1 --yes --detach")
	r.run("host delete web1 --yes")
	r.waitForWork("the destruction", noWork)
	if m := f.Machine(); m.On || strings.Join(m.Boots, " ") != "Pxe Hdd" ||
		strings.Join(m.Resets, " ") != "PowerCycle GracefulShutdown On ForceOff" {
		t.Errorf("the BMC has %+v", m)
	}

	timeline := r.run("host timeline web1")
	t.Log("\n" + timeline)
	if strings.Contains(timeline, "s3cret") {
		t.Error("the timeline has a password")
	}
}

// reportURL returns the address for the installer's reports, which the distribution has put on the kernel's command
// line.
func reportURL(r *platformRig, script string) string {
	r.t.Helper()
	_, rest, ok := strings.Cut(script, "report=")
	if !ok {
		r.t.Fatalf("the machine gets:\n%s", script)
	}

	return strings.Fields(rest)[0]
}
