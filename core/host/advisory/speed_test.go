//go:build torture

package advisory_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/vuln/vulntest"
	"github.com/muster-hq/muster/test/fleetseed"
)

// Each host has 900 packages, and 150 of its sources have unfixed CVEs, which is more than on a Debian server.
func TestWarmQueryOfTenThousandHostsIsFast(t *testing.T) {
	const hosts = 10_000
	const variants = 200
	s := newSite(t, 1)
	org := &model.OrganizationRow{ID: model.NewID(), Name: "large"}
	s.Do(func(tx *state.Tx) error { return state.Put(tx, org) })
	s.Must(fleetseed.Seed(t.Context(), s.DB, org.Name, hosts))

	// The older of the two packages from source0 has the versions 1.0 to 1.99, so half of the hosts are affected.
	records := []string{vulntest.Record(cve, "", "Debian:12/source0/1.50")}
	for i := range 20_000 {
		affected := fmt.Sprintf("Debian:12/source%d/0.%d", i%450, i)
		if i%450 < 150 && i < 2000 {
			affected = fmt.Sprint("Debian:12/source", i%450)
		}

		records = append(records, vulntest.Record(fmt.Sprint("CVE-2020-", 1000+i), "", affected))
	}

	s.Do(put(vulntest.Snapshots(t, s.DB.Now(), records...)[0], false))
	var digests []string
	for variant := range variants {
		var doc patch.Sources
		for i := range 900 {
			version := fmt.Sprint("1.", variant/(1+i%100))
			doc.Packages = append(doc.Packages, patch.Package{Name: fmt.Sprint("lib", i), Version: version, Source: fmt.Sprint("source", i/2)})
		}

		digest, err := statetest.PutContent(t.Context(), s.DB, org.ID, model.ToJSON(doc))
		s.Must(err)
		digests = append(digests, digest)
	}

	index := &fleet.Index{}
	all, err := index.Get(s.DB.Local(), org.ID).Select("", fleet.FullAccess())
	s.Must(err)
	const hostsPerCommit = 40
	for first := 0; first < hosts; first += hostsPerCommit {
		s.Do(func(tx *state.Tx) error {
			for i, h := range all.Hosts[first : first+hostsPerCommit] {
				s.Must(inventory.Put(tx, h.Row, model.DocumentFacts, []byte(debian)))
				s.Must(inventory.Put(tx, h.Row, model.DocumentCommands, []byte(`{"commands": [{"name": "sources"}]}`)))
				latest := model.DocumentVersion{Version: 1, Digest: digests[(first+i)%variants]}
				s.Must(state.Put(tx, &model.DocumentRow{OrgID: org.ID, HostID: h.Row.ID, Command: model.DocumentSources, Latest: latest}))
			}

			return nil
		})
	}

	var times []time.Duration
	for range 6 {
		start := time.Now()
		selection, err := index.Get(s.DB.Local(), org.ID).Select("cve:"+cve, fleet.FullAccess())
		times = append(times, time.Since(start))
		if err != nil || len(selection.Hosts) != hosts/2 {
			t.Fatalf("%d hosts match: %v", len(selection.Hosts), err)
		}
	}

	t.Log(times)
	if slices.Min(times) > 200*time.Millisecond {
		t.Error("a warm query must take less than 200 ms")
	}
}
