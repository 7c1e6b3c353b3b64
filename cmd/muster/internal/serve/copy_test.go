package serve

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/drivers"
)

func TestDutiesOfACopyExist(t *testing.T) {
	all := newDuties(config{}, discard(), nil).list()
	for _, name := range dutiesOfCopy() {
		if !slices.ContainsFunc(all, func(duty cluster.NamedDuty) bool { return duty.Name == name }) {
			t.Errorf("there is no duty %q", name)
		}
	}
}

func TestDriversOfACopyReachNothing(t *testing.T) {
	reach := drivers.Reach{IsCopy: true, Local: true}
	_, dialErr := reach.DialContext(t.Context(), "tcp", "127.0.0.1:1")
	for i, err := range []error{dialErr, reach.CheckLocal("a file"), reach.CheckNetworkBoot(), reach.CheckProgram("p")} {
		if err == nil || !strings.Contains(err.Error(), "restored copy") {
			t.Errorf("check %d: %v", i, err)
		}
	}
}
