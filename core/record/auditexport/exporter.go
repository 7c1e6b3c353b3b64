package auditexport

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// Interval is the time between two rounds. It is short enough to export a record within a minute.
	Interval = 20 * time.Second
	// EmptyInterval is how often a batch is sent even without records, which shows that none were withheld.
	EmptyInterval = time.Hour
	// MaxUnsent is the default of Exporter.MaxUnsent.
	MaxUnsent = 256 << 20

	uploadTimeout = 30 * time.Second
)

// Store reads and writes the cluster's state in one term of leadership.
type Store interface {
	state.Updater
	View(ctx context.Context) (*state.View, error)
}

// Exporter is the leader's background task that uploads audit records. Use a new one for each term of leadership. It is
// not safe for concurrent use.
type Exporter struct {
	Store   Store
	Log     *slog.Logger
	Cluster string // ID of the cluster
	URL     string // identifies the location; it must not contain credentials
	// Upload stores a batch under a name. It may be called again with the same arguments, and must then succeed.
	Upload func(ctx context.Context, name string, batch []byte) error
	// MaxUnsent is how many bytes of records, as they are stored, may wait for the export.
	MaxUnsent int

	epoch    uint64
	exported map[string]uint64 // by log: its state.LogIndex when it had no unsent records
	measured time.Time         // when the unsent records were last compared with MaxUnsent
}

// Run calls Step until ctx ends or the store fails.
func (e *Exporter) Run(ctx context.Context) error {
	for {
		more, err := e.Step(ctx)
		if err != nil {
			return err
		}

		if more {
			continue
		}

		if !sleep.For(ctx, Interval) {
			return nil
		}
	}
}

// Step uploads the next batch, if one is due, and reports whether more records are waiting. It returns an error only if
// the store fails. A failed upload is recorded in the state, and the next call repeats it.
func (e *Exporter) Step(ctx context.Context) (more bool, err error) {
	if err := e.Store.Update(ctx, e.startChain); err != nil {
		return false, fmt.Errorf("start a chain of audit batches: %w", err)
	}

	if err := e.limitUnsent(ctx); err != nil {
		return false, fmt.Errorf("drop unsent audit records: %w", err)
	}

	// The batch is committed before anyone outside sees it. If this leader dies after the upload, the next one uploads the
	// same bytes again instead of a different batch with the same number.
	var batch *model.PendingAuditBatch
	err = e.Store.Update(ctx, func(tx *state.Tx) (err error) {
		batch, more, err = e.nextBatch(tx)
		return err
	})
	if err != nil {
		return false, fmt.Errorf("prepare a batch of audit records: %w", err)
	}

	if batch == nil {
		return false, nil
	}

	uploadCtx, cancel := context.WithTimeout(ctx, uploadTimeout)
	defer cancel()
	if err := e.Upload(uploadCtx, BatchName(batch.Chain, batch.Batch), batch.Data); err != nil {
		return false, e.recordFailure(ctx, err)
	}

	if err := e.Store.Update(ctx, func(tx *state.Tx) error { return confirm(tx, batch) }); err != nil {
		return false, fmt.Errorf("confirm a batch of audit records: %w", err)
	}

	return more, nil
}

// startChain creates the signing key on first use, and starts a new chain if the location or the epoch has changed.
// After a restore, the old chain may have batches that the state doesn't know, so it can't be continued.
func (e *Exporter) startChain(tx *state.Tx) error {
	if e.epoch != tx.Epoch() || e.exported == nil {
		e.epoch = tx.Epoch()
		e.exported = map[string]uint64{}
	}

	old, exists := state.Get[model.AuditExportRow](tx, model.AuditExportKey)
	if exists && old.URL == e.URL && old.Epoch == tx.Epoch() {
		return nil
	}

	if !exists {
		old = &model.AuditExportRow{Seed: make([]byte, ed25519.SeedSize), Started: tx.Now()}
		_, _ = rand.Read(old.Seed) // it never fails
	}

	// The random part keeps apart two clusters that were restored from the same snapshot. A pending batch is discarded.
	// The cursors have not passed its records, so the new chain includes them.
	row := &model.AuditExportRow{
		Seed:     old.Seed,
		Started:  old.Started,
		URL:      e.URL,
		Epoch:    tx.Epoch(),
		Chain:    tx.Now().UTC().Format("20060102T150405Z") + "-" + strings.ToLower(rand.Text()[:10]),
		Lost:     old.Lost,
		LostTime: old.LostTime,
	}

	if old.URL == e.URL {
		row.Follows = cmp.Or(old.Last, old.Follows)
		row.LastTime = old.LastTime
	}

	return state.Put(tx, row)
}

// nextBatch returns the batch to upload, or nil if none is due. If no batch is pending, it creates one and stores it as
// pending. more is true if the batch may not have all waiting records.
func (e *Exporter) nextBatch(tx *state.Tx) (batch *model.PendingAuditBatch, more bool, err error) {
	row, ok := state.Edit[model.AuditExportRow](tx, model.AuditExportKey)
	if !ok || row.Epoch != tx.Epoch() || row.Epoch != e.epoch {
		return nil, false, nil // the cluster was restored since startChain
	}

	if row.Pending != nil {
		return row.Pending, true, nil
	}

	// Reading the logs in the transaction would make it conflict with every audited request.
	records := collector{view: tx.Before(), row: row, next: map[string]uint64{}}
	records.collect(e.exported)
	isDue := row.Last.Batch == 0 || tx.Now().Sub(row.LastTime).Abs() >= EmptyInterval
	if records.count == 0 && !isDue {
		return nil, false, nil
	}

	header := Header{
		Cluster:  e.Cluster,
		Chain:    row.Chain,
		Batch:    row.Last.Batch + 1,
		Time:     tx.Now().UTC(),
		First:    row.Records + 1,
		Count:    records.count,
		Previous: row.Last.Digest,
	}

	if header.Batch == 1 {
		header.Follows = row.Follows
	}

	data := encodeBatch(ed25519.NewKeyFromSeed(row.Seed), header, records.lines)
	row.Pending = &model.PendingAuditBatch{
		AuditBatchRef: model.AuditBatchRef{Chain: row.Chain, Batch: header.Batch, Digest: state.Digest(data)},
		Data:          data,
		Records:       records.count,
		Next:          records.next,
	}

	if err := recordLoss(tx, row, records.lost, "the export was turned off when they expired"); err != nil {
		return nil, false, err
	}

	return row.Pending, records.isFull(), state.Put(tx, row)
}

// confirm records that a batch was stored, and moves the cursors past its records.
func confirm(tx *state.Tx, batch *model.PendingAuditBatch) error {
	row, ok := state.Edit[model.AuditExportRow](tx, model.AuditExportKey)
	if !ok || row.Pending == nil || row.Pending.AuditBatchRef != batch.AuditBatchRef {
		return nil // the cluster was restored during the upload
	}

	for log, next := range batch.Next {
		cursor := cursorOf(tx, log)
		cursor.Next = next
		if err := state.Put(tx, &cursor); err != nil {
			return err
		}
	}

	row.Last = batch.AuditBatchRef
	row.LastTime = tx.Now()
	row.Records += batch.Records
	row.Pending = nil
	row.Error = ""
	return state.Put(tx, row)
}

// recordFailure stores why an upload failed, so that every node can report it. Only the first failure in a row is
// stored, because the row carries the whole pending batch.
func (e *Exporter) recordFailure(ctx context.Context, cause error) error {
	if ctx.Err() != nil {
		return nil //nolint:nilerr // this node no longer leads
	}

	text := model.PlainText(cause.Error())
	e.Log.Error("audit records could not be exported, and will be retried", "error", text)
	return e.Store.Update(ctx, func(tx *state.Tx) error {
		row, ok := state.Edit[model.AuditExportRow](tx, model.AuditExportKey)
		if !ok || row.Error != "" {
			return nil
		}

		row.Error = text
		return state.Put(tx, row)
	})
}
