package dispatch

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
)

// TestOrganizationsAreServedRoundRobin fills the queues with the work of one organization, which does not end.
func TestOrganizationsAreServedRoundRobin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		w := newWorkQueues(8, 1000)
		ended := make(chan struct{})
		go func() {
			_ = w.run(ctx)
			close(ended)
		}()

		stuck := make(chan struct{})
		accepted := 0
		for i := range 5000 {
			id := fmt.Sprint(i % 100)
			if w.add(ctx, sender{"busy", id}, id, 100, func(done func()) {
				<-stuck
				done()
			}) {
				accepted++
			}
		}

		if accepted < 400 || accepted > 600 {
			t.Errorf("%d of 1000 places are used by one organization", accepted)
		}

		var mu sync.Mutex
		var order []int
		for i := range 10 {
			if !w.add(ctx, sender{"quiet", "a"}, "a", 100, func(done func()) {
				mu.Lock()
				order = append(order, i)
				mu.Unlock()
				done()
			}) {
				t.Error("no place for another organization")
			}
		}

		synctest.Wait()
		if fmt.Sprint(order) != "[0 1 2 3 4 5 6 7 8 9]" {
			t.Errorf("the work of another organization: %v", order)
		}

		close(stuck)
		cancel()
		<-ended
		if left := w.places.Left(); left != 1000 {
			t.Errorf("%d places are free at the end", left)
		}
	})
}
