//go:build lab

package web

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

func TestMachineIsProvisionedFromAnEmptyOrganization(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Lab")
	p := s.Open("{O}/platforms")
	p.Click("Add platform")
	p.Fill("Name", "hv1")
	p.Axe()
	submitDialog(p)
	p.See("libvirt.connectUrl")
	p.Axe()
	p.Screenshot("platform")
	p.Click("Files")
	p.Click("libvirt.domain.fmt")
	p.See("<domain")

	p.Click("Distributions")
	p.Click("Add distribution")
	p.Fill("Name", "debian")
	submitDialog(p)
	p.See("vmlinuzPath")
	p.Click("Files")
	p.See("d-i ")
	p.Click("Hosts")
	p.Click("Add host")
	p.Fill("Name", "web-01")
	p.See("1 host will be created")
	p.Axe()
	p.Screenshot("host-new")
	p.Click("Create host")
	p.See("Provision a machine", "Plan: 1 host will change")
	wantAbsent(t, "the plan", p.Text(), "Would fail")
	p.Screenshot("machine-plan")
	p.Click("Provision")
	p.See("Timeline", "Succeeded", "In sync", "Serial console")
	p.Gone("No output yet.")
	p.Axe()
	p.Screenshots("machine")
	p.Click("Screen")
	p.Wait(`document.querySelector(".console img")?.naturalWidth`)

	p.Click("Create image")
	p.Fill("Name", "golden")
	submitDialog(p)
	s.WaitFor("{O}/platforms/hv1/images", "golden") // the driver makes it later, and the tab may read only once
	for tab, text := range map[string]string{
		"/hv1/images":   "golden",
		"/hv1/machines": "Production/web-01",
		"/hv1/files":    ">10240</capacity>",
	} {
		p.Visit("{O}/platforms" + tab)
		p.See(text)
		p.Axe()
	}
}

func TestWindowsHostIsProvisionedWithoutAgent(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Office")
	s.Do("POST", "{O}/platforms/?default=true",
		`{"name": "hv1", "driver": {"className": "com.guardis.cortex.server.driver.LibvirtDriver"}}`)
	p := s.Open("{O}/distributions")
	p.Click("Add distribution")
	p.Fill("Name", "server")
	p.Fill("Flavor", "windows")
	p.Fill("Image", "server.qcow2")
	submitDialog(p)
	p.See("provision.agent")
	p.Click("Hosts")
	p.Click("Add host")
	p.Fill("Name", "win-01")
	p.Click("Create host")
	p.Click("Provision")
	p.See("No agent", "it gets no applications", "Serial console")
	for _, text := range []string{"In sync", "Offline", "Install application", "Create image"} {
		wantAbsent(t, "the page", p.Text(), text)
	}

	p.Axe()
	p.Click("Drift")
	p.See("Drift is unknown")
}

func TestPlatformOfEC2IsAddedWithItsDefaults(t *testing.T) {
	t.Parallel()
	p := lab.Organization(t, "Cloud").Open("{O}/platforms")
	p.Click("Add platform")
	p.Fill("Name", "aws")
	p.Fill("Driver", "EC2")
	p.Fill("Region", "eu-west-1")
	p.Axe()
	submitDialog(p)
	p.See("ec2.region", "eu-west-1", "t3.micro")
}

func TestPlatformBehindAnAgentIsAddedWithItsDefaultsAndTemplates(t *testing.T) {
	t.Parallel()
	p := lab.Organization(t, "Behind").Open("{O}/platforms")
	p.Click("Add platform")
	p.Fill("Name", "branch")
	p.Fill("Driver", "Agent")
	p.Fill("Host of the hypervisor", "Nowhere/hv1")
	p.Axe()
	p.See(`there is no host "Nowhere/hv1"`)
	p.Fill("Host of the hypervisor", "")
	submitDialog(p)
	p.See("libvirt.pool", "vm_memory")
	p.Click("Files")
	p.See("libvirt.domain.fmt", "libvirt.disk.fmt")
}

func TestPlatformOfPXEIsAddedWithItsDefaultsAndTemplate(t *testing.T) {
	t.Parallel()
	p := lab.Organization(t, "Metal").Open("{O}/platforms")
	p.Click("Add platform")
	p.Fill("Name", "rack")
	p.Fill("Driver", "PXE")
	p.Axe()
	submitDialog(p)
	p.See("mac_address", "power.type")
	p.Visit("{O}/platforms/rack/files")
	p.See("pxe.ipxe.fmt")
}

func TestGuideLeadsThroughProvisioningToRepairedDrift(t *testing.T) {
	t.Parallel()
	s := lab.Dev(t)
	p := s.Open("{O}")
	p.Click("Provision one on a platform")
	for _, kind := range []string{"platform", "distribution"} {
		p.Click("Add " + kind)
		p.Fill("Name", "first")
		submitDialog(p)
	}

	p.See("Describe the host")
	p.Fill("Name", "web-01")
	p.Click("Create host")
	p.See("Show the file")
	p.Wait(`document.querySelector(".form-footer").getBoundingClientRect().bottom < innerHeight`)
	p.Axe()
	p.Click("Review the settings")
	p.Click("Show 18 defaults")
	p.See("vm_memory", "This host has no machine yet")
	p.Click("Overview")
	p.Click("Open its machine")
	p.Click("Provision")
	p.Click("Continue the guide")
	p.Click("Create example")
	p.Click("Install example")
	p.See("This machine is simulated")
	line := strings.Replace(p.Eval(`document.querySelector(".guide .command code").innerText`), "muster-dev", s.Dir, 1)
	s.waitHosts("state:in-sync app:example", 1)
	must(t, exec.Command("sh", "-c", line).Run())
	p.Click("Reapply")
	submitDialog(p)
	p.See("The file is as expected again")

	p.Resize(390, 844)
	p.Visit("{O}/hosts/Default/web-01/settings?add=1")
	p.Wait(`probe.field("Key")?.list.options[0]?.value === "greeting"`)
	p.See("Platform first")
	p.Gone("vm_memory")
	p.Click("css:.more")
	p.See("vm_memory")
	p.Wait(`[...document.querySelectorAll(".levels")].every((table) => table.scrollWidth < innerWidth)`)
}

// Simulated machines have no VNC, so a proxy hands the WebSocket to a QEMU, which would send JPEG if the page asked for
// it.
func TestScreenOfQEMUIsDrawnUnderThePolicy(t *testing.T) {
	t.Parallel()
	s := newShop(t, "Screens")
	program, err := exec.LookPath("qemu-system-x86_64")
	if err != nil {
		t.Skip("there is no QEMU: apt-get install qemu-system-x86")
	}

	ports, err := freeport.Take("127.0.0.1", 2)
	must(t, err)
	vnc := fmt.Sprintf("127.0.0.1:%d", ports[0])
	qemu := site.NewProcess("qemu", filepath.Join(t.TempDir(), "log"), program,
		"-S", "-m", "16", "-nodefaults", "-vga", "std",
		"-vnc", fmt.Sprintf("127.0.0.1:%d,lossy=on,websocket=%s", ports[1]-5900, vnc))
	must(t, qemu.Start())
	t.Cleanup(qemu.Kill)
	waitForListener(t, vnc)
	node, err := url.Parse(s.URL)
	must(t, err)
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}} // both ends belong to this test
	proxy := httptest.NewUnstartedServer(&httputil.ReverseProxy{Transport: transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme = node.Scheme
		r.Out.URL.Host = node.Host
		if strings.HasSuffix(r.In.URL.Path, "/web-01/machine/vnc/ws") {
			r.Out.URL = &url.URL{Scheme: "http", Host: vnc, Path: "/"}
		}
	}})

	// A server with HTTPS sets cookies that the browser sends only over HTTPS.
	if node.Scheme == "https" {
		certificate, err := tls.LoadX509KeyPair(s.certificate, s.certificate+".key")
		must(t, err)
		proxy.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
		proxy.StartTLS()
	} else {
		proxy.Start()
	}

	t.Cleanup(func() { _ = proxy.Config.Close() }) // does not wait for the event stream
	s.URL = proxy.URL
	s.http = proxy.Client()

	p := s.Open(shopHost + "/machine?view=screen")
	p.Click("Connect")
	p.See("Connected")
	p.Wait(`document.querySelector(".console canvas").getContext("2d").getImageData(0, 0, 640, 480).data.some((v, i) => i % 4 < 3 && v)`)
	p.Axe()
	p.Screenshot("machine-screen")
	p.Click("Disconnect")
	p.See("This is a picture")

	p.Allow("WebSocket connection")
	p.Visit("{O}/hosts/Production/web-02/machine?view=screen")
	p.Click("Connect")
	p.See("VNC") // the server's reason
}

func waitForListener(t *testing.T, address string) {
	t.Helper()
	poll.Until(t, address, func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
}
