package api

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// countRecords returns how many refusals the cluster's audit log counts, in how many records, and the number of other
// records.
func countRecords(t *testing.T, db *statetest.DB) (refused, sums, others int) {
	state.ReadLog(db.Local(), model.AuditSite, state.LogRange{}, func(l state.LogRecord) bool {
		rec, err := model.DecodeAudit(l.Data)
		if err != nil {
			t.Fatal(err)
		}

		refused += rec.Refused
		if rec.Refused > 0 {
			sums++
		} else {
			others++
		}

		return true
	})

	return refused, sums, others
}

func TestFloodOfRefusalsIsCountedWithinBoundsAndEvictsNothing(t *testing.T) {
	t.Parallel()
	db := statetest.New(t)
	s := &Server{cfg: Config{Store: db, Log: slog.New(slog.DiscardHandler)}}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	// These records fill more than half of the log, so even a fair share for refusals would displace some.
	const others = 1500
	must(db.Update(t.Context(), func(tx *state.Tx) error {
		for range others {
			must(notify.AppendAudit(tx, "", model.AuditRecord{Actor: "eve", Kind: model.ActorUser, Request: rand.Text()}))
		}

		return nil
	}))

	flood := func(n, actors int) {
		for i := range n {
			rec := model.AuditRecord{Actor: fmt.Sprint("eve", i%actors), Kind: model.ActorUser, Message: rand.Text()}
			s.refusals.add(refusal{record: rec})
		}
	}

	// A failed commit must not lose the counts.
	flood(50_000, 1)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if s.FlushRefusals(canceled) == nil {
		t.Fatal("a canceled flush has succeeded")
	}

	flood(50_000, 10_000)
	before := db.Local().Index()
	must(s.FlushRefusals(t.Context()))
	commits := db.Local().Index() - before
	if refused, sums, _ := countRecords(t, db); refused != 100_000 || sums > maxLogRecords+1 || commits > 10 {
		t.Errorf("100,000 refusals were counted as %d, in %d records and %d commits", refused, sums, commits)
	}

	limits := notify.LogLimits{AuditBytes: 40 << 10, AuditAge: time.Hour}
	for range 40 {
		flood(200, 200)
		must(s.FlushRefusals(t.Context()))
	}

	_, err := state.CompressLogs(t.Context(), db, db.Local())
	must(err)
	_, err = new(state.LogCompactor).Compact(t.Context(), db, db.Local(), limits.RetentionOf(db.Local()))
	must(err)
	if _, sums, kept := countRecords(t, db); kept != others || sums > 4000 {
		t.Errorf("%d of %d other records and %d of 8200 refusal records remain", kept, others, sums)
	}
}

func TestRefusalsInManyOrganizationsUseBoundedMemory(t *testing.T) {
	t.Parallel()
	var counts refusalCounts
	for i := range 3 * maxRefusalRecords {
		counts.add(refusal{orgID: fmt.Sprint(i), record: model.AuditRecord{Actor: "eve"}})
	}

	sums := counts.take()
	refused := 0
	for _, sum := range sums {
		refused += sum.record.Refused
	}

	if refused != 3*maxRefusalRecords || len(sums) > maxRefusalRecords+1 {
		t.Errorf("counted %d refusals in %d records", refused, len(sums))
	}
}
