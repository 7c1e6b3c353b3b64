package sleep

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestForEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		start := time.Now()
		if ok := For(ctx, time.Second); !ok || time.Since(start) != time.Second {
			t.Errorf("a short sleep returned %t after %s", ok, time.Since(start))
		}

		if ok := For(ctx, time.Hour); ok || time.Since(start) != time.Minute {
			t.Errorf("a long sleep returned %t after %s", ok, time.Since(start))
		}
	})
}

func TestEveryKeepsItsPaceWhenTheWorkTakesTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
		defer cancel()

		start := time.Now()
		var got []float64
		for range Every(ctx, 10*time.Second) {
			got = append(got, time.Since(start).Seconds())
			For(ctx, time.Second)
		}

		if want := []float64{0, 10, 20}; !slices.Equal(got, want) {
			t.Errorf("the loop ran after %v seconds, want %v", got, want)
		}
	})
}
