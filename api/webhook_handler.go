package api

import (
	"context"
	"net/http"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Hooks runs webhooks. It must be safe for concurrent use.
type Hooks interface {
	// Check returns an Invalid error if a webhook cannot be run.
	Check(w *model.Webhook) error
	// Run calls a webhook, with retries, and returns all attempts. A Conflict error means that nothing was sent, and an
	// Unknown error that the outcome is not known. Errors contain no secrets.
	Run(ctx context.Context, w *model.Webhook, id string) (model.WebhookResult, []model.DeliveryRecord, error)
}

// webhookRun is a request that runs a webhook. Its transaction records the run, and the webhook is called after the
// commit, because a transaction may be repeated.
type webhookRun struct {
	hooks Hooks // nil if the server calls no webhooks for the organization
	row   *model.WebhookRow
	id    string
}

func webhookRunSteps() steps {
	run := &webhookRun{}
	return steps{prepare: takeWebhookSlot, write: run.begin, after: run.deliver}
}

// takeWebhookSlot limits how many webhooks of an organization run for callers at the same time.
func takeWebhookSlot(c *call) error {
	return c.takeSlot(c.srv.shares.runs, c.chargedOrgID, "runs of this organization's webhooks")
}

func webhookEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"webhooks.run": {
			need:          model.PermDeploy,
			secrets:       noSecrets,
			respondsLater: true,
			newSteps:      webhookRunSteps,
		},
		"notifications.run": acting(model.PermDeploy, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			if err := c.checkNotCopy(); err != nil {
				return nil, err
			}

			return done{true}, notify.TestChannel(tx, at.org.ID, c.params["chan"])
		}),
		"notifications.deliveries.list": reading(model.PermView, noSecrets,
			func(c *call, r state.Reader, at scope) (any, error) {
				health, err := notify.ChannelHealth(r, at.org.ID, c.params["chan"])
				if err != nil {
					return nil, err
				}

				return deliveryList(c, r, at, health)
			}),
	}
}

// checkNotCopy returns a Conflict error on a restored copy, which never sends anything.
func (c *call) checkNotCopy() error {
	if c.srv.cfg.IsCopy == nil || !c.srv.cfg.IsCopy() {
		return nil
	}

	return model.Errorf(model.Conflict,
		"this cluster is a restored copy, which sends no notifications: test the channel on the original cluster")
}

// begin checks that the webhook in the path can run, and records the run.
func (w *webhookRun) begin(c *call, tx *state.Tx, at scope) (any, error) {
	row, id, err := notify.StartRun(tx, at.org.ID, c.params["hook"])
	if err != nil {
		return nil, err
	}

	if c.srv.cfg.Hooks != nil {
		if err := c.srv.cfg.Hooks.Check(&row.Document); err != nil {
			return nil, err
		}
	}

	w.row = row
	w.id = id
	w.hooks = c.srv.cfg.Hooks
	if at.org.IsUserOrganization() {
		w.hooks = c.srv.cfg.PublicHooks
	}

	return model.WebhookResult{Properties: []model.PropertyResult{}}, nil
}

// deliver calls the webhook and returns the result. It logs the attempts even if the client has disconnected.
func (w *webhookRun) deliver(c *call) (any, error) {
	if w.hooks == nil {
		return nil, model.Errorf(model.Unavailable, "this server calls no webhooks")
	}

	result, records, err := w.hooks.Run(c.req.Context(), &w.row.Document, w.id)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.req.Context()), c.srv.cfg.Timeout)
	defer cancel()

	for i := range records {
		records[i].Object = "webhooks/" + w.row.Name
	}

	storeErr := c.srv.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor(c.caller.name)
		return notify.RecordRun(tx, w.row, records)
	})

	if storeErr != nil {
		c.srv.cfg.Log.Error("the result of running a webhook was not stored", "id", c.id, "run", w.id,
			"status", http.StatusText(result.ReturnCode), "error", storeErr)
	}

	return result, err
}
