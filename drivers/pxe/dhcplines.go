package pxe

import (
	"fmt"
	"net/netip"

	"github.com/muster-hq/muster/fsm/model"
)

// The lines for DHCP servers take the address of TFTP, the files for BIOS and UEFI, the URL of the script, and the URL
// of the file for UEFI. Like the proxy, they name a file only to firmware and to iPXE.
const (
	dnsmasqLines = `dhcp-userclass=set:muster-ipxe,iPXE
dhcp-match=set:muster-bios,option:client-arch,0
dhcp-match=set:muster-uefi,option:client-arch,7
dhcp-match=set:muster-uefi,option:client-arch,9
dhcp-match=set:muster-http,option:client-arch,16
dhcp-option-force=tag:muster-http,tag:!muster-ipxe,60,HTTPClient
dhcp-boot=tag:muster-http,tag:!muster-ipxe,%[5]s,,%[1]s
dhcp-boot=tag:muster-bios,tag:!muster-ipxe,%[2]s,,%[1]s
dhcp-boot=tag:muster-uefi,tag:!muster-ipxe,%[3]s,,%[1]s
dhcp-boot=tag:muster-ipxe,%[4]s,,%[1]s
`
	dhcpdLines = `next-server %[1]s;
if option user-class = "iPXE" {
  filename "%[4]s";
} elsif substring(option vendor-class-identifier, 0, 20) = "PXEClient:Arch:00000" {
  filename "%[2]s";
} elsif substring(option vendor-class-identifier, 0, 20) = "PXEClient:Arch:00007"
     or substring(option vendor-class-identifier, 0, 20) = "PXEClient:Arch:00009" {
  filename "%[3]s";
} elsif substring(option vendor-class-identifier, 0, 21) = "HTTPClient:Arch:00016" {
  option vendor-class-identifier "HTTPClient";
  filename "%[5]s";
}
`
	keaLines = `"client-classes": [
  { "name": "muster-ipxe", "test": "option[77].hex == 'iPXE'",
    "next-server": "%[1]s", "boot-file-name": "%[4]s" },
  { "name": "muster-bios", "test": "not member('muster-ipxe') and option[93].hex == 0x0000",
    "next-server": "%[1]s", "boot-file-name": "%[2]s" },
  { "name": "muster-http", "test": "not member('muster-ipxe') and option[93].hex == 0x0010",
    "option-data": [{ "name": "vendor-class-identifier", "data": "HTTPClient", "always-send": true }],
    "next-server": "%[1]s", "boot-file-name": "%[5]s" },
  { "name": "muster-uefi", "test": "not member('muster-ipxe') and ` +
		`(option[93].hex == 0x0007 or option[93].hex == 0x0009)",
    "next-server": "%[1]s", "boot-file-name": "%[3]s" }
],
`
)

// DHCP implements drivers.Booter.
func (*Driver) DHCP(service netip.AddrPort) model.DHCPConfig {
	lines := func(format string) string {
		return fmt.Sprintf(format, service.Addr(), BIOSFile, UEFIFile, ScriptURL(service), uefiURL(service))
	}
	return model.DHCPConfig{Servers: []model.DHCPLines{
		{Name: "dnsmasq", Place: "in dnsmasq.conf", Lines: lines(dnsmasqLines)},
		{Name: "ISC dhcpd", Place: "in the subnet of dhcpd.conf", Lines: lines(dhcpdLines)},
		{Name: "Kea", Place: "at the start of Dhcp4 in kea-dhcp4.conf", Lines: lines(keaLines)},
	}}
}
