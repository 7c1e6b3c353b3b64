package serve

import (
	"fmt"
	"strings"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/free"
	"github.com/muster-hq/muster/drivers/libvirt"
	"github.com/muster-hq/muster/fsm/model"
)

const platformAllowHelp = "what platforms may use besides public addresses: private networks like 10.1.0.0/16, or local for the node's own " +
	"libvirt and all addresses; acme=local allows it to one organization only; separated by commas"

// realDrivers returns the drivers of an ordinary server.
func realDrivers() map[string]drivers.Driver {
	return map[string]drivers.Driver{model.FreeDriver: free.Driver{}, libvirt.Class: libvirt.New()}
}

// machines returns the drivers of this server.
func (c *config) machines() drivers.Set {
	if c.drivers != nil {
		return *c.drivers
	}
	return drivers.Set{ByClass: realDrivers()}
}

// platformReach returns what --platform-allow allows to an organization.
func (c *config) platformReach(organization string) (reach drivers.Reach, err error) {
	for entry := range strings.SplitSeq(c.PlatformAllow, ",") {
		entry = strings.TrimSpace(entry)
		name, what, named := strings.Cut(entry, "=")
		if !named {
			name, what = organization, entry
		}
		network, err := parseNetwork(what)
		switch {
		case entry == "":
		case err != nil && what != "local", named && name == "":
			return drivers.Reach{}, fmt.Errorf("--platform-allow %q: give local, a network like 10.1.0.0/16 or an address, optionally after ORGANIZATION=", entry)
		case name != organization:
		case what == "local":
			reach.Local = true
		default:
			reach.Networks = append(reach.Networks, network)
		}
	}
	return reach, nil
}

// reachOf is platformReach for a configuration that was checked.
func (c *config) reachOf(organization string) drivers.Reach {
	reach, _ := c.platformReach(organization)
	return reach
}
