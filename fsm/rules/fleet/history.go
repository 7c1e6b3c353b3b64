package fleet

import (
	"maps"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The history of the numbers of hosts.
const (
	sampleEvery = 15 * time.Minute
	historyKept = 7 * 24 * time.Hour
	// environmentsSampled is how many environments a sample counts separately. Its total counts all.
	environmentsSampled = 200
)

// counts returns the present numbers of hosts.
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

// putSample stores a sample unless it equals the last one, and deletes those that the history no longer needs. It
// reports whether the last sample then has these numbers.
func putSample(tx *state.Tx, sample *model.HostCountsRow) (bool, error) {
	rows := state.List[model.HostCountsRow](tx, model.ObjectsOf(sample.OrgID))
	last := &model.HostCountsRow{}
	for i, row := range rows {
		if i > 0 && sample.Time.Sub(row.Time) >= historyKept {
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

// History returns the numbers of hosts by status for each quarter of an hour since a time, and then the present ones.
// Callers from whom hosts are hidden get the sums of the environments that they may read completely.
func (f *Fleet) History(since time.Time, access Access) []model.HostCounts {
	partial := map[string]bool{}
	for _, h := range f.hosts {
		if !access.Complete && !access.Read(h.profile.environment, h.Summary.UUID) {
			partial[h.profile.environment] = true
		}
	}

	visible := memoize(func(row *model.HostCountsRow) model.StatusCounts {
		sum := model.StatusCounts{}
		if access.Complete {
			maps.Copy(sum, row.Total)
			return sum
		}

		for id, counts := range row.Environments {
			if _, exists := state.Get[model.EnvironmentRow](f.view, id); exists && access.Read(id, "") && !partial[id] {
				for status, n := range counts {
					sum[status] += n
				}
			}
		}

		return sum
	})

	var points []model.HostCounts
	now := f.view.Now()
	rows := state.List[model.HostCountsRow](f.view, model.ObjectsOf(f.orgID))
	for t := now.Add(-historyKept).Truncate(sampleEvery).Add(sampleEvery); len(rows) > 0 &&
		t.Before(now); t = t.Add(sampleEvery) {
		for len(rows) > 1 && !rows[1].Time.After(t) {
			rows = rows[1:]
		}

		if !t.Before(since) && !t.Before(rows[0].Time) {
			points = append(points, model.HostCounts{Time: model.FormatTime(t), States: visible(rows[0])})
		}
	}

	return append(points, model.HostCounts{Time: model.FormatTime(now), States: visible(f.counts())})
}
