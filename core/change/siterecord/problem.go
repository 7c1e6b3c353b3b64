package siterecord

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	maxReason      = 500 // bytes
	maxPart        = 200 // bytes
	maxFormerNames = 100

	// reasonInterval limits how often the reason for one commit is rewritten, because it may contain a time or a count.
	reasonInterval = time.Hour
)

// CheckReport validates a report, and returns the name of its site. It returns an Invalid error if the report has no
// name, and the site is not obvious.
func CheckReport(r state.Reader, orgID string, report model.ApplyReport) (site string, err error) {
	states := []model.ApplyState{model.ApplySucceeded, model.ApplyRefused, model.ApplyFailed, model.ApplyBlocked}
	if !slices.Contains(states, report.State) {
		return "", model.Errorf(model.Invalid, "state: specify succeeded, refused, failed or blocked")
	}

	if len(report.FormerNames) > maxFormerNames {
		return "", model.Errorf(model.Invalid, "formerNames: specify at most %d", maxFormerNames)
	}

	site = report.Site
	if site == "" {
		if site, err = identify(r, orgID, report.FormerNames); err != nil {
			return "", err
		}
	}

	return site, validate(model.SiteRequest{Site: site, SiteSource: model.SiteSource{Commit: report.Commit}})
}

// identify returns the first of some names that a site has, or else the name of the organization's only site.
func identify(r state.Reader, orgID string, names []string) (string, error) {
	sites := state.List[model.SiteRow](r, model.ObjectsOf(orgID))
	for _, name := range names {
		if slices.ContainsFunc(sites, func(site *model.SiteRow) bool { return site.Name == name }) {
			return name, nil
		}
	}

	if len(sites) != 1 {
		return "", model.Errorf(model.Invalid, "site: specify its name, because the organization has %d sites", len(sites))
	}

	return sites[0].Name, nil
}

// RecordResult stores or ends the problem of a site, for a report that has passed CheckReport. It reports whether the
// problem is new. Repeating a report writes nothing.
func RecordResult(tx *state.Tx, orgID string, report model.ApplyReport) (isNew bool, err error) {
	report.Reason = model.CutText(model.PlainText(report.Reason), maxReason)
	report.Part = model.CutText(model.PlainText(report.Part), maxPart)
	if report.State == model.ApplySucceeded {
		endProblems(tx, orgID, report)
		return false, nil
	}

	row := &model.SiteProblemRow{
		OrgID:       orgID,
		SiteProblem: model.SiteProblem{ApplyResult: report.ApplyResult, Actor: tx.Actor(), Since: model.FormatTime(tx.Now())},
		Updated:     tx.Now(),
	}

	switch old, exists := state.Get[model.SiteProblemRow](tx, row.Key()); {
	case !exists:
		makeRoomForProblem(tx, orgID)
	case !covers(report, old):
		return false, nil
	case old.State != row.State || old.Commit != row.Commit || old.Part != row.Part:
	case old.Reason == row.Reason, row.Commit != "" && tx.Now().Sub(old.Updated) < reasonInterval:
		return false, nil
	default:
		row.Since = old.Since
		return false, state.Put(tx, row)
	}

	return true, state.Put(tx, row)
}

// covers reports whether an apply has tried everything that the apply with a problem had tried.
func covers(report model.ApplyReport, problem *model.SiteProblemRow) bool {
	return report.Site == problem.Site && (report.Part == "" || report.Part == problem.Part)
}

// endProblems deletes the problems that a successful apply has solved.
func endProblems(tx *state.Tx, orgID string, report model.ApplyReport) {
	for _, problem := range state.List[model.SiteProblemRow](tx, model.ObjectsOf(orgID)) {
		// No apply will ever succeed under a misspelled name. An uncommitted name is in no history, so its author counts.
		_, wasApplied := state.Get[model.SiteRow](tx, problem.Key())
		isFormerName := slices.Contains(report.FormerNames, problem.Site) ||
			(problem.Commit == "" && problem.Actor == tx.Actor())
		if covers(report, problem) || (!wasApplied && isFormerName) {
			state.Delete[model.SiteProblemRow](tx, problem.Key())
		}
	}
}

// makeRoomForProblem limits the problems of sites that were never applied, by deleting the oldest one.
func makeRoomForProblem(tx *state.Tx, orgID string) {
	var unapplied []*model.SiteProblemRow
	for _, problem := range state.List[model.SiteProblemRow](tx, model.ObjectsOf(orgID)) {
		if _, ok := state.Get[model.SiteRow](tx, problem.Key()); !ok {
			unapplied = append(unapplied, problem)
		}
	}

	if len(unapplied) >= maxSites {
		oldest := slices.MinFunc(unapplied, func(a, b *model.SiteProblemRow) int { return a.Updated.Compare(b.Updated) })
		state.Delete[model.SiteProblemRow](tx, oldest.Key())
	}
}

// Unblock ends the problem of an apply that has waited for an approval or for its time, and now runs without a client.
func Unblock(tx *state.Tx, orgID string, doc model.SiteRequest) {
	problem, ok := state.Get[model.SiteProblemRow](tx, model.SiteKey(orgID, doc.Site))
	if ok && problem.State == model.ApplyBlocked && (problem.Commit == "" || problem.Commit == doc.Commit) {
		state.Delete[model.SiteProblemRow](tx, problem.Key())
	}
}
