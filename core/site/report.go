package site

import (
	"fmt"

	"github.com/muster-hq/muster/core/change/siterecord"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Report records how an apply has ended, and sends a notice about a new problem. It returns a sentence that describes
// the result, or an Invalid or Forbidden error.
func (org Organization) Report(tx *state.Tx, report model.ApplyReport) (summary string, err error) {
	if report.Site, err = siterecord.CheckReport(tx, org.Row.ID, report); err != nil {
		return "", err
	}

	// The server can't verify a report, so anyone else could hide a problem or invent one.
	recorded := Comparison{org: org, owners: readOwners(org.State, org.Row.ID, model.SiteRequest{Site: report.Site})}
	if !recorded.MayReplaceLastApply(org.Grants) {
		return "", model.Errorf(model.Forbidden,
			"you may not deploy all of site %s, so you can't report its state: ask an administrator for access", report.Site)
	}

	summary = describeResult(report.ApplyResult)
	isNew, err := siterecord.RecordResult(tx, org.Row.ID, report)
	if err != nil || !isNew {
		return summary, err
	}

	return summary, notify.Problem(tx, org.Row.ID, "site "+report.Site, summary+": see muster status")
}

// describeResult omits the reason, because logs and notices reach people who may not read it.
func describeResult(result model.ApplyResult) string {
	text := "the apply of site " + result.Site
	if result.Commit != "" {
		text += fmt.Sprintf(" (commit %.7s)", result.Commit)
	}

	switch result.State {
	case model.ApplyRefused:
		return text + " was refused"
	case model.ApplyBlocked:
		return text + " is blocked"
	default:
		return text + " has " + string(result.State)
	}
}
