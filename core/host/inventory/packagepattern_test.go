package inventory_test

import (
	"context"
	"errors"
	"testing"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/state"
)

func TestMatchingPackagesEndsWithItsRequest(t *testing.T) {
	t.Parallel()
	var packages inventory.Packages
	if err := packages.UnmarshalJSON([]byte(`{"htop": "3.2"}`)); err != nil {
		t.Fatal(err)
	}

	ctx, leave := context.WithCancel(t.Context())
	leave()
	match := func() (err error) {
		defer state.CatchUnreadable(&err)

		packages.Matching(ctx, "*")
		return nil
	}
	if err := match(); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
