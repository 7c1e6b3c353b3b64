package notify

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxPatchRows limits the size of a patch report.
const maxPatchRows = 200_000

// PatchQuery selects the rows of a patch report.
type PatchQuery struct {
	OrgID        string
	Since, Until time.Time // Since <= time < Until; the zero time sets no limit
	// Includes reports whether the host of a record belongs in the report.
	Includes func(*model.HistoryRecord) bool
}

// PatchReport returns a row for each package that patching upgraded or failed to upgrade during a period, and for each
// security update that a host still lacked at its end. The rows are sorted by host and time. The report is built from
// the history alone, so later changes to the hosts don't affect it. It returns an Invalid error if it is too long.
func PatchReport(ctx context.Context, r state.Reader, q PatchQuery) ([]model.PatchRow, error) {
	report := patchReport{PatchQuery: q}
	report.addUpgrades(ctx, r)
	report.addMissing(ctx, r)
	if len(report.rows) > maxPatchRows {
		return nil, model.Errorf(model.Invalid,
			"the report would have more than %d rows: choose a shorter period, or one environment", maxPatchRows)
	}

	slices.SortFunc(report.rows, func(a, b model.PatchRow) int {
		return cmp.Or(cmp.Compare(a.Environment, b.Environment), cmp.Compare(a.Host, b.Host),
			cmp.Compare(a.Time, b.Time), cmp.Compare(a.Package, b.Package), cmp.Compare(a.Status, b.Status))
	})

	return report.rows, ctx.Err()
}

// patchReport collects the rows for a query.
type patchReport struct {
	PatchQuery
	rows []model.PatchRow
}

func (p *patchReport) addUpgrades(ctx context.Context, r state.Reader) {
	period := state.LogRange{Since: p.Since, Until: p.Until}
	ReadHistory(r, model.PatchLogOf(p.OrgID), period, AnyHost, func(rec *model.HistoryRecord) bool {
		if p.Includes(rec) {
			p.add(rec, model.PatchInstalled)
		}

		return len(p.rows) <= maxPatchRows && ctx.Err() == nil
	})
}

// addMissing adds each host's last report before the end of the period. That report may be much older than the period,
// because a host's missing updates are recorded only when they change.
func (p *patchReport) addMissing(ctx context.Context, r state.Reader) {
	reported := map[string]time.Time{} // by host: the time of the report that counts
	finished := map[string]bool{}
	isWanted := func(hostID string) bool { return !finished[hostID] }
	rng := state.LogRange{Until: p.Until}
	ReadHistory(r, model.MissingUpdatesLogOf(p.OrgID), rng, isWanted, func(rec *model.HistoryRecord) bool {
		// A long report consists of several records with the same time.
		newest, hasReport := reported[rec.HostID]
		switch {
		case hasReport && !rec.Time.Equal(newest):
			finished[rec.HostID] = true
		case rec.Kind == model.HistoryRetired:
			// A machine that was retired during the period counts with its last report.
			finished[rec.HostID] = rec.Time.Before(p.Since)
		default:
			reported[rec.HostID] = rec.Time
			if p.Includes(rec) {
				p.add(rec, model.PatchMissing)
			}
		}

		return len(p.rows) <= maxPatchRows && ctx.Err() == nil
	})
}

// add adds a row for each package of a record, and one more if the record is incomplete.
func (p *patchReport) add(rec *model.HistoryRecord, status model.PatchStatus) {
	common := model.PatchRow{
		Time:        model.FormatTime(rec.Time),
		UUID:        rec.HostID,
		Environment: rec.Environment,
		Host:        rec.Host,
		Status:      status,
		Actor:       rec.Actor,
		Rollout:     rec.Rollout(),
	}

	if rec.Reboot != "" {
		common.Note = "reboot " + string(rec.Reboot)
	}

	for _, change := range rec.Packages {
		row := common
		row.Package = change.Name
		row.Before = change.Before
		row.After = change.After
		if change.Successor != "" {
			row.After = change.Successor + " " + change.After
		}

		row.Note = strings.Trim(change.Note+"; "+row.Note, "; ")
		if status == model.PatchInstalled && !change.IsInstalled() {
			row.Status = model.PatchFailed
		}

		p.rows = append(p.rows, row)
	}

	common.Status = model.PatchUnknown
	if rec.Omitted > 0 {
		common.Note = fmt.Sprintf("%d more packages were not recorded", rec.Omitted)
		p.rows = append(p.rows, common)
	}

	if rec.Error != "" {
		common.Note = rec.Error
		p.rows = append(p.rows, common)
	}
}
