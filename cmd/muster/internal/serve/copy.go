package serve

import (
	"context"
	"slices"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
)

// A cluster that was restored as a copy has the original's schedules, webhooks and credentials, and may have its
// settings too. This file keeps it from using them. Background work is paused unless it is known to stay within the
// cluster, and the few clients that requests use are wrapped.

// errCopy returns the error for a request that would act outside a copy.
func errCopy() error {
	return model.Errorf(model.Conflict, "this cluster is a restored copy, so it contacts no agents or other systems: "+
		"send the request to the original cluster")
}

// dutiesOfCopy returns the names of the duties that also run on a copy. They only read and write the state.
func dutiesOfCopy() []string {
	return []string{
		"first administrator", "old requests", "plans", "facts", "lists of hosts", "rollouts",
		"deletions", "host states", "usage", "logs", "metrics",
	}
}

// pausedOnCopy changes the duties so that they do nothing on a copy, except for dutiesOfCopy. Checking at the start is
// enough, because a restore ends all duties and starts them again.
func (d *duties) pausedOnCopy(all []cluster.NamedDuty) []cluster.NamedDuty {
	for i, duty := range all {
		if slices.Contains(dutiesOfCopy(), duty.Name) {
			continue
		}

		all[i].Run = d.onNode(func(ctx context.Context, lead *cluster.Lead, n *cluster.Node) error {
			if n.IsCopy() {
				return nil
			}

			return duty.Run(ctx, lead)
		})
	}

	return all
}

// reachUnlessCopy returns a function like reachOf, which lets the drivers of a copy reach nothing.
func (c *config) reachUnlessCopy(n *cluster.Node) func(org *model.OrganizationRow) drivers.Reach {
	return func(org *model.OrganizationRow) drivers.Reach {
		if n.IsCopy() {
			return drivers.Reach{IsCopy: true}
		}

		return c.reachOf(org)
	}
}

// hooksUnlessCopy refuses to run webhooks on a copy.
type hooksUnlessCopy struct {
	api.Hooks
	n *cluster.Node
}

// Run implements api.Hooks.
func (h hooksUnlessCopy) Run(
	ctx context.Context, w *model.Webhook, id string,
) (model.WebhookResult, []model.DeliveryRecord, error) {
	if h.n.IsCopy() {
		return model.WebhookResult{}, nil, errCopy()
	}

	return h.Hooks.Run(ctx, w, id)
}

// mailUnlessCopy refuses to send mail on a copy.
type mailUnlessCopy struct {
	api.Mailer
	n *cluster.Node
}

// Send implements api.Mailer.
func (m mailUnlessCopy) Send(ctx context.Context, to, subject, text string) error {
	if m.n.IsCopy() {
		return errCopy()
	}

	return m.Mailer.Send(ctx, to, subject, text)
}

// describeCopy adds to the status that the cluster is a copy.
func describeCopy(status *spec.ClusterStatus, original string) {
	status.CopyOf = original
	status.Backups = nil
	status.Unheard = 0
	status.CA.Agents = 0
	status.Warnings = append(status.Warnings, "this cluster is a copy of the cluster "+original+": agents, schedules, "+
		"webhooks, notifications, mail, platforms, backups and the audit export are paused; "+
		"to make it act as the original, restore the original's backup without --as-copy")
}
