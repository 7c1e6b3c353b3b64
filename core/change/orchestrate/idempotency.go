package orchestrate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A request with an idempotency key is stored with its response, so that a retry receives the same response.
const (
	requestRetention = 24 * time.Hour
	requestBatch     = 200 // requests that one commit deletes
	hoursAtOnce      = 500 // hours that one commit visits
)

// A sender may have maxLongResponses stored responses of more than longResponse bytes. Additional ones are not stored,
// because all nodes keep them in memory for a day.
const (
	longResponse     = 2 << 10
	maxLongResponses = 1000
)

// Request returns the request stored under an idempotency key's id. It returns false if there is none or it has
// expired.
func Request(r state.Reader, id string) (*model.RequestRow, bool) {
	row, ok := state.Get[model.RequestRow](r, id)
	if !ok || r.Now().Sub(row.Made) >= requestRetention {
		return nil, false
	}

	return row, true
}

// PutRequest stores a request with its response. Call it in the transaction that performs the request. If the sender
// already has maxLongResponses long responses, another long one is dropped and the row is marked as Large.
func PutRequest(tx *state.Tx, row model.RequestRow) error {
	row.Made = tx.Now()
	if len(row.Answer) <= longResponse {
		row.Sender = ""
	} else if len(state.Keys[model.RequestRow](tx.Untracked(), model.LongAnswersTo(row.Sender))) >= maxLongResponses {
		row.Sender = ""
		row.Answer = nil
		row.Large = true
	}

	return state.Put(tx, &row)
}

// DeleteOldRequests deletes the idempotency records (stored responses for retried requests) that are older than a day,
// in as many commits as necessary. It returns how many it deleted, and the time until the next full hour, when more
// will be due.
func DeleteOldRequests(ctx context.Context, s delivery.Store) (deleted int, next time.Duration, err error) {
	view, err := s.View(ctx)
	if err != nil {
		return 0, 0, err
	}

	for {
		n := 0
		more := false
		err := s.Update(ctx, func(tx *state.Tx) error {
			// No user asked for this.
			tx.SetActor("system")
			var err error
			n, more, err = deleteRequestBatch(tx)
			return err
		})
		if err != nil {
			return deleted, 0, fmt.Errorf("delete old requests: %w", err)
		}

		deleted += n
		if !more {
			sinceFullHour := time.Duration(view.Now().Unix()%3600) * time.Second
			return deleted, time.Hour - sinceFullHour, nil
		}
	}
}

var errNoTime = errors.New("the cluster time is unknown")

// deleteRequestBatch deletes up to requestBatch expired idempotency records, and reports whether there may be more.
// Records are indexed by the hour of their creation, and the RequestMark row remembers the first hour that has not been
// emptied yet.
func deleteRequestBatch(tx *state.Tx) (deleted int, more bool, err error) {
	if tx.Now().Unix() <= 0 {
		return 0, false, errNoTime
	}

	endHour := model.HourOf(tx.Now().Add(-requestRetention))
	mark, ok := state.Edit[model.RequestMark](tx, model.RequestMarkKey)
	if !ok { // first run: start from now
		return 0, false, state.Put(tx, &model.RequestMark{Hour: endHour})
	}

	startHour := mark.Hour
	for ; mark.Hour < endHour; mark.Hour++ {
		// Each hour adds a read to the commit even if it is empty, so limit their number too.
		if mark.Hour-startHour == hoursAtOnce {
			return deleted, true, state.Put(tx, mark)
		}

		keys := state.Keys[model.RequestRow](tx, model.RequestsOf(mark.Hour))
		for _, key := range keys {
			if deleted == requestBatch {
				return deleted, true, state.Put(tx, mark)
			}

			state.Delete[model.RequestRow](tx, key)
			deleted++
		}
	}

	if mark.Hour == startHour {
		return deleted, false, nil
	}

	return deleted, false, state.Put(tx, mark)
}
