//go:build torture

package delivery_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/host/fleet"
)

func TestTenThousandHostsInTwentyRolesAreListedInTime(t *testing.T) {
	const budget = 100 * time.Millisecond
	s := roleFleet(t, 10_000)
	index := &fleet.Index{}
	index.Get(s.DB.Local(), s.Org)
	s.expectOnlyHostIsPlanned()
	fastest := time.Hour
	for _, labels := range []string{`"role": "r2"`, `"role": "r3"`, `"role": "r4"`} {
		s.Do(s.label("h0", labels))
		start := time.Now()
		selection, err := index.Get(s.DB.Local(), s.Org).Select("role:r1", fleet.FullAccess())
		s.Must(err)
		selection.SortByName()
		fastest = min(fastest, time.Since(start))
		if len(selection.Hosts) != 500 {
			t.Errorf("the role has %d hosts, want 500", len(selection.Hosts))
		}
	}

	t.Log("the list took", fastest)
	if fastest > budget {
		t.Errorf("that is more than %s", budget)
	}
}
