// Package usage records how many hosts, changes and bytes each organization uses per day, and reports those numbers.
// See DESIGN.md.
package usage

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// RetentionDays is how many daily rows are retained per organization, and for how many days they are retained after the
// organization is deleted.
const RetentionDays = 400

// Day is the length of a day in UTC.
const Day = 24 * time.Hour

// CountChange counts a change in the transaction that sends it to an agent.
func CountChange(tx *state.Tx, orgID string) error {
	return update(tx, orgID, func(row *model.UsageRow) { row.Changes++ })
}

// Close ends the usage of an organization. Call it in the transaction that deletes the organization, before the
// deletion.
func Close(tx *state.Tx, o *model.OrganizationRow) error {
	return update(tx, o.ID, func(row *model.UsageRow) {
		measure(tx, o, row)
		row.Hosts = 0
		row.Bytes = 0
		row.Deleted = true
	})
}

// measure stores an organization's current name, hosts and bytes in a row for the current hour, and raises the row's
// totals and peaks to match.
func measure(tx *state.Tx, o *model.OrganizationRow, row *model.UsageRow) {
	row.Name = o.Name
	row.Hosts = countHosts(tx.Untracked(), o.ID)
	row.Bytes = state.StoredBytes(tx, o.ID)
	row.HostHours += max(row.Hosts-row.HourHosts, 0)
	row.HourHosts = max(row.HourHosts, row.Hosts)
	row.PeakHosts = max(row.PeakHosts, row.Hosts)
	row.PeakBytes = max(row.PeakBytes, row.Bytes)
}

func countHosts(r state.Reader, orgID string) int {
	return len(state.Keys[model.HostRow](r, model.HostsOfOrganization(orgID)))
}

// update advances the latest row of an organization to the current hour, edits it, and stores it.
func update(tx *state.Tx, orgID string, edit func(*model.UsageRow)) error {
	hour := tx.Now().UTC().Truncate(time.Hour)
	row := model.UsageRow{OrgID: orgID, Hour: hour}
	if latest, ok := state.Get[model.UsageRow](tx, orgID); ok {
		row = *latest
	}

	switch today := hour.Truncate(Day); {
	case row.Hour.Before(today):
		if err := archive(tx, row); err != nil {
			return err
		}
	case row.Hour.Sub(today) >= Day:
		row = rewind(tx, row, hour)
	}

	row = advance(row, hour)
	edit(&row)
	return state.Put(tx, &row)
}

// archive stores the row of a day that has ended, and deletes the oldest ones beyond RetentionDays.
func archive(tx *state.Tx, row model.UsageRow) error {
	keys := state.Keys[model.UsageRow](tx, model.ObjectsOf(row.OrgID))
	for _, key := range keys[:max(len(keys)+1-RetentionDays, 0)] {
		state.Delete[model.UsageRow](tx, key)
	}

	row.Past = true
	row.Name = ""
	return state.Put(tx, &row)
}

// rewind returns the row for the current day after the cluster's time was set back. It deletes the rows of days that
// now lie in the future, and adds their changes to the current day.
func rewind(tx *state.Tx, latest model.UsageRow, hour time.Time) model.UsageRow {
	today := hour.Truncate(Day)
	changes := latest.Changes
	row := model.UsageRow{OrgID: latest.OrgID, Hour: hour}
	for _, past := range state.List[model.UsageRow](tx, model.ObjectsOf(latest.OrgID)) {
		if past.Hour.Sub(today) < Day {
			row = advance(*past, hour)
		} else {
			changes += past.Changes
		}

		if !past.Hour.Before(today) {
			state.Delete[model.UsageRow](tx, past.Key())
		}
	}

	row.Name = latest.Name
	row.Past = false
	row.Changes += changes
	return row
}

// advance extrapolates a row to a later hour, assuming that the number of hosts and bytes has not changed. The daily
// totals start over if that hour is on a later day.
func advance(row model.UsageRow, hour time.Time) model.UsageRow {
	if !hour.After(row.Hour) {
		return row
	}

	if start := hour.Truncate(Day); row.Hour.Before(start) {
		row.Hour = start
		row.HostHours = row.Hosts
		row.PeakHosts = row.Hosts
		row.PeakBytes = row.Bytes
		row.Changes = 0
	}

	row.HostHours += row.Hosts * int(hour.Sub(row.Hour)/time.Hour)
	row.Hour = hour
	row.HourHosts = row.Hosts
	return row
}

// Period is the days from From to To, including both. Each is the start of a day in UTC.
type Period struct{ From, To time.Time }

// OfOrganization returns an organization's usage for each day in a period, oldest first. It omits the days on which the
// organization did not exist. Days without a row of their own are extrapolated from the previous row.
func OfOrganization(r state.Reader, orgID string, p Period) (days []model.Usage) {
	latest, ok := state.Get[model.UsageRow](r, orgID)
	if !ok {
		return nil
	}

	name := nameOf(r, latest)
	end := r.Now().UTC().Truncate(time.Hour)
	if latest.Deleted {
		end = latest.Hour
	}

	// Earlier days have one row each. The current row is stored apart from them, under the organization's ID.
	rows := append(state.List[model.UsageRow](r, model.ObjectsOf(orgID)), latest)
	for day := p.From; !day.After(p.To) && !day.After(end); day = day.Add(Day) {
		lastHour := slices.MinFunc([]time.Time{day.Add(Day - time.Hour), end}, time.Time.Compare)

		// Move to the newest row that was written on or before this day.
		for len(rows) > 1 && rows[1].Hour.Sub(day) < Day {
			rows = rows[1:]
		}

		if rows[0].Hour.Sub(day) >= Day { // the day is before the first row
			continue
		}

		// Carry the row forward to the end of the day, assuming that nothing changed in between.
		row := advance(*rows[0], lastHour)
		days = append(days, model.Usage{
			Day:          day.Format(time.DateOnly),
			Organization: name,
			UUID:         orgID,
			Deleted:      latest.Deleted,
			HostHours:    row.HostHours,
			PeakHosts:    row.PeakHosts,
			Changes:      row.Changes,
			Bytes:        row.PeakBytes,
		})
	}

	return days
}

// All returns the usage of all organizations, including deleted ones, sorted by day and name. If name is not empty, it
// includes only organizations with that name. It returns a NotFound error if there is none.
func All(r state.Reader, name string, p Period) (days []model.Usage, err error) {
	if name != "" {
		_, err = lookup.OrganizationByName(r, name)
	}

	for _, latest := range state.List[model.UsageRow](r, model.LatestUsage) {
		if name == "" || name == nameOf(r, latest) {
			days = append(days, OfOrganization(r, latest.OrgID, p)...)
			err = nil
		}
	}

	slices.SortStableFunc(days, func(a, b model.Usage) int {
		return cmp.Or(cmp.Compare(a.Day, b.Day), cmp.Compare(a.Organization, b.Organization))
	})
	return days, err
}

func nameOf(r state.Reader, latest *model.UsageRow) string {
	return cmp.Or(lookup.OrganizationName(r, latest.OrgID), latest.Name)
}
