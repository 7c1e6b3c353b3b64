package provision

import (
	"context"
	"errors"
	"fmt"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/document"
	"github.com/muster-hq/muster/fsm/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// spec returns the description of a machine for its driver.
func (d DriverQueries) spec(r state.Reader, w *model.MachineWork) (drivers.Spec, error) {
	i, ok := state.Get[model.InstanceRow](r, w.HostID)
	if !ok || i.ID != w.InstanceID {
		return drivers.Spec{}, errors.New("the host no longer has this machine")
	}
	doc, err := document.Instance(r, w.OrgID, w.HostID)
	if err != nil {
		return drivers.Spec{}, err
	}
	token, err := d.MachineToken(r, i)
	if err != nil {
		return drivers.Spec{}, fmt.Errorf("create the machine's token: %w", err)
	}
	s := drivers.Spec{
		Organization: doc.Organization, Environment: doc.Environment, Host: doc.Host, HostID: w.HostID, Token: token,
		Installer: drivers.InstallerReport(w.Installer), Retries: w.Retries,
		Render: func(_ context.Context, of drivers.FileOf, name string, _ map[string]any) ([]byte, error) {
			if of == drivers.OfDistribution {
				return plan.RenderForMachine(plan.RenderDistributionFile, r, w.OrgID, w.HostID, name)
			}
			return plan.RenderForMachine(plan.RenderPlatformFile, r, w.OrgID, w.HostID, name)
		},
	}
	ctx, dist, err := lookup.DistributionOf(r, w.OrgID, w.HostID)
	if err != nil {
		return s, nil //nolint:nilerr // a host may have no distribution
	}
	s.Distribution = &drivers.Distribution{Name: dist.Name}
	for _, f := range *dist.FileList() {
		s.Distribution.Files = append(s.Distribution.Files, f.Name)
	}
	s.Distribution.Settings, err = settings(r, lookup.OwnerOf(ctx))
	return s, err
}
