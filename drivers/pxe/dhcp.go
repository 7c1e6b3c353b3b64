package pxe

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv4/server4"
	"github.com/insomniacslk/dhcp/iana"
)

const (
	// bootServerPort is where firmware asks a proxy for its file once it has an address.
	bootServerPort = 4011
	vendorClass    = "PXEClient"
	// httpVendorClass identifies UEFI firmware that boots by HTTP. It ignores offers that don't repeat this class.
	httpVendorClass = "HTTPClient"
	// featureHTTP is the part of option 175 with which iPXE says that it speaks HTTP.
	featureHTTP = 19
)

// listenDHCP listens for the broadcasts on the interface of the service's address, and for requests to that address.
func (s *Service) listenDHCP() error {
	own := s.cfg.Address.Addr()
	name, err := interfaceOf(own)
	if err != nil {
		return err
	}

	broadcasts, err := server4.NewIPv4UDPConn(name, &net.UDPAddr{Port: dhcpv4.ServerPort})
	if err != nil {
		return err
	}

	s.dhcp = append(s.dhcp, broadcasts)
	requests, err := net.ListenPacket("udp4", netip.AddrPortFrom(own, bootServerPort).String())
	if err == nil {
		s.dhcp = append(s.dhcp, requests)
	}

	return err
}

func interfaceOf(address netip.Addr) (string, error) {
	all, err := net.Interfaces()
	if err != nil {
		return "", fmt.Errorf("list the interfaces: %w", err)
	}

	for _, card := range all {
		addresses, _ := card.Addrs() // it may just have been removed
		if slices.ContainsFunc(addresses, func(a net.Addr) bool {
			return strings.HasPrefix(a.String(), address.String()+"/")
		}) {
			return card.Name, nil
		}
	}

	return "", fmt.Errorf("no interface has the address %s", address)
}

// serveDHCP answers proxy DHCP requests on conn until reading fails. A request to bootServerPort is answered directly.
// On the DHCP port the client has no address yet, so the reply is broadcast, or sent to the relay that forwarded the
// request.
func (s *Service) serveDHCP(ctx context.Context, conn net.PacketConn) error {
	direct := conn.LocalAddr().(*net.UDPAddr).Port != dhcpv4.ServerPort
	for packet := make([]byte, 4096); ; {
		n, to, err := conn.ReadFrom(packet)
		if err != nil {
			return fmt.Errorf("read a DHCP request: %w", err)
		}

		if s.cfg.IsSilent != nil && s.cfg.IsSilent() {
			continue
		}

		var reply *dhcpv4.DHCPv4
		if !s.cfg.Guard.Run(func() { reply = proxyReply(packet[:n], s.cfg.Address, direct) }) {
			continue
		}

		switch {
		case reply == nil:
			s.cfg.Guard.Run(func() { s.reportUnsupported(ctx, packet[:n]) })
			continue
		case direct:
		case reply.GatewayIPAddr.IsUnspecified():
			to = &net.UDPAddr{IP: net.IPv4bcast, Port: dhcpv4.ClientPort}
		default:
			to = &net.UDPAddr{IP: reply.GatewayIPAddr, Port: dhcpv4.ServerPort}
		}

		if _, err := conn.WriteTo(reply.ToBytes(), to); err != nil {
			s.cfg.Log.Debug("a DHCP reply was not sent", "mac", reply.ClientHWAddr, "error", err)
		}
	}
}

// reportUnsupported passes a request on to ServiceConfig.Unsupported if it is from firmware that has no boot file. It
// doesn't wait for that, and drops the request while an earlier one is being reported. Firmware repeats its requests.
func (s *Service) reportUnsupported(ctx context.Context, packet []byte) {
	req, ok := parseBootRequest(packet)
	if !ok || s.cfg.Unsupported == nil || bootFile(req, s.cfg.Address) != "" {
		return
	}

	mac, isEthernet := parseMAC(req.ClientHWAddr.String())
	if !isEthernet || !s.reporting.TryLock() {
		return
	}

	arch := req.ClientArch()[0] // a client without one gets the file for BIOS
	go func() {
		defer s.reporting.Unlock()

		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()

		firmware := fmt.Sprintf("%s (DHCP architecture %d)", arch, uint16(arch))
		s.cfg.Log.Debug("a machine boots with unsupported firmware", "mac", mac, "firmware", firmware)
		if err := s.cfg.Guard.Try(func() error { return s.cfg.Unsupported(ctx, mac, firmware) }); err != nil {
			s.cfg.Log.Warn("a machine's unsupported firmware was not recorded", "mac", mac, "error", err)
		}
	}()
}

// parseBootRequest decodes a DHCP request, and reports whether it comes from firmware that boots from the network.
func parseBootRequest(packet []byte) (*dhcpv4.DHCPv4, bool) {
	req, err := dhcpv4.FromBytes(packet)
	if err != nil || req.OpCode != dhcpv4.OpcodeBootRequest {
		return nil, false
	}

	class := req.ClassIdentifier()
	return req, strings.HasPrefix(class, vendorClass) || strings.HasPrefix(class, httpVendorClass)
}

// proxyReply returns the proxy DHCP reply to packet, or nil if the packet should be ignored. The reply names a boot
// file but assigns no address, so it can coexist with the network's DHCP server. direct is true for a request to
// bootServerPort, which is acknowledged; a broadcast discovery receives an offer.
//
// Only firmware and iPXE receive a reply, because Debian's installer would mistake the boot file for its preseed file.
func proxyReply(packet []byte, service netip.AddrPort, direct bool) *dhcpv4.DHCPv4 {
	req, ok := parseBootRequest(packet)
	if !ok {
		return nil
	}

	class := vendorClass
	if strings.HasPrefix(req.ClassIdentifier(), httpVendorClass) {
		class = httpVendorClass
	}

	replyType := dhcpv4.MessageTypeOffer
	file := bootFile(req, service)
	switch requestType := req.MessageType(); {
	// There is no boot file for the client's architecture.
	case file == "":
		return nil
	case direct && (requestType == dhcpv4.MessageTypeRequest || requestType == dhcpv4.MessageTypeInform):
		replyType = dhcpv4.MessageTypeAck
	case direct, requestType != dhcpv4.MessageTypeDiscover:
		return nil
	}

	serverIP := net.IP(service.Addr().AsSlice())
	reply, err := dhcpv4.NewReplyFromRequest(req, dhcpv4.WithMessageType(replyType),
		dhcpv4.WithServerIP(serverIP), dhcpv4.WithClientIP(req.ClientIPAddr),
		dhcpv4.WithOption(dhcpv4.OptServerIdentifier(serverIP)), dhcpv4.WithOption(dhcpv4.OptClassIdentifier(class)),
		dhcpv4.WithOptionCopied(req, dhcpv4.OptionClientMachineIdentifier), dhcpv4.WithBroadcast(!direct))
	if err != nil {
		return nil
	}

	reply.BootFileName = file

	// This PXE option means "use this file, and do not look for a boot server". Some UEFI firmware drops offers with it.
	if !strings.HasSuffix(file, UEFIFile) {
		reply.UpdateOption(dhcpv4.OptGeneric(dhcpv4.OptionVendorSpecificInformation, []byte{6, 1, 8, 255}))
	}

	return reply
}

// bootFile returns what a client has to load: the URL of the script if it is an iPXE that supports HTTP, and otherwise
// the iPXE build for its firmware. It returns "" for an unsupported architecture.
func bootFile(req *dhcpv4.DHCPv4, service netip.AddrPort) string {
	features := dhcpv4.Options{}
	_ = features.FromBytes(req.GetOneOption(dhcpv4.OptionEtherboot)) // without them the client gets another iPXE
	switch arch := req.ClientArch(); {
	case features.Has(dhcpv4.GenericOptionCode(featureHTTP)):
		return ScriptURL(service)
	case len(arch) == 0 || arch[0] == iana.INTEL_X86PC:
		return BIOSFile
	case arch[0] == iana.EFI_X86_64 || arch[0] == iana.EFI_BC:
		return UEFIFile
	case arch[0] == iana.EFI_X86_64_HTTP:
		return uefiURL(service)
	}

	return ""
}
