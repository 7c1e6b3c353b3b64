package document

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// HostState returns the state of a host (contract section 4.1).
func HostState(r state.Reader, hostID string) model.HostState {
	var doc model.Host
	setState(r, &doc, hostID)
	return doc.State
}

// setState sets the state of a host (contract section 4.1), the reason for it, and the changes that failed.
func setState(r state.Reader, doc *model.Host, hostID string) {
	instance, ok := state.Get[model.InstanceRow](r, hostID)
	if !ok {
		doc.State = model.HostDefined
		return
	}
	if instance.Provisioning {
		doc.State, doc.Reason = model.HostProvisioning, cmp.Or(machineWaits(r, instance), agents.HostWaits(r, hostID))
		if instance.State == model.InstanceError {
			doc.State, doc.Reason = model.HostError, "its machine could not be made: "+instance.Error
		}
		return
	}
	if why := agents.Problem(r, hostID); why != "" {
		doc.State, doc.Reason = model.HostError, why
		return
	}
	if first := agents.FirstOpen(r, hostID); first != nil {
		doc.State = model.HostUpdating
		if installs(r, instance) {
			doc.State = model.HostProvisioning
		}
		doc.Reason = fmt.Sprintf("change %d: %s", first.OrderNum, agents.ChangeWaits(r, nil, first))
		return
	}
	if len(UpcomingChanges(r, instance.OrgID, hostID)) > 0 {
		doc.State, doc.Reason = model.HostUpdating, upcomingWaits
		return
	}
	var reasons []string
	doc.State, doc.Failed = model.HostReady, failedChanges(r, instance)
	for _, num := range doc.Failed {
		if c, ok := state.Find[model.Change](r, model.ChangeNumbered(hostID, num)); ok {
			reasons = append(reasons, fmt.Sprintf("change %d failed (%s)", num, c.Description))
		}
	}
	switch n := len(state.Keys[model.ComplianceRow](r, model.ComplianceOf(hostID))); n {
	case 0:
	case 1:
		reasons = append(reasons, "a resource has drifted")
	default:
		reasons = append(reasons, fmt.Sprintf("%d resources have drifted", n))
	}
	if len(reasons) > 0 {
		doc.State = model.HostError
	}
	if why := agents.HostWaits(r, hostID); why != "" {
		reasons = append(reasons, why)
	}
	doc.Reason = strings.Join(reasons, "; ")
}

// upcomingWaits is why a host waits for the changes of a write that concerns many hosts.
const upcomingWaits = "its changes are being planned, one host after the other"

// failedChanges returns the numbers of the changes with failures that nothing has resolved yet, in ascending order.
func failedChanges(r state.Reader, i *model.InstanceRow) []int {
	var out []int
	for _, f := range plan.Failures(r, i) {
		out = append(out, f.Num)
	}
	slices.Sort(out)
	return slices.Compact(out)
}
