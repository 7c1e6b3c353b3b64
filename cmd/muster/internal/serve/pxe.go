package serve

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/muster-hq/muster/dispatch/provision"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/pxe"
)

// pxeConfig configures the service for machines that boot from the network.
type pxeConfig struct{ Listen, Organization, DHCP, Dir string }

func (c *pxeConfig) define(s *settings) {
	s.StringVar(&c.Listen, "pxe-listen", "", "serve machines that boot from the network: "+
		"HTTP at this IPv4 address and port, like 10.0.0.5:8069, and TFTP at its port 69 (default: off)")
	s.StringVar(&c.Organization, "pxe-organization", "", "`name` of the organization that owns the network of "+
		"--pxe-listen; no other organization can install machines through this node")
	s.StringVar(&c.DHCP, "pxe-dhcp", "off", "proxy: announce this node as the boot server on the network of "+
		"--pxe-listen, alongside the DHCP server that assigns addresses; off: that server must announce it")
	s.StringVar(&c.Dir, "ipxe-dir", "/usr/lib/ipxe",
		"`directory` with iPXE's "+pxe.BIOSFile+" and "+pxe.UEFIFile+", for --pxe-listen, and "+pxe.ISOFile+", for /gpxe")
	s.check(c.check)
}

func (c *pxeConfig) check() error {
	at, err := netip.ParseAddrPort(c.Listen)
	switch {
	case c.Listen != "" && (err != nil || !at.Addr().Is4() || at.Addr().IsUnspecified() || at.Port() == 0):
		return fmt.Errorf(
			"--pxe-listen %q: specify this node's IPv4 address in the machines' network and a port, like 10.0.0.5:8069",
			c.Listen)
	case c.DHCP != "off" && c.DHCP != "proxy":
		return fmt.Errorf("--pxe-dhcp %q: specify off or proxy", c.DHCP)
	case c.DHCP == "proxy" && c.Listen == "":
		return errors.New("--pxe-dhcp proxy needs --pxe-listen")
	case c.Listen != "" && c.Organization == "":
		return errors.New("--pxe-listen needs --pxe-organization: specify the organization that owns the network")
	case c.Listen == "" && c.Organization != "":
		return errors.New("--pxe-organization needs --pxe-listen")
	}

	return nil
}

// serveBoot serves machines that boot from the network until ctx ends, if the node is configured for it.
func (m *server) serveBoot(ctx context.Context, c *core, machines provision.DriverQueries, boots bootNetwork) error {
	cfg := m.cfg.PXE
	if cfg.Listen == "" {
		return nil
	}

	service, err := pxe.Listen(pxe.ServiceConfig{
		Guard:     m.guard,
		Address:   netip.MustParseAddrPort(cfg.Listen),
		ProxyDHCP: cfg.DHCP == "proxy",
		Dir:       cfg.Dir,
		IsSilent:  c.cluster.IsCopy,
		Log:       m.log.With("part", "pxe"),
		Unsupported: func(ctx context.Context, mac, firmware string) error {
			return provision.RecordUnsupportedFirmware(ctx, c.cluster, cfg.Organization, mac, firmware)
		},
		Script: func(ctx context.Context, r drivers.BootRequest) ([]byte, error) {
			if c.cluster.IsCopy() {
				return nil, nil // the machine boots from its disk
			}

			return machines.BootScript(ctx, c.cluster, cfg.Organization, r)
		},
	})
	if err != nil {
		return err
	}

	c.wg.Go(func() { boots.announce(ctx, cfg.Organization, netip.MustParseAddrPort(cfg.Listen)) })
	c.serve(ctx, m, "the service for network boots", func() error { return service.Serve(ctx) })
	return nil
}
