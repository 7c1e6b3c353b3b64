package limits_test

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/internal/limits"
)

func TestSlowWorkGoesOnInTheBackgroundAndItsErrorIsReturnedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b limits.Background
		end := make(chan error)
		runs := 0
		count := func() error {
			runs++
			return nil
		}

		expect := func(party string, work func() error, want error, wantRuns int) {
			t.Helper()
			if err := b.Do(party, work); !errors.Is(err, want) || runs != wantRuns {
				t.Errorf("%s: %v after %d runs, want %v after %d", party, err, runs, want, wantRuns)
			}
		}

		expect("slow", func() error { return <-end }, limits.ErrPending, 0)
		expect("slow", count, limits.ErrPending, 0)
		expect("other", count, nil, 1)
		end <- io.EOF
		b.Wait()
		expect("slow", count, io.EOF, 1)
		expect("slow", count, nil, 2)
	})
}

func TestManyStalledPartiesDoNotKeepAnotherFromWorking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var background limits.Background
		stalled := make(chan error)
		defer close(stalled)
		for party := range 20 {
			if err := background.Do(fmt.Sprint(party), func() error { return <-stalled }); !errors.Is(err, limits.ErrPending) {
				t.Fatal(err)
			}
		}

		start := time.Now()
		if err := background.Do("other", func() error { return nil }); err != nil || time.Since(start) > 0 {
			t.Errorf("after %s: %v", time.Since(start), err)
		}
	})
}
