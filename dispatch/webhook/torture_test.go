//go:build torture

package webhook

import (
	"testing"
)

func TestHangingReceiversDoNotDelayOtherOrganizations(t *testing.T) {
	if took := deliverBesideHangingReceivers(t); took > sendTimeout/2 {
		t.Errorf("the event took %s", took)
	}
}
