package orchestrate_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestRequestsAreRememberedForADay(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	now := time.Now()
	w.DB.SetClock(func() time.Time { return now })
	forget := func() int {
		n, _, err := orchestrate.DeleteOldRequests(t.Context(), w.DB)
		if err != nil {
			t.Fatal(err)
		}

		return n
	}

	forget()         // begins to count the hours
	const many = 450 // more than two commits delete
	w.Do(func(tx *state.Tx) error {
		for i := range many {
			if err := orchestrate.PutRequest(tx, model.RequestRow{ID: fmt.Sprint("r", i), Status: 201}); err != nil {
				return err
			}
		}

		return nil
	})

	now = now.Add(23 * time.Hour)
	if n := forget(); n != 0 {
		t.Errorf("%d requests are deleted within their day", n)
	}

	if row, ok := orchestrate.Request(w.DB.Local(), "r0"); !ok || row.Status != 201 {
		t.Errorf("after 23 hours: %+v %v", row, ok)
	}

	now = now.Add(3 * time.Hour)
	if n := forget(); n != many {
		t.Errorf("%d requests are deleted after their day, want %d", n, many)
	}

	if _, ok := orchestrate.Request(w.DB.Local(), "r0"); ok {
		t.Error("a request is known after its day")
	}
}

// TestStoredAnswersOfOneSenderAreBounded checks that one sender cannot fill the memory with responses, and that others
// still get theirs.
func TestStoredAnswersOfOneSenderAreBounded(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	put := func(id, sender string, size int) *model.RequestRow {
		w.Do(func(tx *state.Tx) error {
			return orchestrate.PutRequest(tx, model.RequestRow{ID: id, Sender: sender, Status: 200, Answer: make([]byte, size)})
		})
		row, _ := orchestrate.Request(w.DB.Local(), id)
		return row
	}

	for i := range 1000 {
		if row := put(fmt.Sprint("r", i), "busy", 3000); row.Large {
			t.Fatalf("answer %d is not stored", i)
		}
	}

	if row := put("more", "busy", 3000); !row.Large || len(row.Answer) > 0 {
		t.Errorf("one response too many is stored: %d bytes", len(row.Answer))
	}

	if put("short", "busy", 500).Large || put("other", "quiet", 3000).Large {
		t.Error("a short response, or one to another sender, is not stored")
	}
}
