package agents_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/host/agents"
)

func TestCauseOfHostileAgentIsOneShortLine(t *testing.T) {
	t.Parallel()
	got := agents.CleanCause("a\r\nb\x1b\u202e" + strings.Repeat("é", agents.MaxCause))
	if !strings.HasPrefix(got, "a b é") || !strings.HasSuffix(got, "é") || len(got) > agents.MaxCause {
		t.Errorf("cleanCause = %q", got)
	}
}
