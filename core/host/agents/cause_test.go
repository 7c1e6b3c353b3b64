package agents

import (
	"strings"
	"testing"
)

func TestCauseOfHostileAgentIsOneShortLine(t *testing.T) {
	t.Parallel()
	got := cleanCause("a\r\nb\x1b\u202e" + strings.Repeat("é", maxCause))
	if !strings.HasPrefix(got, "a b é") || !strings.HasSuffix(got, "é") || len(got) > maxCause {
		t.Errorf("cleanCause = %q", got)
	}
}
