package cli

import (
	"cmp"
	"errors"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
)

// reportApply tells the server how "muster apply" has ended, for muster status and notifications. The server can't
// know that otherwise: it never sees an invalid site, and it refuses the others during a dry run.
func reportApply(s *session, applyErr error) {
	result, ok := applyResult(s, applyErr)
	if !ok {
		return
	}

	hasWaited := isSuccess(applyErr) && s.peek("detach") != "true"
	switch err := sendApplyReport(s, result, hasWaited); {
	case err == nil:
	case exitStatus(err) == exitNotAllowed, model.CodeOf(err) == model.NotFound:
		// The applies of someone who may not deploy say nothing about the site, and a new organization has no status.
	default:
		s.warn("muster status won't show the result of this apply: %s", output.OneLine(err.Error()))
	}
}

// applyResult returns the state and the reason for the error of an apply. It returns false if the error says nothing
// about the site.
func applyResult(s *session, err error) (model.ApplyResult, bool) {
	switch status := exitStatus(err); {
	case s.peek("dry-run") == "true", s.ctx.Err() != nil, status == exitUnreachable:
		return model.ApplyResult{}, false
	case isSuccess(err), errors.Is(err, errTimeout) && s.isSoaking && s.unfinished == nil: // a soak is deliberate
		return model.ApplyResult{State: model.ApplySucceeded}, true
	case s.siteMistake != "":
		return model.ApplyResult{State: model.ApplyRefused, Reason: s.siteMistake}, true
	case status == exitUsage: // a wrong flag, or a declined prompt
		return model.ApplyResult{}, false
	case status == exitTasksFailed:
		return model.ApplyResult{State: model.ApplyFailed, Reason: err.Error()}, true
	case status == exitWaitOver:
		return model.ApplyResult{State: model.ApplyBlocked, Reason: err.Error()}, true
	}

	return model.ApplyResult{State: model.ApplyRefused, Reason: err.Error()}, true
}

// mistakeReason describes an error from reading a site. It keeps only the position, because the message may quote a
// secret that the server doesn't know yet, and so can't mask.
func mistakeReason(dir string, err error) string {
	problem := "the site cannot be read"
	message := strings.TrimPrefix(err.Error(), path.Clean(dir)+"/")
	if position := regexp.MustCompile(`^[^:]+:\d+`).FindString(message); position != "" {
		problem += " because of " + position
	}

	return problem + ": see the output of the apply, or run muster plan"
}

// sendApplyReport sends a result. hasWaited says that a successful apply has seen its hosts finish.
func sendApplyReport(s *session, result model.ApplyResult, hasWaited bool) error {
	// Most applies succeed, and have no problem to end.
	if result.State == model.ApplySucceeded {
		problems, err := s.cl.ListSiteProblems(s.ctx, s.org)
		if err != nil || len(problems) == 0 {
			return err
		}

		// A command that detaches, or times out during a soak, knows only that the site was accepted.
		isOnHosts := func(p model.SiteProblem) bool { return p.Site == s.expected.Site && p.State != model.ApplyRefused }
		if !hasWaited && slices.ContainsFunc(problems, isOnHosts) {
			return nil
		}
	}

	dir := s.siteArgument()
	checkout, err := sitedir.OpenCheckout(s.ctx, dir)
	if err != nil {
		return nil //nolint:nilerr // the apply has failed with the same error
	}

	report := model.ApplyReport{ApplyResult: result, FormerNames: checkout.FormerNames(s.ctx)}
	if !sitedir.IsSite(dir) && len(report.FormerNames) == 0 {
		return nil // the command ran in the wrong directory
	}

	site, org := checkout.GuessNames()
	report.Site = cmp.Or(s.expected.Site, site)
	report.Commit = checkout.Head(s.ctx)
	if env := s.peek("hotfix"); env != "" {
		report.Part = "--hotfix " + env
	} else if only := s.list("only"); len(only) > 0 {
		report.Part = "--only " + strings.Join(only, ",")
	}

	// An API key belongs to one organization, even if the site has misspelled its name.
	org = cmp.Or(s.org, s.peek("org"), org, s.env("MUSTER_ORG"), s.defaultsLogin().Organization)
	if org == "" || s.hasAPIKey() {
		if org, err = s.onlyOrganization(); err != nil {
			return err
		}
	}

	return s.cl.Direct().ReportApply(s.ctx, org, report)
}
