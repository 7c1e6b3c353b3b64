package serve

import (
	"context"
	"net/netip"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/dispatch/webhook"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// How often changes are checked for expiry, and old ones deleted.
const (
	expireInterval  = 30 * time.Second
	cleanupInterval = time.Hour
)

// cleanChanges is the leader's background task that cleans up changes. It frequently expires changes whose agents have
// been offline for too long, and occasionally deletes finished changes that are past their retention. It runs until ctx
// ends or an error occurs.
func (d *duties) cleanChanges(ctx context.Context, lead *cluster.Lead) error {
	cleaner := delivery.NewChangeCleaner(lead, d.cfg.Changes, nil)
	interval := min(cleanupInterval, d.cfg.Changes.Age/10)
	nextCleanup := time.Now().Add(min(historyDelay, interval))
	for {
		expired, err := cleaner.Expire(ctx)
		if err != nil {
			return err
		}

		if expired > 0 {
			d.log.Warn("changes expired: the agents of their hosts are away", "number", expired)
		}

		if time.Now().After(nextCleanup) {
			nextCleanup = time.Now().Add(interval)
			dropped, err := cleaner.DeleteOld(ctx)
			if err != nil {
				return err
			}

			if dropped > 0 {
				d.log.Info("dropped old changes", "number", dropped)
			}
		}

		if !sleep.For(ctx, min(expireInterval, d.cfg.Changes.Expiry)) {
			return nil
		}
	}
}

// historyDelay is how long a new leader reads no history, so that it serves agents and requests first.
const historyDelay = 5 * time.Minute

// delayed returns a duty that begins after historyDelay.
func delayed(duty cluster.Duty) cluster.Duty {
	return func(ctx context.Context, lead *cluster.Lead) error {
		if !sleep.For(ctx, historyDelay) {
			return nil
		}

		return duty(ctx, lead)
	}
}

func (d *duties) cleanRollouts(ctx context.Context, lead *cluster.Lead) error {
	cleaner := &rollout.Cleaner{RolloutAge: d.cfg.Changes.Age}
	return d.repeat(cleaner.DeleteOld, "deleted old rollouts")(ctx, lead)
}

// webhooks delivers events to webhooks and notices to notification channels.
func (d *duties) webhooks(ctx context.Context, lead *cluster.Lead) error {
	allow, err := d.cfg.webhookNetworks()
	if err != nil {
		return err
	}

	sender := webhook.NewSender(allow)
	defer sender.Close()

	publicSender := webhook.NewSender(nil)
	defer publicSender.Close()

	var mailer webhook.Mailer
	if d.cfg.SMTP != "" {
		if mailer, err = d.cfg.mail(); err != nil {
			return err
		}
	}

	return webhook.New(webhook.Config{
		Store:        lead,
		Sender:       sender,
		PublicSender: publicSender,
		Mail:         mailer,
		Observer:     d.metrics.observer(),
		Log:          d.log.With("part", "webhooks", "term", lead.Term),
	}).Run(ctx)
}

// runStages is the duty that advances staged runs from step to step, and calls their webhooks.
func (d *duties) runStages(ctx context.Context, lead *cluster.Lead) error {
	allow, err := d.cfg.webhookNetworks()
	if err != nil {
		return err
	}

	return rollout.StageRunner{
		Store:      lead,
		World:      d.actionWorld(),
		Call:       webhookCall(allow),
		PublicCall: webhookCall(nil),
		Log:        d.log.With("part", "stages"),
	}.Run(ctx)
}

// webhookCall returns a function that calls a webhook once. It may also connect to private addresses in allow.
func webhookCall(allow []netip.Prefix) func(context.Context, *model.Webhook, string) model.DeliveryRecord {
	return func(ctx context.Context, w *model.Webhook, id string) model.DeliveryRecord {
		sender := webhook.NewSender(allow)
		defer sender.Close()
		return sender.RunOnce(ctx, w, id)
	}
}

// Logs are compacted every compactLogsInterval, and earlier once compactLogsThreshold chunks are uncompressed: these
// take memory on each node, and space in each snapshot.
const (
	compactLogsInterval  = 5 * time.Minute
	compactLogsCheck     = 5 * time.Second
	compactLogsThreshold = 128 // chunks of 32 KiB each
)

// compactLogs compresses logs and deletes records beyond their retention.
func (d *duties) compactLogs(ctx context.Context, lead *cluster.Lead) error {
	limits := notify.LogLimits{
		AuditBytes:   d.cfg.AuditMiB << 20,
		AuditAge:     d.cfg.AuditAge,
		HistoryBytes: d.cfg.HistoryMiB << 20,
		Exported:     d.cfg.Audit.URL != "",
	}

	var compactor state.LogCompactor
	for {
		if err := waitForChunks(ctx, lead); err != nil || ctx.Err() != nil {
			return err
		}

		view, err := lead.View(ctx)
		if err != nil {
			return err
		}

		done, err := compactor.Compact(ctx, lead, view, limits.RetentionOf(view))
		if err != nil {
			return err
		}

		if done.DeletedChunks+done.DeletedLogs > 0 {
			d.log.Info("dropped old records of logs", "chunks", done.DeletedChunks, "logs", done.DeletedLogs)
		}
	}
}

// waitForChunks waits until the logs should be compacted again: after compactLogsInterval, or earlier if too many
// chunks are uncompressed. It returns nil when ctx ends.
func waitForChunks(ctx context.Context, lead *cluster.Lead) error {
	for range compactLogsInterval / compactLogsCheck {
		if !sleep.For(ctx, compactLogsCheck) {
			return nil
		}

		view, err := lead.View(ctx)
		if err != nil || state.UncompressedChunks(view) >= compactLogsThreshold {
			return err
		}
	}

	return nil
}
