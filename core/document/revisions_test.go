package document_test

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/state"
)

// Comparing each key with all the others would take minutes.
func TestObjectWithManyKeysIsConvertedInLinearTime(t *testing.T) {
	t.Parallel()
	const keys = 100_000
	value := map[string]any{}
	for i := range keys {
		value["key"+strconv.Itoa(i)] = i
	}

	start := time.Now()
	text := document.ToYAML(map[string]any{"value": value})
	if elapsed := time.Since(start); bytes.Count(text, []byte("\n")) != keys+1 || elapsed > 30*time.Second {
		t.Errorf("%d bytes took %s", len(text), elapsed)
	}
}

func TestDiffOfARevisionEndsWithItsRequest(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	s.Do(s.SetTemplate("edited"))

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	view := s.DB.Local().WithAdmission(func(string) (context.Context, error) { return ctx, nil })
	err := state.DryRun(view, "").Try(func(*state.Tx) error {
		for _, row := range revision.Newest(view, s.Org, 0) {
			document.NewRevisionChanges(view, row, resolve.SeeAll).Objects(true)
		}

		return nil
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
