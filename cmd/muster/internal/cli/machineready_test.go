package cli

import (
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestProvisioningIsAwaitedUntilTheDriverHasEnded(t *testing.T) {
	t.Parallel()
	for step, want := range map[string]bool{"start": false, "": true} {
		m := machine{host: model.Host{State: model.HostReady}, machine: model.Machine{Step: step}, exists: true}
		if got, err := isReady(m); got != want || err != nil {
			t.Errorf("at step %q: %t, %v", step, got, err)
		}
	}
}
