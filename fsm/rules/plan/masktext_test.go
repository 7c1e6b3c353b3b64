package plan

import (
	"fmt"
	"strings"
	"testing"
)

// TestMaskingHostileTextsTakesSeconds masks strings that agents can make up to keep the server busy. Without bounds it
// takes hours.
func TestMaskingHostileTextsTakesSeconds(t *testing.T) {
	t.Parallel()
	var lines strings.Builder
	for i := range 50_000 {
		fmt.Fprintf(&lines, "line %d of a secret\n", i)
	}

	cuts := strings.Repeat("aaaa\n[1 bytes left out]\n", MaxMasked/23)
	for _, secret := range []string{lines.String(), strings.Repeat("a", 1<<20)} {
		if out := maskForms(cuts, formsOf([]string{secret})); len(out) < len(cuts)/2 {
			t.Errorf("%d of %d bytes are left", len(out), len(cuts))
		}
	}
}

func TestPartsOfLongSecretsAreMasked(t *testing.T) {
	t.Parallel()
	var secret strings.Builder
	for i := range 20_000 {
		fmt.Fprintf(&secret, "%x,", i*i)
	}

	s := secret.String()
	text := s[:500] + "\n... 100000 bytes left out ...\n" + s[len(s)-500:]
	if out := maskForms(text, formsOf([]string{s})); out != "********\n... 100000 bytes left out ...\n********" {
		t.Errorf("%.200s", out)
	}
}
