package serve

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/ec2"
	"github.com/muster-hq/muster/drivers/free"
	"github.com/muster-hq/muster/drivers/libvirt"
	"github.com/muster-hq/muster/drivers/program"
	"github.com/muster-hq/muster/drivers/pxe"
	"github.com/muster-hq/muster/fsm/model"
)

const platformAllowHelp = "what platforms can use in addition to public addresses, separated by commas: a private " +
	"network such as 10.1.0.0/16; local, for the node's own libvirt, all addresses and all programs; pxe, for network " +
	"boot; or program.NAME, for a program in --driver-dir. A prefix such as acme=local limits an entry to one " +
	"organization. No entry applies to organizations that ordinary users have created"

// RealDrivers returns the built-in provisioning drivers by class name.
func RealDrivers() map[string]drivers.Driver {
	hypervisors := libvirt.New()
	return map[string]drivers.Driver{
		model.FreeDriver:  free.Driver{},
		libvirt.Class:     hypervisors,
		model.AgentDriver: libvirt.AgentDriver{Driver: hypervisors},
		ec2.Class:         ec2.New(),
		pxe.Class:         pxe.New(),
	}
}

// loadPrograms adds the programs of --driver-dir to the drivers of an ordinary server.
func (c *config) loadPrograms(ctx context.Context) error {
	if c.DriverDir == "" {
		return nil
	}

	programs, err := program.LoadDir(ctx, c.DriverDir)
	if err != nil {
		return usagef("--driver-dir: %w", err)
	}

	c.drivers = &drivers.Set{ByClass: RealDrivers()}
	maps.Copy(c.drivers.ByClass, programs)
	return nil
}

// machines returns the provisioning drivers that this server uses.
func (c *config) machines() drivers.Set {
	if c.drivers != nil {
		return *c.drivers
	}

	return drivers.Set{ByClass: RealDrivers()}
}

// platformReach parses --platform-allow, and returns what the named organization's platforms (the providers on which it
// creates machines) may access besides public addresses. An entry applies to all organizations, unless it has the form
// ORGANIZATION=ENTRY. Every entry is validated, including those for other organizations.
func (c *config) platformReach(organization string) (reach drivers.Reach, err error) {
	for entry := range strings.SplitSeq(c.PlatformAllow, ",") {
		entry = strings.TrimSpace(entry)
		entryOrg, target, hasPrefix := strings.Cut(entry, "=")
		if !hasPrefix {
			entryOrg = organization
			target = entry
		}

		network, err := parseNetwork(target)
		isProgram := strings.HasPrefix(target, drivers.ProgramPrefix) && target != drivers.ProgramPrefix
		switch {
		case entry == "":
		case err != nil && target != "local" && target != "pxe" && !isProgram, hasPrefix && entryOrg == "":
			return drivers.Reach{}, fmt.Errorf("--platform-allow %q: specify local, pxe, program.NAME, "+
				"a network like 10.1.0.0/16 or an address, optionally after ORGANIZATION=", entry)
		case entryOrg != organization: // valid, but for another organization
		case target == "local":
			reach.Local = true
		case target == "pxe":
			reach.NetworkBoot = true
		case isProgram:
			reach.Programs = append(reach.Programs, target)
		default:
			reach.Networks = append(reach.Networks, network)
		}
	}

	return reach, nil
}

// reachOf returns what an organization's platforms may access besides public addresses.
func (c *config) reachOf(org *model.OrganizationRow) drivers.Reach {
	// Even an entry for this name doesn't apply, because a stranger can choose any name that is free.
	if org.IsUserOrganization() {
		return drivers.Reach{}
	}

	reach, _ := c.platformReach(org.Name) // the configuration was validated at startup
	return reach
}
