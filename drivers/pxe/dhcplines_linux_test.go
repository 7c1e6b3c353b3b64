//go:build lab

package pxe_test

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv4/server4"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/muster-hq/muster/drivers/pxe"
	"github.com/muster-hq/muster/internal/poll"
)

// startDHCPServer runs a shell command in a directory, in a network namespace with the card "server". It moves the
// calling goroutine permanently into a second namespace, and returns a client's socket there.
func startDHCPServer(t *testing.T, dir, command string) net.PacketConn {
	runtime.LockOSThread()
	if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
		t.Skip("needs root:", err)
	}

	server := exec.CommandContext(t.Context(), "sh", "-ec",
		"read x; ip addr add 10.9.0.1/24 dev server; ip link set server up; "+
			"until ip link show server | grep -q 'state UP'; do sleep 0.1; done; exec "+command)
	server.Dir = dir
	server.Stdout = t.Output()
	server.Stderr = t.Output()
	server.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	begin, _ := server.StdinPipe()
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = server.Wait() })
	if out, err := exec.Command("sh", "-ec",
		"ip link add client type veth peer name server netns "+strconv.Itoa(server.Process.Pid)+
			"; ip addr add 10.9.0.2/24 dev client; ip link set client up").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	fmt.Fprintln(begin)
	conn, err := server4.NewIPv4UDPConn("client", &net.UDPAddr{Port: dhcpv4.ClientPort})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { conn.Close() })
	return conn
}

// offerFor returns the offer for a machine with these options.
func offerFor(t *testing.T, conn net.PacketConn, n int, options []dhcpv4.Modifier) (offer *dhcpv4.DHCPv4) {
	request, err := dhcpv4.NewDiscovery(net.HardwareAddr{0x52, 0x54, 0, 0, 0, byte(n + 1)},
		append(options, dhcpv4.WithBroadcast(true))...)
	if err != nil {
		t.Fatal(err)
	}

	poll.Until(t, "the server makes an offer", func() bool {
		_, _ = conn.WriteTo(request.ToBytes(), &net.UDPAddr{IP: net.IPv4bcast, Port: dhcpv4.ServerPort})
		_ = conn.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
		for packet := make([]byte, 1500); ; {
			size, _, err := conn.ReadFrom(packet)
			if err != nil {
				return false
			}

			if offer, err = dhcpv4.FromBytes(packet[:size]); err == nil && offer.TransactionID == request.TransactionID {
				return true
			}
		}
	})

	return offer
}

func TestDHCPServersNameTheRightFileWithThePastedLines(t *testing.T) {
	t.Parallel()
	servers := map[string]struct{ program, args, config string }{
		"dnsmasq": {"dnsmasq", "-d -C config", "port=0\nno-ping\nleasefile-ro\ndhcp-range=10.9.0.50,10.9.0.99\n%s"},
		"ISC dhcpd": {"dhcpd", "-d -q --no-pid -cf config -lf leases",
			"ping-check false;\nsubnet 10.9.0.0 netmask 255.255.255.0 {\nrange 10.9.0.50 10.9.0.99;\n%s}\n"},
		"Kea": {"kea-dhcp4", "-c config", `{"Dhcp4": {%s "interfaces-config": {"interfaces": ["server"]}, "lease-database": {"type": "memfile", "persist": false},
			"subnet4": [{"id": 1, "subnet": "10.9.0.0/24", "pools": [{"pool": "10.9.0.50-10.9.0.99"}]}]}}`},
	}

	service := netip.MustParseAddrPort("10.9.0.5:8069")
	firmware := func(arch iana.Arch, more ...dhcpv4.Modifier) []dhcpv4.Modifier {
		return append(more, dhcpv4.WithOption(dhcpv4.OptClientArch(arch)),
			dhcpv4.WithOption(dhcpv4.OptClassIdentifier(fmt.Sprintf("PXEClient:Arch:%05d:UNDI:002001", arch))))
	}

	httpFile := "http://" + service.String() + "/" + pxe.UEFIFile
	ipxe := dhcpv4.WithOption(dhcpv4.OptUserClass("iPXE"))
	for _, lines := range pxe.New().DHCP(service).Servers {
		t.Run(lines.Name, func(t *testing.T) {
			t.Parallel()
			server := servers[lines.Name]
			dir := t.TempDir()
			program, err := exec.LookPath("/usr/sbin/" + server.program)
			if err != nil {
				t.Skip(err)
			}

			for name, content := range map[string]string{"config": fmt.Sprintf(server.config, lines.Lines), "leases": ""} {
				if err := os.WriteFile(dir+"/"+name, []byte(content), 0o644); err != nil {
					t.Fatal(err)
				}
			}

			conn := startDHCPServer(t, dir, `env KEA_PIDFILE_DIR="$PWD" KEA_LOCKFILE_DIR=none `+program+" "+server.args)
			for n, client := range []struct {
				want    string
				options []dhcpv4.Modifier
			}{
				{pxe.BIOSFile, firmware(0)}, {pxe.UEFIFile, firmware(7)}, {pxe.UEFIFile, firmware(9)},
				{pxe.ScriptURL(service), firmware(0, ipxe)}, {pxe.ScriptURL(service), firmware(7, ipxe)},
				{httpFile, []dhcpv4.Modifier{
					dhcpv4.WithOption(dhcpv4.OptClientArch(iana.EFI_X86_64_HTTP)),
					dhcpv4.WithOption(dhcpv4.OptClassIdentifier("HTTPClient:Arch:00016:UNDI:003001")),
					dhcpv4.WithRequestedOptions(dhcpv4.OptionClassIdentifier),
				}},
				{"", firmware(iana.EFI_ARM64)}, {"", []dhcpv4.Modifier{dhcpv4.WithOption(dhcpv4.OptClassIdentifier("d-i"))}},
			} {
				offer := offerFor(t, conn, n, client.options)
				if offer.BootFileName != client.want || (client.want != "" && offer.ServerIPAddr.String() != "10.9.0.5") {
					t.Errorf("client %d gets %q from %s, want %q", n, offer.BootFileName, offer.ServerIPAddr, client.want)
				}

				if client.want == httpFile && offer.ClassIdentifier() != "HTTPClient" {
					t.Errorf("the offer for HTTP boot has the class %q", offer.ClassIdentifier())
				}
			}
		})
	}
}
