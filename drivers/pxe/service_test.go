package pxe

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/muster-hq/muster/drivers"
)

const serviceAddress = "10.0.0.5:8069"

func dhcpRequest(kind dhcpv4.MessageType, class string, arch iana.Arch, features ...byte) []byte {
	req, _ := dhcpv4.New(dhcpv4.WithHwAddr(net.HardwareAddr{2, 0, 0, 0, 0, 1}), dhcpv4.WithMessageType(kind),
		dhcpv4.WithOption(dhcpv4.OptClientArch(arch)),
		dhcpv4.WithOption(dhcpv4.OptClassIdentifier(class)), dhcpv4.WithGeneric(dhcpv4.OptionEtherboot, features))
	return req.ToBytes()
}

func TestProxyNamesAFileOnlyToFirmware(t *testing.T) {
	t.Parallel()
	const discover, request, firmware = dhcpv4.MessageTypeDiscover, dhcpv4.MessageTypeRequest, "PXEClient:Arch:00000"
	for name, c := range map[string]struct {
		packet []byte
		direct bool
		want   string
	}{
		"BIOS":                 {dhcpRequest(discover, firmware, iana.INTEL_X86PC), false, "OFFER undionly.kpxe"},
		"UEFI":                 {dhcpRequest(discover, firmware, iana.EFI_X86_64), false, "OFFER snponly.efi"},
		"UEFI with an address": {dhcpRequest(request, firmware, iana.EFI_BC), true, "ACK snponly.efi"},
		"iPXE": {
			dhcpRequest(discover, firmware, iana.EFI_X86_64, 177, 1, 0, featureHTTP, 1, 1),
			false,
			"OFFER http://10.0.0.5:8069/boot.ipxe",
		},
		"iPXE without HTTP": {
			dhcpRequest(discover, firmware, iana.INTEL_X86PC, 177, 1, featureHTTP),
			false,
			"OFFER undionly.kpxe",
		},
		"UEFI HTTP boot": {
			dhcpRequest(discover, "HTTPClient:Arch:00016", iana.EFI_X86_64_HTTP),
			false,
			"OFFER http://10.0.0.5:8069/snponly.efi",
		},
		"ARM":                    {dhcpRequest(discover, firmware, iana.EFI_ARM64), false, ""},
		"an installer":           {dhcpRequest(discover, "d-i", iana.INTEL_X86PC), false, ""},
		"a request for a lease":  {dhcpRequest(request, firmware, iana.INTEL_X86PC), false, ""},
		"a truncated DHCP frame": {dhcpRequest(discover, firmware, iana.INTEL_X86PC)[:100], false, ""},
	} {
		got := ""
		if reply := proxyReply(c.packet, netip.MustParseAddrPort(serviceAddress), c.direct); reply != nil {
			got = reply.MessageType().String() + " " + reply.BootFileName
		}

		if got != c.want {
			t.Errorf("%s got %q, want %q", name, got, c.want)
		}
	}
}

func FuzzProxyReply(f *testing.F) {
	f.Add(dhcpRequest(dhcpv4.MessageTypeDiscover, vendorClass, iana.EFI_X86_64, featureHTTP, 1, 1), false)
	f.Add(dhcpRequest(dhcpv4.MessageTypeRequest, vendorClass, iana.INTEL_X86PC), true)
	f.Fuzz(func(t *testing.T, packet []byte, direct bool) {
		reply := proxyReply(packet, netip.MustParseAddrPort(serviceAddress), direct)
		if reply == nil {
			return
		}

		if sent, err := dhcpv4.FromBytes(reply.ToBytes()); err != nil || !sent.YourIPAddr.IsUnspecified() ||
			sent.OpCode != dhcpv4.OpcodeBootReply {
			t.Errorf("the reply is %v, %v", sent, err)
		}
	})
}

func FuzzBootRequest(f *testing.F) {
	f.Add("boot=A&mac=52%3A54%3A00%3AAB%3A00%3A01&platform=efi&serial=612062")
	f.Fuzz(func(t *testing.T, query string) {
		q, _ := url.ParseQuery(query)
		if r, ok := parseRequest(q); ok &&
			(len(r.MAC) != 17 || len(r.ID) > maxIDLength || strings.ContainsAny(r.MAC+r.ID, " \n&$")) {
			t.Errorf("%q gave %+v", query, r)
		}
	})
}

func TestMachineGetsItsScriptOrTheDiskAndNeverAnError(t *testing.T) {
	t.Parallel()
	s := newService(ServiceConfig{
		Log: slog.New(slog.DiscardHandler),
		Script: func(_ context.Context, r drivers.BootRequest) ([]byte, error) {
			switch r.MAC {
			case "52:54:00:00:00:0a":
				return []byte(r.Firmware + " " + r.FailureURL), nil
			case "52:54:00:00:00:0b":
				return nil, errors.New("the template of a tenant is wrong")
			}

			return nil, nil
		},
	})

	for query, want := range map[string]string{
		"boot=A&mac=52%3A54%3A00%3A00%3A00%3A0A&platform=efi": "uefi http://example.com/machine.ipxe?boot=A&mac=52:54:00:00:00:0a&failed=1",
		"boot=A&mac=52:54:00:00:00:0b":                        "no script now: see the node's log\n",
		"boot=A&mac=52:54:00:00:00:0c":                        diskScript,
		"mac=52:54:00:00:00:0a":                               "begin with /boot.ipxe\n",
	} {
		w := httptest.NewRecorder()
		s.serveScript(w, httptest.NewRequest(http.MethodGet, "/machine.ipxe?"+query, nil))
		if w.Body.String() != want {
			t.Errorf("%s: got %q, want %q", query, w.Body, want)
		}
	}
}

func TestTFTPSendsOnlyIPXE(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, name := range []string{BIOSFile, "other"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	s := newService(ServiceConfig{Dir: dir, Log: slog.New(slog.DiscardHandler)})
	for name, want := range map[string]string{
		BIOSFile:                              BIOSFile,
		"/" + BIOSFile:                        BIOSFile,
		BIOSFile + "\xff":                     BIOSFile,
		UEFIFile:                              "",
		"other":                               "",
		"../" + filepath.Base(dir) + "/other": "",
	} {
		var sent bytes.Buffer
		if err := s.sendFile(name, &sent); sent.String() != want || (err == nil) != (want != "") {
			t.Errorf("%s: %q, %v", name, &sent, err)
		}
	}

	if _, err := Listen(s.cfg); err == nil || !strings.Contains(err.Error(), "--ipxe-dir") {
		t.Errorf("a service without %s: %v", UEFIFile, err)
	}
}

func TestUEFIFirmwareDownloadsIPXEByHTTP(t *testing.T) {
	t.Parallel()
	cfg := ServiceConfig{Address: netip.MustParseAddrPort(serviceAddress), Dir: t.TempDir()}
	if err := os.WriteFile(filepath.Join(cfg.Dir, UEFIFile), []byte("iPXE"), 0o600); err != nil {
		t.Fatal(err)
	}

	offer := proxyReply(dhcpRequest(dhcpv4.MessageTypeDiscover, "HTTPClient:Arch:00016", iana.EFI_X86_64_HTTP), cfg.Address, false)
	w := httptest.NewRecorder()
	newService(cfg).handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, offer.BootFileName, nil))
	if offer.ClassIdentifier() != "HTTPClient" || w.Body.String() != "iPXE" {
		t.Errorf("the offer has the class %q, and its file is %q", offer.ClassIdentifier(), w.Body)
	}
}

func TestUnsupportedFirmwareIsReported(t *testing.T) {
	t.Parallel()
	reports := make(chan string, 2)
	s := newService(ServiceConfig{
		Log: slog.New(slog.DiscardHandler),
		Unsupported: func(_ context.Context, mac, firmware string) error {
			reports <- mac + " " + firmware
			return nil
		},
	})

	s.reportUnsupported(t.Context(), dhcpRequest(dhcpv4.MessageTypeRequest, vendorClass, iana.EFI_X86_64))
	s.reportUnsupported(t.Context(), dhcpRequest(dhcpv4.MessageTypeDiscover, vendorClass, iana.EFI_ARM64))
	if got := <-reports; got != "02:00:00:00:00:01 EFI ARM64 (DHCP architecture 11)" {
		t.Errorf("the report is %q", got)
	}
}
