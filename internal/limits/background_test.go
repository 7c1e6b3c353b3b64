package limits_test

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"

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
