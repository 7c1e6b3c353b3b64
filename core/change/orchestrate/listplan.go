package orchestrate

import (
	"context"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// listPlan is the part of a dry run that concerns host lists.
type listPlan struct {
	*delivery.ListForecast
	hostIDs []string               // the hosts of the request, and the readers of the lists that it changes
	early   map[string]earlyChange // by host ID
}

// earlyChange is a change that a host may receive before a list has all its new members.
type earlyChange struct {
	warning string
	failure string // "" unless the change would fail
}

// planLists gives the host lists of a dry run the members that they will have after the request. Before that, it tries
// the changes of the first maxDryRunHosts hosts that don't wait for those members.
func planLists(ctx context.Context, tx *state.Tx, see resolve.See) (lists listPlan, err error) {
	if lists.hostIDs, err = delivery.HostsInDryRun(ctx, tx); err != nil {
		return lists, err
	}

	lists.ListForecast, err = delivery.ForecastLists(ctx, tx, lists.hostIDs)
	if err != nil || lists.IsEmpty() {
		return lists, err
	}

	lists.early = map[string]earlyChange{}
	for _, id := range lists.hostIDs {
		if len(lists.early) == maxDryRunHosts || ctx.Err() != nil {
			break
		}

		err := lists.TryFirstChange(id, func(list model.OwnerKeys) {
			lists.early[id] = earlyChange{warning: earlyWarning(list, see), failure: knownFailure(tx, id, lists, see)}
		})
		if err != nil {
			return lists, err
		}
	}

	if err := lists.Apply(); err != nil {
		return lists, err
	}

	lists.hostIDs, err = delivery.HostsInDryRun(ctx, tx)
	return lists, err
}

func earlyWarning(list model.OwnerKeys, see resolve.See) string {
	name := "a host list"
	if see(list.Owner, false) {
		name = fmt.Sprintf("the host list %q", list.Keys[0])
	}

	return "the host may first receive " + name + " without its new members: to wait for them, name their role in after"
}

// annotate adds to the plan of a change what its host has before the lists are complete.
func (l listPlan) annotate(change *model.Change, doc *model.PlanChange) {
	for i := range doc.Tasks {
		if task := &doc.Tasks[i]; l.IsPremature(change, task.Error) {
			task.Error = ""
			task.Note = "it reads a host list that is still empty, so it is planned again: the host " + change.Waits
		}
	}

	if early, ok := l.early[change.HostID]; ok {
		doc.Warnings = append(slices.Clip(doc.Warnings), early.warning)
	}
}

// refuseEarlyFailures adds the hosts to out.Refused whose change would fail before their lists are complete.
func (l listPlan) refuseEarlyFailures(out *model.Plan, places []hostPlace) {
	for _, place := range places {
		if early := l.early[place.host.ID]; early.failure != "" {
			out.Refused = append(out.Refused, model.PlanGroup{
				Reason: early.failure + "; " + early.warning,
				Hosts:  []string{place.env + "/" + place.host.Name},
			})
		}
	}
}
