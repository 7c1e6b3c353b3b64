package provision

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// spec collects everything that a driver needs to create the machine for w: the host's names, the enrollment token, the
// URLs that the machine contacts, the software to install, the distribution (operating system), and a function that
// renders templates. Errors in templates and distribution settings are marked as final, because retrying cannot fix
// them.
func (d DriverQueries) spec(r state.Reader, w *model.MachineWork) (drivers.Spec, error) {
	machine, ok := state.Get[model.MachineRow](r, w.HostID)
	if !ok || machine.ID != w.MachineID {
		return drivers.Spec{}, errors.New("the host no longer has this machine")
	}

	doc, err := document.Machine(r, w.OrgID, w.HostID)
	if err != nil {
		return drivers.Spec{}, err
	}

	host, err := lookup.ByID[model.HostRow](r, w.OrgID, w.HostID)
	if err != nil {
		return drivers.Spec{}, err
	}

	// boot holds the token and the addresses that templates need and that are not in the state.
	boot, err := d.Boot(r, w.OrgID, w.HostID)
	if err != nil {
		return drivers.Spec{}, err
	}

	out := drivers.Spec{
		Organization:  doc.Organization,
		Environment:   doc.Environment,
		Host:          doc.Host,
		HostID:        w.HostID,
		Token:         boot.Token,
		Agentless:     machine.Agentless,
		Bus:           boot.Bus,
		URLs:          map[string]string{},
		ReportURL:     boot.URL("report"),
		Installer:     drivers.InstallerReport(w.Installer),
		Retries:       w.Retries,
		Installations: len(w.Boots),
		Enrolled:      !machine.Provisioning,
		Render: func(_ context.Context, of drivers.FileOf, name string, vars map[string]any) ([]byte, error) {
			render := plan.RenderPlatformFile

			// Copy it, so that one call's variables do not reach another.
			boot := boot
			if of == drivers.OfDistribution {
				render = plan.RenderDistributionFile
			}

			boot.Vars = vars
			content, err := plan.RenderForMachine(render, r, w.OrgID, w.HostID, name, boot)
			return content, drivers.Final(err)
		},
	}

	out.Packages, out.Services = plan.SoftwareOf(r, host)
	if _, p, err := lookup.PlatformOf(r, w.OrgID, w.HostID); err == nil {
		for _, f := range *p.FileList() {
			out.PlatformFiles = append(out.PlatformFiles, f.Name)
		}
	}

	_, dist, err := lookup.DistributionOf(r, w.OrgID, w.HostID)
	if err != nil {
		return out, nil //nolint:nilerr // a host may have no distribution
	}

	out.Distribution = &drivers.Distribution{Name: dist.Name, Origins: plan.PathOrigins(r, host)}
	for _, f := range *dist.FileList() {
		out.Distribution.Files = append(out.Distribution.Files, f.Name)
		out.URLs[f.Name] = boot.FileURL(f.Name)
	}

	out.Distribution.Settings, err = distributionSettings(r, host, boot)
	return out, drivers.Final(err)
}

// distributionSettings returns the rendered settings of a host's distribution. The secret boot link is only expanded in
// the kernel arguments. Drivers quote other values in errors and send them to servers, and users who may not see
// secrets can set those values.
func distributionSettings(r state.Reader, host *model.HostRow, boot plan.Boot) (map[string]json.RawMessage, error) {
	withLink, err := plan.DistributionSettings(r, host, boot)
	if err != nil {
		return nil, err
	}

	boot.Link = ""
	all, err := plan.DistributionSettings(r, host, boot)
	for _, key := range model.Spellings(model.FlavorArgs) {
		if all[key] != nil {
			all[key] = withLink[key]
		}
	}

	return all, err
}

// Boot returns what the templates of a host's platform and distribution get besides the state. It has secrets if the
// host has a machine.
func (d DriverQueries) Boot(r state.Reader, orgID, hostID string) (boot plan.Boot, err error) {
	if d.Addresses != nil {
		boot.Node, boot.Bus = d.Addresses()
	}

	if _, p, err := lookup.PlatformOf(r, orgID, hostID); err == nil {
		_, _, boot.Files = d.Defaults(p.Document.Driver.ClassName)
	}

	i, ok := state.Get[model.MachineRow](r, hostID)
	if !ok || (i.PlatformID == "" && !i.Provisioning) {
		return boot, nil
	}

	if boot.Token, err = d.MachineToken(r, i); err != nil {
		return boot, fmt.Errorf("create the machine's token: %w", err)
	}

	boot.Link, err = machines.BootLink(r, i)
	return boot, err
}

// loopbackWarning says what to do if machines are given a loopback address as the bus, and is "" otherwise.
func (d DriverQueries) loopbackWarning() string {
	if d.Addresses == nil {
		return ""
	}

	_, bus := d.Addresses()
	if len(bus) != 1 {
		return ""
	}

	if u, err := url.Parse(bus[0]); err != nil || !net.ParseIP(u.Hostname()).IsLoopback() {
		return ""
	}

	return "the machine cannot reach the bus at " + bus[0] +
		": run muster server with --advertise or --public-bus-url, then destroy and provision it again"
}
