package api

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/internal/limits"
)

func TestLongRequestsOfTwoOrganizationsLeaveASlotForAThird(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 30 * time.Second
		srv := &Server{shares: newShares(limits.Default())}
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()

		// compute is a request that plans host after host until its deadline.
		results := make(chan error, 2)
		compute := func(orgID string) {
			c := &call{heldShares: &heldShares{}, srv: srv}
			defer c.releaseCPUSlot()

			err := c.admitWithin(ctx, orgID)
			for err == nil && ctx.Err() == nil {
				time.Sleep(100 * time.Millisecond) // of virtual time: one host
				err = c.admitWithin(ctx, orgID)
			}

			results <- err
		}

		go compute("a")
		go compute("b")
		time.Sleep(timeout / 3)
		if len(results) > 0 {
			t.Fatalf("a long request was refused although nobody was waiting: %v", <-results)
		}

		third := &call{heldShares: &heldShares{}, srv: srv}
		start := time.Now()
		if err := third.admitWithin(ctx, "c"); err != nil || time.Since(start) > 2*longComputation {
			t.Errorf("the third organization got %v after %s", err, time.Since(start))
		}

		third.releaseCPUSlot()
		refused := <-results
		kept := <-results
		if !isTooMany(refused) || kept != nil {
			t.Errorf("the long requests got %v and %v, want one of them to be refused", refused, kept)
		}

		time.Sleep(2 * timeout)
		if len(srv.shares.longRenderings) > 0 {
			t.Error("the long slot was not released")
		}
	})
}

func TestOverloadedNodeStartsWritesOnlyAsFastAsTheyEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := limits.Default()
		srv := &Server{shares: newShares(l)}
		admit := func(orgID string) error {
			c := &call{heldShares: &heldShares{}, srv: srv}
			c.req = httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/", nil)
			c.chargedOrgID = orgID
			_, err := admitWrite(c) // the commit never ends
			return err
		}

		const flood = 500
		results := make(chan error, flood)
		for range flood {
			go func() { results <- admit("flooding") }()
		}

		synctest.Wait()
		if len(results) != l.Writes {
			t.Errorf("%d writes have started, want %d", len(results), l.Writes)
		}

		start := time.Now()
		if err := admit("other"); err != nil || time.Since(start) > 0 {
			t.Errorf("another organization got %v after %s", err, time.Since(start))
		}

		started := 0
		for range flood {
			if err := <-results; err == nil {
				started++
			} else if !isTooMany(err) {
				t.Fatal(err)
			}
		}

		if started < 3*l.Writes || started > 4*l.Writes || time.Since(start) != maxWriteWait {
			t.Errorf("%d writes have started within %s, and the others were refused", started, time.Since(start))
		}
	})
}
