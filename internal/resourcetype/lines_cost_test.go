package resourcetype

import (
	"errors"
	"testing"

	"github.com/muster-hq/muster/internal/pattern"
)

func TestExpensivePatternsOfLinesAreRefused(t *testing.T) {
	for _, text := range []string{"(?:abc){1000}", `(?i)[B-\x{1e942}]`} {
		if err := (&Line{Path: "/etc/x", Line: "x", After: text}).Validate("x"); !errors.Is(err, pattern.ErrTooLarge) {
			t.Errorf("%s: %v", text, err)
		}
	}
}
