package seal_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/seal"
)

func TestSealedSize(t *testing.T) {
	for _, domain := range []string{
		"", "o", strings.Repeat("d", 127), strings.Repeat("d", 128), strings.Repeat("d", 40_000),
	} {
		k := seal.NewDataKey(domain)
		for _, n := range []int{0, 1, 1000} {
			value := k.Seal(make([]byte, n), seal.Place{Table: "t", Key: "k"})
			if got := seal.SealedSize(domain, n); got != len(value) {
				t.Errorf("domain of %d, %d bytes: %d, and it is %d", len(domain), n, got, len(value))
			}

			if got, ok := seal.DomainOf(value); !ok || string(got) != domain {
				t.Errorf("domain of %d: %q %v", len(domain), got, ok)
			}

			for cut := range min(len(value), 60) {
				_, _ = seal.DomainOf(value[:cut])
			}
		}
	}

	if _, ok := seal.DomainOf([]byte(`{"orgId":"o"}`)); ok {
		t.Error("a plaintext value has a domain")
	}
}
