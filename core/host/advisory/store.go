// Package advisory stores the tables of security advisories, and judges hosts by them. Package vuln does the matching,
// and its DESIGN.md describes both packages.
package advisory

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/vuln"
)

// maxClockError is how far in the future the time of a download may be.
const maxClockError = time.Hour

// List returns the rows of all tables, sorted by release.
func List(r state.Reader) []*model.AdvisoryRow {
	return state.List[model.AdvisoryRow](r, model.AllAdvisories)
}

// Put stores the table of a release, and reports whether its content has changed. An empty table is Invalid. Unless
// force is set, a table that is older than the stored one, or has lost a fifth of its rows, is a Conflict.
func Put(tx *state.Tx, s vuln.Snapshot, force bool) (changed bool, err error) {
	switch {
	case s.Rows == 0:
		return false, model.Errorf(model.Invalid, "the table for %s is empty: download the advisories again", s.Release)
	case s.Downloaded.After(tx.Now().Add(maxClockError)):
		return false, model.Errorf(model.Invalid, "the advisories for %s are dated %s, which is in the future: "+
			"correct the clock, and download them again", s.Release, s.Downloaded.Format(time.RFC3339))
	}

	old, exists := state.Get[model.AdvisoryRow](tx, string(s.Release))
	if exists && !force {
		if reason := setbackReason(old, s); reason != "" {
			return false, model.Errorf(model.Conflict, "the advisories for %s %s: "+
				"download them again, or use them anyway with muster vuln update --force", s.Release, reason)
		}
	}

	digest, err := state.PutContent(tx, state.DomainSite, s.Text)
	if err != nil {
		return false, fmt.Errorf("store the advisories for %s: %w", s.Release, err)
	}

	return !exists || old.Digest != digest, state.Put(tx, &model.AdvisoryRow{
		Release:    string(s.Release),
		Digest:     digest,
		Rows:       s.Rows,
		Downloaded: s.Downloaded,
		Modified:   s.Modified,
		ETag:       s.ETag,
	})
}

// setbackReason returns why a snapshot probably knows less than the stored table, or "".
func setbackReason(old *model.AdvisoryRow, s vuln.Snapshot) string {
	switch {
	case s.Downloaded.Before(old.Downloaded) || s.Modified.Before(old.Modified):
		return "are older than the stored ones"
	case 5*s.Rows <= 4*old.Rows:
		return fmt.Sprintf("have only %s instead of %d", model.Quantity(s.Rows, "row"), old.Rows)
	}

	return ""
}

// HostsByRelease counts the hosts of all organizations that run each supported release. Releases that have a table are
// included even if no host runs them.
func HostsByRelease(r state.Reader) map[vuln.Release]int {
	counts := map[vuln.Release]int{}

	// The guard would take the end of a request for a bug, and then hide the host from the leader too.
	detached := state.Committed(r).Detached()
	for _, agent := range state.List[model.Agent](r, model.AllAgents) {
		detached.Guard().Visit("find release", agent.HostID, func() {
			facts := inventory.FactsOf(detached, agent.HostID)
			if release, ok := vuln.ReleaseOf(facts["os"], facts["osVersion"]); ok {
				counts[release]++
			}
		})
	}

	for _, row := range List(r) {
		if _, ok := counts[vuln.Release(row.Release)]; !ok {
			counts[vuln.Release(row.Release)] = 0
		}
	}

	return counts
}

// Releases returns the sorted releases that need advisories.
func Releases(r state.Reader) []vuln.Release { return slices.Sorted(maps.Keys(HostsByRelease(r))) }

// tableOf returns the decoded table of a row.
func tableOf(r state.Reader, row *model.AdvisoryRow) (*vuln.Table, error) {
	if t, ok := row.Decoded.Load().(*vuln.Table); ok {
		return t, nil
	}

	t, err := state.DecodedContent[vuln.Table](r, state.DomainSite, row.Digest)
	if err != nil {
		return nil, fmt.Errorf("the advisories for %s cannot be read: %w", row.Release, err)
	}

	row.Decoded.Store(t)
	return t, nil
}
