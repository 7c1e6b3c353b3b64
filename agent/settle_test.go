package agent

import (
	"fmt"
	"testing"
	"time"
)

func TestTransitionalStateThatSettlesIsNotReported(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		for range 3 { // each transition gets the whole time
			s.files.set("/a", "transitional")
			advanceTime(50 * time.Second)
			s.files.set("/a", "1")
			advanceTime(time.Second)
		}

		if alerts := s.publisher.alerts(); len(alerts) != 0 {
			t.Errorf("alerts: %+v", alerts)
		}
	})
}

func TestTransitionalStatesThatNeverSettleAreReported(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		for i := range 7 {
			s.files.set("/a", fmt.Sprint("transitional ", i%2))
			advanceTime(10 * time.Second)
		}

		if alerts := s.publisher.alerts(); len(alerts) == 0 || alerts[0].alert.Compliant {
			t.Errorf("alerts: %+v", alerts)
		}
	})
}

func TestDriftAfterTransitionIsReportedWithinOneSecondWithoutEvent(t *testing.T) {
	t.Parallel()
	withVirtualTime(t, func(t *testing.T, s *testAgent) {
		s.files.set("/a", "transitional")
		advanceTime(3 * time.Second)
		s.files.mu.Lock()
		s.files.values["/a"] = "2"
		s.files.mu.Unlock()
		advanceTime(time.Second)
		if alerts := s.publisher.alerts(); len(alerts) != 1 || string(alerts[0].alert.Observed) != `{"value":"2"}` {
			t.Errorf("alerts: %+v", alerts)
		}
	})
}
