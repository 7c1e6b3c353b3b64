//go:build lab

package web

import (
	"fmt"
	"net/http"
	"os"
	"testing"

	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/test/site"
)

func TestUnknownMachineBecomesAHostInTheBrowser(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("needs root, for the port of TFTP")
	}

	ports, err := freeport.Take("127.0.0.1", 1)
	must(t, err)
	service := fmt.Sprintf("127.69.%d.%d:%d", ports[0]>>8, ports[0]&255, ports[0]) // TFTP needs an address of its own
	args := []string{"--platform-allow", "pxe", "--pxe-listen", service, "--pxe-organization", "Metal"}
	s, _ := lab.Site(t, site.Config{Nodes: 1, Args: args})
	s.CreateOrganization("Metal")
	s.Do("POST", "{O}/platforms/?default=true",
		`{"name": "rack", "driver": {"className": "com.guardis.cortex.server.driver.PxeDriver"}}`)
	s.Do("POST", "{O}/distributions/", `{"name": "os"}`)
	p := s.Open("{O}/platforms/rack/machines")
	p.See("Boot a machine from the network")
	p.Click("dnsmasq")
	p.See("dhcp-boot=tag:muster-ipxe,http://" + service)

	const vendor = "<img src=x onerror=alert(1)>"
	resp, err := http.Get(fmt.Sprintf("http://%s/machine.ipxe?boot=1&mac=52:54:00:ab:cd:01&serial=%x&manufacturer=%x",
		service, "SN-4711", vendor))
	must(t, err)
	resp.Body.Close()
	p.See("52:54:00:ab:cd:01", "Unknown", "SN-4711", vendor)
	inspect(p, "unknown-machines")
	p.Click("Create host")
	p.See("Add a host for 52:54:00:ab:cd:01")
	p.Fill("Name", "web-01")
	p.See("1 host will be created")
	p.Click("Create host")
	s.WaitFor("{O}/environments/Production/hosts/web-01", `"value":"52:54:00:ab:cd:01"`)
}
