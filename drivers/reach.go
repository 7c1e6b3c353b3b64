package drivers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/muster-hq/muster/internal/egress"
)

// Reach defines what an organization's platforms may connect to and use, as configured by the cluster's operator.
// Tenants write the settings, so a driver must open every connection with DialContext, and call CheckLocal before it
// uses a socket, file, key or program of the node. The zero Reach allows only public addresses.
type Reach struct {
	// Local allows the node's own hypervisor and files. That equals root on the node, so it allows every address too.
	Local bool
	// Unapproved denies access to the node's own hypervisor and files even if Local is set, because no cluster
	// administrator has configured the platform to use them.
	Unapproved bool
	// Networks are the private networks that are allowed.
	Networks []netip.Prefix
	// Programs lists the classes of the program drivers that are allowed. A program can connect to any address.
	Programs []string
	// NetworkBoot allows installing any machine that boots from the cluster's network and does not belong to a host.
	NetworkBoot bool
	// IsCopy denies everything, because the cluster is a restored copy and the machines belong to the original.
	IsCopy bool
}

func errCopy() error {
	return Final(errors.New("this cluster is a restored copy, so it contacts no platforms: use the original cluster"))
}

// errNotAllowed returns the final error for something that needs an entry in the option platform-allow.
func errNotAllowed(reason, entry string) error {
	return Final(fmt.Errorf("%s: a cluster administrator allows that with muster server --platform-allow %s, "+
		"except for an organization that an ordinary user has created", reason, entry))
}

// CheckProgram returns a final error unless the program of a class may be run.
func (r Reach) CheckProgram(class string) error {
	if r.IsCopy {
		return errCopy()
	}

	if r.Local || slices.Contains(r.Programs, class) {
		return nil
	}

	return errNotAllowed("the driver "+class+" runs on the server's own machine", class)
}

// CheckNetworkBoot returns a final error unless machines may be installed over the site's network.
func (r Reach) CheckNetworkBoot() error {
	if r.IsCopy {
		return errCopy()
	}

	if r.Local || r.NetworkBoot {
		return nil
	}

	return errNotAllowed("PXE can erase any machine that boots from the site's network", "ORGANIZATION=pxe")
}

// CheckLocal returns a final error unless the node itself may be used. what names the thing, such as "the libvirt
// socket".
func (r Reach) CheckLocal(what string) error {
	switch {
	case r.IsCopy:
		return errCopy()
	case !r.Local:
		return errNotAllowed(what+" belongs to the server's own machine", "local")
	case r.Unapproved:
		return Final(fmt.Errorf(
			"%s belongs to the server's own machine: a cluster administrator must set this address on the platform, "+
				"and wherever it is overridden", what))
	}

	return nil
}

// DialContext connects to a TCP address. It returns a final error if the address is not allowed.
func (r Reach) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if r.IsCopy {
		return nil, errCopy()
	}

	if r.Local {
		return new(net.Dialer).DialContext(ctx, network, address)
	}

	conn, err := egress.New(r.Networks, "platform-allow").DialContext(ctx, network, address)
	if errors.As(err, new(*egress.ForbiddenError)) {
		return nil, Final(err)
	}

	return conn, err
}
