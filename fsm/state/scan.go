package state

import (
	"context"
	"fmt"
	"math"
	"time"
)

// scan reads many rows of a view in the background, one at a time.
type scan struct {
	v *View
	pacer
}

func newScan(v *View) *scan {
	return &scan{v, pacer{st: v.st, index: v.st.AppliedIndex(), start: time.Now()}}
}

// rows calls f with each row whose table and key begin with prefix, until f or the context returns an error.
func (s *scan) rows(ctx context.Context, prefix string, f func(*record) error) error {
	return s.v.pub.each(prefix, func(rec *record) error {
		s.st.noteRead(rec.table, rec.key, 1)
		if err := f(rec); err != nil {
			return err
		}

		return s.step(ctx)
	})
}

// eachSealed calls f with each encrypted row outside the store's own tables. It scans by the first byte of the table
// name, so that it can skip the large content tables without reading them.
func (s *scan) eachSealed(ctx context.Context, f func(*record) error) error {
	for first := 1; first <= math.MaxUint8; first++ {
		if first == '_' { // the tables of the store's own
			continue
		}

		err := s.rows(ctx, string([]byte{byte(first)}), func(rec *record) error {
			if !rec.sealed() {
				return nil
			}

			return f(rec)
		})
		if err != nil {
			return err
		}
	}

	return nil
}

// eachHead calls f with the key and the head of each content.
func (s *scan) eachHead(ctx context.Context, f func(key string, head contentHead) error) error {
	return s.rows(ctx, tableContents+sep, func(rec *record) error {
		head, err := headOf(s.v, rec)
		if err != nil {
			return fmt.Errorf("content %s: %w", rec.key, err)
		}

		return f(rec.key, head)
	})
}

// paceSteps is the number of steps between two checks for new log entries: some tenths of a millisecond of work.
const paceSteps = 128

// pacer pauses long background work while the node applies log entries, so that commits get the processor.
type pacer struct {
	st    *Store
	index uint64 // applied index at the last check
	start time.Time
	steps int
}

// step counts a small unit of work, such as one row. Every paceSteps steps it checks whether the node has applied new
// log entries. If so, it sleeps for twice the time since its last pause, but at most 20 ms. It returns an error if it
// finds that ctx is done.
func (p *pacer) step(ctx context.Context) error {
	p.steps++
	if p.steps%paceSteps != 0 {
		return nil
	}

	index := p.st.AppliedIndex()
	if index == p.index {
		return ctx.Err()
	}

	p.index = index
	select {
	case <-time.After(min(2*time.Since(p.start), 20*time.Millisecond)):
	case <-ctx.Done():
		return fmt.Errorf("pause for other commits: %w", ctx.Err())
	}

	p.start = time.Now()
	return nil
}
