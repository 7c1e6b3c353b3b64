package api

import (
	"context"
	"net/http"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/state"
)

// Hooks runs webhooks. It must be safe for concurrent use.
type Hooks interface {
	// Check returns an Invalid error if a webhook cannot be run.
	Check(w *model.Webhook) error
	// Run calls a webhook, with retries, and returns all attempts. Errors: Conflict (nothing was sent),
	// Unknown. They contain no secrets.
	Run(ctx context.Context, w *model.Webhook, id string) (model.WebhookResult, []model.DeliveryRecord, error)
}

// webhookRun is a run that was recorded in the audit log.
type webhookRun struct {
	row *model.WebhookRow
	id  string
}

func webhookEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"webhooks.run": {
			need:         auth.Operate,
			secrets:      noSecrets,
			answersLater: true,
			prepare: func(c *call) error {
				return c.take(c.srv.shares.runs, c.charged, "runs of this organization's webhooks")
			},
			write: beginRun,
			after: runWebhook,
		},
		"notifications.run": acting(auth.Operate, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			return done{true}, notify.TestChannel(tx, at.org.ID, c.params["chan"])
		}),
		"notifications.deliveries.list": reading(auth.Read, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			health, err := notify.ChannelHealth(r, at.org.ID, c.params["chan"])
			if err != nil {
				return nil, err
			}

			return c.deliveries(r, at, health)
		}),
	}
}

// beginRun records the run of a webhook before it is called.
func beginRun(c *call, tx *state.Tx, at scope) (any, error) {
	row, id, err := notify.StartRun(tx, at.org.ID, c.params["hook"])
	if err != nil {
		return nil, err
	}

	if c.srv.cfg.Hooks != nil {
		if err := c.srv.cfg.Hooks.Check(&row.Document); err != nil {
			return nil, err
		}
	}

	c.webhook = &webhookRun{row, id}
	return model.WebhookResult{Properties: []model.PropertyResult{}}, nil
}

// runWebhook calls the webhook and returns the result. The attempts are logged even if the client has disconnected.
func runWebhook(c *call) (any, error) {
	if c.srv.cfg.Hooks == nil {
		return nil, model.Errorf(model.Unavailable, "this server calls no webhooks")
	}

	res, records, err := c.srv.cfg.Hooks.Run(c.req.Context(), &c.webhook.row.Document, c.webhook.id)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.req.Context()), c.srv.cfg.Timeout)
	defer cancel()

	for i := range records {
		records[i].Object = "webhooks/" + c.webhook.row.Name
	}

	bad := c.srv.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor(c.caller.name)
		return notify.RecordRun(tx, c.webhook.row, records)
	})

	if bad != nil {
		c.srv.cfg.Log.Error("the result of running a webhook was not stored", "id", c.id, "run", c.webhook.id,
			"status", http.StatusText(res.ReturnCode), "error", bad)
	}

	return res, err
}
