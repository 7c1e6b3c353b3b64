package provision

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

// This test measures the allocations of the process, so it doesn't run in parallel.
func TestDriverGetsAllLinksWithoutCopies(t *testing.T) {
	w := coretest.New(t)
	platformID, _ := w.PlatformAndDistribution()
	org := w.Owner(model.LevelOrganization, w.Org)
	w.Set(org, coretest.PlainSetting("large", `"`+strings.Repeat("x", 200_000)+`"`))
	for i := range 100 {
		w.Set(org, model.Setting{Key: fmt.Sprint("k", i), Link: "organizations/Demo/settings/large"})
	}

	if all, err := settings(w.DB.Local(), org); err != nil || len(all["k9"]) < 200_000 {
		t.Errorf("a link has %d bytes: %v", len(all["k9"]), err)
	}

	queries := DriverQueries{ClusterID: func() string { return "cluster" }}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	queries.inputs(w.DB.Local(), &model.MachineWork{OrgID: w.Org, PlatformID: platformID})
	runtime.ReadMemStats(&after)
	if megabytes := (after.TotalAlloc - before.TotalAlloc) / 1e6; megabytes > 10 {
		t.Errorf("the digest of the settings has allocated %d MB", megabytes)
	}
}
