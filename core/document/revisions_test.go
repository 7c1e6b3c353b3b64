package document_test

import (
	"bytes"
	"strconv"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/document"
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
