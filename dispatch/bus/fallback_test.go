package bus_test

import (
	"slices"
	"testing"

	"github.com/muster-hq/muster/dispatch/bus"
)

func TestFallbacksFollowTheConfiguredURLsAndKeepTLS(t *testing.T) {
	t.Parallel()
	conn, err := bus.New(bus.Config{
		URLs:      []string{"amqps://b"},
		Fallbacks: func() []string { return []string{"amqps://a", "amqps://b:5671", "amqp://plain", "invalid"} },
	})
	if err != nil {
		t.Fatal(err)
	}

	want := []string{"b:5671", "a:5671"}
	if got := conn.Addresses(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
