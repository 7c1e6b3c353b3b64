package libvirt

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/netip"
	"slices"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
)

// AgentDriver is a Driver that reaches the hypervisor through the agent on it, in place of a URL. Its class is
// model.AgentDriver.
type AgentDriver struct{ *Driver }

// Describe implements drivers.Driver.
func (d AgentDriver) Describe() drivers.Description {
	about := d.Driver.Describe()
	about.Name = "agent"
	about.Text = "libvirt on a host without inbound ports, reached through its agent"
	about.Connection = model.AgentHostKey
	return about
}

// IsLocal implements drivers.Local.
func (AgentDriver) IsLocal(map[string]json.RawMessage) bool { return false }

// Defaults implements drivers.Defaulter.
func (d AgentDriver) Defaults() drivers.Defaults {
	all := d.Driver.Defaults()
	all.Parameters = slices.DeleteFunc(all.Parameters, func(p model.Parameter) bool {
		return slices.Contains([]string{keyURL, keySSHKey, keySSHHostKey, keyCACert, keyClientCert, keyClientKey}, p.Key)
	})
	return all
}

// locateAgent sets the endpoint for a hypervisor that is reached through its agent. It uses only the driver and the
// path of the handle's URL, because the agent chooses the socket.
func (s *session) locateAgent() error {
	a := s.call.Agent
	if a.Problem != "" {
		return drivers.Invalid(model.AgentHostKey, "%s", a.Problem)
	}

	e, err := parseEndpoint(s.handle.URL)
	if err != nil {
		return drivers.Invalid(model.AgentHostKey,
			"the agent reports the hypervisor %.100q, which is not a URL like qemu:///system", s.handle.URL)
	}

	s.endpoint = endpoint{driver: e.driver, path: e.path, transport: viaAgent, host: a.Host}
	return nil
}

// dialAgent connects to libvirt's daemon through the agent on the hypervisor. The connection is closed when ctx ends.
// tunnel connects to ports on the hypervisor's loopback address.
func dialAgent(ctx context.Context, a *drivers.Agent) (conn net.Conn, tunnel dialFunc, err error) {
	if conn, err = a.Dial(ctx, 0); err != nil {
		return nil, nil, drivers.Unavailable(model.AgentHostKey, "%v", err)
	}

	context.AfterFunc(ctx, func() { conn.Close() })
	return conn, func(ctx context.Context, _, address string) (net.Conn, error) {
		at, err := netip.ParseAddrPort(address)
		if err != nil || at.Addr() != netip.AddrFrom4([4]byte{127, 0, 0, 1}) {
			return nil, drivers.Final(errors.New("the agent forwards only 127.0.0.1: let VNC listen there in " + domainFile))
		}

		return a.Dial(ctx, int(at.Port()))
	}, nil
}

// addressKey returns the setting that says where the hypervisor is.
func (e endpoint) addressKey() string {
	if e.transport == viaAgent {
		return model.AgentHostKey
	}

	return keyURL
}
