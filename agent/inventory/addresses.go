package inventory

import (
	"encoding/binary"
	"fmt"
	"net"
	"syscall"
)

// InterfaceAddresses returns the IP addresses of all network interfaces, by the index of the interface. It replaces
// net.Interface.Addrs, which reads the addresses of all interfaces at every call, and so takes quadratic time on a host
// with many containers.
func InterfaceAddresses() (map[int][]net.IP, error) {
	table, err := syscall.NetlinkRIB(syscall.RTM_GETADDR, syscall.AF_UNSPEC)
	if err != nil {
		return nil, fmt.Errorf("list the IP addresses: %w", err)
	}

	messages, err := syscall.ParseNetlinkMessage(table)
	if err != nil {
		return nil, fmt.Errorf("parse the list of IP addresses: %w", err)
	}

	addresses := map[int][]net.IP{}
	for _, m := range messages {
		if m.Header.Type != syscall.RTM_NEWADDR || len(m.Data) < syscall.SizeofIfAddrmsg {
			continue
		}

		attributes, err := syscall.ParseNetlinkRouteAttr(&m)
		if err != nil {
			return nil, fmt.Errorf("parse an IP address: %w", err)
		}

		// The data starts with a syscall.IfAddrmsg, in which the index follows four fields of one byte.
		index := int(binary.NativeEndian.Uint32(m.Data[4:]))
		if ip := ownAddress(attributes); len(ip) == net.IPv4len || len(ip) == net.IPv6len {
			addresses[index] = append(addresses[index], ip)
		}
	}

	return addresses, nil
}

// ownAddress returns this machine's address among the attributes of a netlink message, or nil.
func ownAddress(attributes []syscall.NetlinkRouteAttr) (ip net.IP) {
	for _, a := range attributes {
		switch a.Attr.Type {
		case syscall.IFA_LOCAL:
			return a.Value
		case syscall.IFA_ADDRESS: // on a point-to-point link, this is the peer, and IFA_LOCAL is also present
			ip = a.Value
		}
	}

	return ip
}
