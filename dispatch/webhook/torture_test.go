//go:build torture

package webhook

import (
	"testing"
)

func TestHangingReceiversDoNotDelayOtherOrganizations(t *testing.T) {
	if elapsed := deliverBesideHangingReceivers(t); elapsed > sendTimeout/2 {
		t.Errorf("the event took %s", elapsed)
	}
}
