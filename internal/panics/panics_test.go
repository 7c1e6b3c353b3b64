package panics_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/internal/panics"
)

type reports []panics.Report

func (r *reports) Recovered(report panics.Report) { *r = append(*r, report) }

func (*reports) Postponed(string, string, time.Duration) {}

func TestBatchContinuesWithoutItemThatPanicsAndRetriesItLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		guard := panics.NewGuard(&reports{})
		var attempts []int
		for second := range 10 {
			var done []string
			err := guard.IsolateBatches("work", []string{"bad", "a", "b"}, 2, func(batch []string) error {
				if batch[0] == "bad" {
					attempts = append(attempts, second)
					panic("bug")
				}

				done = append(done, batch...)
				return nil
			})
			if err != nil || !slices.Equal(done, []string{"a", "b"}) {
				t.Fatalf("finished %v with the error %v", done, err)
			}

			<-time.After(time.Second)
		}

		if got := slices.Compact(attempts); !slices.Equal(got, []int{0, 1, 3, 7}) {
			t.Errorf("tried in the seconds %v", got)
		}
	})
}

func TestReportHasStackButOnlyTheRuntimesText(t *testing.T) {
	var got reports
	guard := panics.NewGuard(&got)
	guard.Run(func() { _ = got[3] })
	guard.Run(func() { panic("hunter2") })
	if !strings.Contains(got[0].Cause, "out of range") || got[1].Cause != "a value of type string" ||
		!strings.Contains(got[1].Stack, t.Name()) {
		t.Errorf("got %v", got)
	}
}

func TestNilGuardRecoversFromNothing(t *testing.T) {
	var none *panics.Guard
	if panics.NewGuard(&reports{}).Run(func() { none.Run(func() { panic("bug") }) }) {
		t.Error("the panic was hidden")
	}
}
