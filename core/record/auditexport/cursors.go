package auditexport

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of a batch, which must fit in a commit.
const (
	maxBatchBytes = 128 << 10
	maxBatchLogs  = 100
)

// measureInterval is the time between two measurements of the unsent records, which read all of them from disk.
const measureInterval = time.Minute

// auditLogs returns the names of all audit logs.
func auditLogs(r state.Reader) []string {
	return slices.DeleteFunc(state.Logs(r), func(log string) bool {
		kind, _, _ := model.LogOwner(log)
		return kind != "audit"
	})
}

// cursorOf returns a copy of a log's cursor.
func cursorOf(r state.Reader, log string) model.AuditCursorRow {
	if cursor, ok := state.Get[model.AuditCursorRow](r, log); ok {
		return *cursor
	}

	return model.AuditCursorRow{Log: log}
}

// collector gathers the records of one batch.
type collector struct {
	view *state.View
	row  *model.AuditExportRow

	lines []byte
	count uint64
	next  map[string]uint64 // by log: the number after its last record in the batch
	lost  uint64            // records that turned out to be gone, and that nobody has counted yet
}

func (c *collector) isFull() bool {
	return len(c.lines) >= maxBatchBytes || len(c.next) >= maxBatchLogs
}

// collect adds unsent records until the batch is full. exported remembers the logs that had none, by their
// state.LogIndex, so that idle organizations cost little.
func (c *collector) collect(exported map[string]uint64) {
	var waiting []string
	for _, log := range auditLogs(c.view) {
		index := state.LogIndex(c.view, log)
		if exported[log] == index {
			continue
		}

		if state.LogEnd(c.view, log) > cursorOf(c.view, log).Next {
			waiting = append(waiting, log)
		} else {
			exported[log] = index
		}
	}

	// Each batch starts with another log, so that a busy organization can't hold up the others.
	for i := range waiting {
		if c.isFull() {
			return
		}

		c.addLog(waiting[(c.row.Last.Batch+uint64(i))%uint64(len(waiting))])
	}
}

// addLog adds the unsent records of one log, and a line for each gap between them.
func (c *collector) addLog(log string) {
	cursor := cursorOf(c.view, log)
	common := Line{Log: log}
	_, orgID, _ := model.LogOwner(log)
	common.Organization = lookup.OrganizationName(c.view, orgID)
	state.ReadLog(c.view, log, state.LogRange{From: cursor.FirstUnsent()}, func(l state.LogRecord) bool {
		// Records that expired before the export was first turned on are not a loss.
		expired := l.Seq - cursor.FirstUnsent()
		if l.Time.Before(c.row.Started) {
			expired = 0
		}

		c.lost += expired
		if gap := cursor.FirstUnsent() - cursor.Next + expired; gap > 0 {
			line := common
			line.Sequence = cursor.Next
			line.Lost = gap
			c.add(line)
		}

		line := common
		line.Sequence = l.Seq
		line.Time = l.Time
		line.Record = l.Data
		c.add(line)

		cursor.Next = l.Seq + 1
		c.next[log] = cursor.Next
		return len(c.lines) < maxBatchBytes
	})
}

func (c *collector) add(line Line) {
	c.count++
	line.Number = c.row.Records + c.count
	c.lines = append(c.lines, jsonLine(line)...)
}

// backlog is the unsent part of one log.
type backlog struct {
	log    string
	first  uint64 // number of the first record that is neither stored nor in the pending batch
	chunks []state.LogChunk
	bytes  int
	floor  uint64 // if not 0, the records before this number are given up
}

// limitUnsent gives up the oldest records of the largest backlogs while the unsent records exceed e.MaxUnsent. The
// compactor of logs may then delete them. It also deletes the cursors of logs that no longer exist.
func (e *Exporter) limitUnsent(ctx context.Context) error {
	view, err := e.Store.View(ctx)
	if err != nil || view.Now().Sub(e.measured).Abs() < measureInterval {
		return err
	}

	e.measured = view.Now()
	for part := range slices.Chunk(shorten(e.backlogs(view), e.MaxUnsent), maxBatchLogs) {
		if err := e.Store.Update(ctx, func(tx *state.Tx) error { return giveUp(tx, part) }); err != nil {
			return err
		}

		e.Log.Error("too many audit records were waiting for the export, so the oldest were dropped", "logs", len(part))
	}

	logs := auditLogs(view)
	unused := slices.DeleteFunc(state.Keys[model.AuditCursorRow](view, model.AllAuditCursors), func(log string) bool {
		_, exists := slices.BinarySearch(logs, log)
		return exists
	})

	return e.Store.Update(ctx, func(tx *state.Tx) error {
		for _, log := range unused[:min(len(unused), maxBatchLogs)] {
			state.Delete[model.AuditCursorRow](tx, log)
		}

		return nil
	})
}

// backlogs returns the logs that have full chunks of unsent records.
func (e *Exporter) backlogs(view *state.View) (all []*backlog) {
	var pending map[string]uint64
	if row, ok := state.Get[model.AuditExportRow](view, model.AuditExportKey); ok && row.Pending != nil {
		pending = row.Pending.Next
	}

	for _, log := range auditLogs(view) {
		if e.exported[log] == state.LogIndex(view, log) {
			continue
		}

		cursor := cursorOf(view, log)
		b := &backlog{log: log, first: max(cursor.FirstUnsent(), pending[log])}
		b.chunks = state.LogChunksFrom(view, log, b.first)
		for _, chunk := range b.chunks {
			b.bytes += chunk.Bytes
		}

		if b.bytes > 0 {
			all = append(all, b)
		}
	}

	return all
}

// shorten raises the floors of the largest backlogs until all of them fit in limit, and returns the ones that it has
// changed. One organization therefore can't make another lose records, unless that one has as many.
func shorten(backlogs []*backlog, limit int) []*backlog {
	total := 0
	for _, b := range backlogs {
		total += b.bytes
	}

	for total > limit {
		largest := slices.MaxFunc(backlogs, func(a, b *backlog) int { return a.bytes - b.bytes })
		oldest := largest.chunks[0]
		largest.chunks = largest.chunks[1:]
		largest.floor = oldest.End
		largest.bytes -= oldest.Bytes
		total -= oldest.Bytes
	}

	return slices.DeleteFunc(backlogs, func(b *backlog) bool { return b.floor == 0 })
}

// giveUp stores the floors of backlogs, and records the loss.
func giveUp(tx *state.Tx, backlogs []*backlog) error {
	row, ok := state.Edit[model.AuditExportRow](tx, model.AuditExportKey)
	if !ok || row.Epoch != tx.Epoch() {
		return nil // the cluster was restored since the backlogs were measured
	}

	var lost uint64
	for _, b := range backlogs {
		cursor := cursorOf(tx, b.log)
		cursor.Floor = b.floor
		lost += b.floor - b.first
		if err := state.Put(tx, &cursor); err != nil {
			return err
		}
	}

	if err := recordLoss(tx, row, lost, "too many were waiting"); err != nil {
		return err
	}

	return state.Put(tx, row)
}

// recordLoss counts records that will never be exported in row, which the caller stores, and says so in the cluster's
// audit log.
func recordLoss(tx *state.Tx, row *model.AuditExportRow, lost uint64, reason string) error {
	if lost == 0 {
		return nil
	}

	row.Lost += lost
	row.LostTime = tx.Now()
	return notify.AppendAudit(tx, "", model.AuditRecord{
		Actor:   "system",
		Kind:    model.ActorOpen,
		Action:  "audit.lost",
		Object:  "audit",
		Message: fmt.Sprintf("%d audit records were not exported, because %s", lost, reason),
	})
}
