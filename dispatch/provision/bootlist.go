package provision

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of a BootList. Its JSON fits into one message between nodes.
const (
	maxUnknown = 500
	maxClaim   = 64 // bytes of a string that a machine sends
	unknownAge = 7 * 24 * time.Hour
	// serviceSilence is how long a node can go without reporting before it is dropped from the DHCP configuration.
	serviceSilence = time.Minute
)

// BootReport is what nodes know about the network from which machines boot.
type BootReport struct {
	Services []netip.AddrPort    `json:"services"` // the addresses of --pxe-listen, sorted
	Unknown  []model.UnknownBoot `json:"unknown"`  // the newest first
}

// BootNetwork keeps the machines that boot from the network and belong to no host. Each organization has its own
// networks, and is identified by its name.
type BootNetwork interface {
	// Note records the boot of such a machine without waiting for another node.
	Note(organization string, boot model.UnknownBoot)
	// Report returns what all nodes know about an organization's networks.
	Report(ctx context.Context, organization string) (BootReport, error)
}

// BootList merges reports in memory. Its zero value is empty, and it is safe for concurrent use.
type BootList struct {
	mu       sync.Mutex
	services map[netip.AddrPort]time.Time
	unknown  map[string]model.UnknownBoot // by MAC address
}

// Merge adds a report to the list, and keeps only the latest boot of each machine.
func (l *BootList) Merge(r BootReport, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.unknown == nil {
		l.services = map[netip.AddrPort]time.Time{}
		l.unknown = map[string]model.UnknownBoot{}
	}

	for _, address := range r.Services {
		l.services[address] = now
	}

	for _, boot := range r.Unknown {
		if boot.Seen.After(l.unknown[boot.MAC].Seen) {
			l.unknown[boot.MAC] = boot
		}

		if len(l.unknown) > maxUnknown {
			l.evict()
		}
	}
}

// evict deletes the oldest boot from the IP address that has the most entries, so that a client that invents machines
// only displaces its own entries.
func (l *BootList) evict() {
	count := map[string]int{}
	for _, boot := range l.unknown {
		count[boot.Address]++
	}

	delete(l.unknown, slices.MinFunc(slices.Collect(maps.Values(l.unknown)), func(a, b model.UnknownBoot) int {
		return cmp.Or(count[b.Address]-count[a.Address], a.Seen.Compare(b.Seen))
	}).MAC)
}

// Report returns all that has not expired.
func (l *BootList) Report(now time.Time) BootReport {
	l.mu.Lock()
	defer l.mu.Unlock()

	maps.DeleteFunc(l.services, func(_ netip.AddrPort, heard time.Time) bool { return now.Sub(heard) > serviceSilence })
	maps.DeleteFunc(l.unknown, func(_ string, boot model.UnknownBoot) bool { return now.Sub(boot.Seen) > unknownAge })
	return BootReport{
		Services: slices.SortedFunc(maps.Keys(l.services), netip.AddrPort.Compare),
		Unknown: slices.SortedFunc(maps.Values(l.unknown), func(a, b model.UnknownBoot) int {
			return cmp.Or(b.Seen.Compare(a.Seen), cmp.Compare(a.MAC, b.MAC))
		}),
	}
}

// unknownBoot returns the entry for a request. Anything on the network can send one, so it keeps only short, printable
// strings.
func unknownBoot(req drivers.BootRequest, now time.Time) model.UnknownBoot {
	claim := func(text string) string {
		text = strings.Map(func(r rune) rune {
			if !unicode.IsPrint(r) {
				return '?'
			}

			return r
		}, strings.ToValidUTF8(strings.TrimSpace(text), "?"))

		return model.CutText(text, maxClaim)
	}

	return model.UnknownBoot{
		MAC:      req.MAC,
		Serial:   claim(req.Serial),
		Vendor:   claim(req.Manufacturer),
		Product:  claim(req.Product),
		UUID:     claim(req.UUID),
		Firmware: req.Firmware,
		Address:  req.From.String(),
		Seen:     now.UTC(),
	}
}

// bootReport returns what all nodes know about network boots. It returns a Conflict error if the call's organization
// may not use them.
func (d DriverQueries) bootReport(
	ctx context.Context, r state.Reader, p *model.PlatformRow, c drivers.Call,
) (BootReport, error) {
	if err := c.Reach.CheckNetworkBoot(); err != nil {
		return BootReport{}, platformError(p, err)
	}

	if d.Boots == nil {
		return BootReport{}, nil
	}

	return d.Boots.Report(ctx, lookup.OrganizationName(r, p.OrgID))
}

// physicalMachines lists the machines of a platform that boots physical machines from the network, identified by MAC
// address. Such a platform cannot be queried, so the list combines the unknown machines that recently tried to boot
// with the machines that the platform's hosts already have.
func (d DriverQueries) physicalMachines(
	ctx context.Context, r state.Reader, platform *model.PlatformRow, call drivers.Call,
) ([]model.PlatformObject, error) {
	report, err := d.bootReport(ctx, r, platform, call)
	if err != nil {
		return nil, err
	}

	var all []model.PlatformObject
	for _, boot := range report.Unknown {
		// A machine may have been given to a host after it tried to boot.
		if _, known := state.Find[model.MachineRow](r, model.WithAddress(platform.OrgID, boot.MAC)); !known {
			all = append(all, model.PlatformObject{
				ID:     boot.MAC,
				Kind:   string(drivers.KindMachine),
				Name:   boot.MAC,
				Status: model.OwnedUnknown,
				Boot:   &boot,
			})
		}
	}

	for _, machine := range state.List[model.MachineRow](r, model.MachinesOf(platform.OrgID)) {
		if machine.PlatformID == platform.ID && len(machine.Addresses) > 0 {
			all = append(all, model.PlatformObject{
				ID:        machine.Addresses[0],
				Kind:      string(drivers.KindMachine),
				Name:      machine.Addresses[0],
				Status:    model.OwnedInUse,
				Host:      hostOf(r, platform.OrgID, machine.ID),
				MachineID: machine.ID,
				State:     string(machine.State),
			})
		}
	}

	return all, nil
}

// DHCP returns the configuration with which the operator's own DHCP server sends machines to this cluster for network
// boots. The configuration points to the first node that serves boots, and also lists all such nodes. It returns
// Conflict if the platform does not boot from the network, the organization may not use network boots, or no node
// serves them.
func (d DriverQueries) DHCP(ctx context.Context, r state.Reader, p *model.PlatformRow) (model.DHCPConfig, error) {
	// The empty host id means that no host's settings apply.
	driver, call, err := d.platformCall(r, p, "")
	if err != nil {
		return model.DHCPConfig{}, err
	}

	booter, ok := driver.(drivers.Booter)
	if !ok {
		return model.DHCPConfig{}, model.Errorf(model.Conflict,
			"the machines of platform %q do not boot from the network: only the driver pxe needs DHCP", p.Name)
	}

	report, err := d.bootReport(ctx, r, p, call)
	if err != nil {
		return model.DHCPConfig{}, err
	}

	if len(report.Services) == 0 {
		return model.DHCPConfig{}, model.Errorf(model.Conflict,
			"no node serves this organization's machines that boot from the network: "+
				"a cluster administrator starts one with muster server --pxe-listen and --pxe-organization")
	}

	doc := booter.DHCP(report.Services[0])
	for _, address := range report.Services {
		doc.Nodes = append(doc.Nodes, address.String())
	}

	return doc, nil
}
