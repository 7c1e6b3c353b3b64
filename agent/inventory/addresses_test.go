package inventory

import (
	"net"
	"slices"
	"syscall"
	"testing"
)

func TestInterfaceAddressesAgreeWithTheStandardLibrary(t *testing.T) {
	interfaces, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}

	got, err := InterfaceAddresses()
	if err != nil {
		t.Fatal(err)
	}

	isSame := func(ip net.IP, address net.Addr) bool {
		network, ok := address.(*net.IPNet)
		return ok && network.IP.Equal(ip)
	}

	for _, iface := range interfaces {
		want, err := iface.Addrs()
		if err != nil || !slices.EqualFunc(got[iface.Index], want, isSame) {
			t.Errorf("%s has %v; want %v, %v", iface.Name, got[iface.Index], want, err)
		}
	}
}

func TestOwnAddressIsNotThePeers(t *testing.T) {
	own := net.IP{10, 0, 0, 1}
	got := ownAddress([]syscall.NetlinkRouteAttr{
		{Attr: syscall.RtAttr{Type: syscall.IFA_ADDRESS}, Value: net.IP{10, 0, 0, 2}},
		{Attr: syscall.RtAttr{Type: syscall.IFA_LOCAL}, Value: own},
	})
	if !got.Equal(own) {
		t.Errorf("the address is %v; want %v", got, own)
	}
}
