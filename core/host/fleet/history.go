package fleet

import (
	"maps"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Parameters of the history of host counts.
const (
	sampleInterval   = 15 * time.Minute
	historyRetention = 7 * 24 * time.Hour
	// environmentsSampled is how many environments a sample counts separately. Its total counts all.
	environmentsSampled = 200
)

// counts returns the current number of hosts in each status, in total and for each environment.
func (f *Fleet) counts() *model.HostCountsRow {
	row := &model.HostCountsRow{OrgID: f.orgID, Total: model.StatusCounts{}, Environments: map[string]model.StatusCounts{}}
	for _, h := range f.hosts {
		row.Total[h.Summary.Status]++
		env := h.profile.environment
		if row.Environments[env] == nil && len(row.Environments) < environmentsSampled {
			row.Environments[env] = model.StatusCounts{}
		}

		if counts := row.Environments[env]; counts != nil {
			counts[h.Summary.Status]++
		}
	}

	return row
}

// putSample stores a sample of the host counts, unless it equals the latest sample or is not newer. It also deletes
// samples that are too old for the history, but keeps the one that was in effect at the history's start. It reports
// whether the latest stored sample now has these counts.
func putSample(tx *state.Tx, sample *model.HostCountsRow) (bool, error) {
	rows := state.List[model.HostCountsRow](tx, model.ObjectsOf(sample.OrgID))
	last := &model.HostCountsRow{}
	for i, row := range rows {
		if i > 0 && sample.Time.Sub(row.Time) >= historyRetention {
			state.Delete[model.HostCountsRow](tx, last.Key())
		}

		last = row
	}

	same := maps.Equal(last.Total, sample.Total) && maps.EqualFunc(last.Environments, sample.Environments, maps.Equal)
	if same || !sample.Time.After(last.Time) {
		return same, nil
	}

	return true, state.Put(tx, sample)
}

// History returns the number of hosts in each status for every quarter of an hour since the given time, going back at
// most a week, followed by the current numbers. A caller who cannot see all hosts gets the sums over the environments
// in which nothing is hidden.
func (f *Fleet) History(since time.Time, access Access) []model.HostCounts {
	visible := memoize(f.visibleCounts(access))
	now := f.view.Now()
	first := now.Add(-historyRetention).Truncate(sampleInterval).Add(sampleInterval)

	// A sample is stored only when the numbers change, so each point uses the latest sample at or before its time.
	var points []model.HostCounts
	samples := state.List[model.HostCountsRow](f.view, model.ObjectsOf(f.orgID))
	for t := first; len(samples) > 0 && t.Before(now); t = t.Add(sampleInterval) {
		for len(samples) > 1 && !samples[1].Time.After(t) {
			samples = samples[1:]
		}

		if !t.Before(since) && !t.Before(samples[0].Time) {
			points = append(points, model.HostCounts{Time: model.FormatTime(t), States: visible(samples[0])})
		}
	}

	return append(points, model.HostCounts{Time: model.FormatTime(now), States: visible(f.counts())})
}

// visibleCounts returns a function that reduces a sample (the number of hosts in each status at one time in the past)
// to the counts that the caller may see. Samples don't identify hosts, so an environment with a hidden host is omitted
// entirely.
func (f *Fleet) visibleCounts(access Access) func(*model.HostCountsRow) model.StatusCounts {
	// No host is hidden from the caller, so the stored total can be used.
	if access.Complete {
		return func(sample *model.HostCountsRow) model.StatusCounts {
			sum := model.StatusCounts{}
			maps.Copy(sum, sample.Total)
			return sum
		}
	}

	hasHidden := f.environmentsWithHiddenHosts(access)
	return func(sample *model.HostCountsRow) model.StatusCounts {
		sum := model.StatusCounts{}
		for id, counts := range sample.Environments {
			_, exists := state.Get[model.EnvironmentRow](f.view, id)
			if !exists || !access.Read(id, "") || hasHidden[id] {
				continue
			}

			for status, n := range counts {
				sum[status] += n
			}
		}

		return sum
	}
}

// environmentsWithHiddenHosts returns the IDs of the environments that have a host that the caller cannot read.
func (f *Fleet) environmentsWithHiddenHosts(access Access) map[string]bool {
	ids := map[string]bool{}
	for _, h := range f.hosts {
		if !access.Read(h.profile.environment, h.Summary.UUID) {
			ids[h.profile.environment] = true
		}
	}

	return ids
}
