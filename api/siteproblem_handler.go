package api

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxReportedText is how many bytes of a reported text are searched for secrets. Far fewer are stored.
const maxReportedText = 64 << 10

func siteProblemEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"sites.problems.list": reading(model.PermView, noSecrets, listSiteProblems),
		"sites.report": {
			need:      model.PermEdit,
			secrets:   noSecrets,
			body:      objectBody,
			overQuota: true, // a quota may be the reason for the problem
			repeats:   true,
			write:     withBody(reportApply),
		},
	}
}

func listSiteProblems(_ *call, r state.Reader, at scope) (any, error) {
	// A reason was written for whoever applied the site, so it may describe any host or rendered file.
	showsReasons := at.grants.Everywhere().Has(model.PermSecrets)

	var problems []model.SiteProblem
	for _, row := range state.List[model.SiteProblemRow](r, model.ObjectsOf(at.org.ID)) {
		problem := row.SiteProblem
		if !showsReasons {
			problem.Reason = ""
			problem.Part = ""
		}

		problems = append(problems, problem)
	}

	return list(problems), nil
}

func reportApply(c *call, tx *state.Tx, at scope, report model.ApplyReport) (_ any, err error) {
	state.Admit(tx, at.org.ID)
	if report.Reason != "" {
		report.Reason = at.maskKnownSecrets(tx.Untracked(), []string{model.CutText(report.Reason, maxReportedText)})[0]
	}

	c.summary, err = siteOrganization(c, tx.Before(), at, c.caller).Report(tx, report)
	return nil, err
}
