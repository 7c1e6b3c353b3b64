package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// review decides which of a command's requests the user must confirm.
type review struct {
	alwaysAsks bool   // otherwise it asks only before a surprise: see reviewRequest
	showsPlan  bool   // the plan is shown even with --yes
	question   string // replaces the question that is derived from the request
	isManual   bool   // the command calls confirmPlan itself
	isDone     bool   // a plan has been accepted
}

// alwaysAsks reports whether the command needs confirmation, whichever hosts it changes.
func (c command) alwaysAsks() bool {
	return c.asks || (c.name() == "delete" && c.access == asUser)
}

// mayAsk reports whether the command's requests are reviewed.
func (c command) mayAsk() bool { return c.alwaysAsks() || c.waits == waitsForAll }

// beginReview makes the session's client pass its mutating requests to reviewRequest, so that a command cannot forget
// to ask.
func (c command) beginReview(s *session) {
	s.review = review{alwaysAsks: c.alwaysAsks(), showsPlan: c.asks}
	if c.mayAsk() && s.cl != nil {
		s.cl = s.cl.Reviewed(s.reviewRequest)
	}
}

// needsNoReview reports whether the command changes nothing, or its plan has been accepted already.
func (s *session) needsNoReview() bool {
	return s.review.isDone || s.peek("dry-run") == "true" || s.peek("plan") != ""
}

// reviewRequest implements client.Reviewer. Any command asks before it changes hosts in several environments, or
// uninstalls applications as a side effect.
func (s *session) reviewRequest(op client.Op, try func() (*model.Plan, error)) (planID string, err error) {
	// Labels, environments and selectors decide which roles a host has.
	mayUninstall := op.Name == "hosts.update" || op.Name == "roles.update"
	switch {
	case s.review.isManual, s.needsNoReview(), s.on("yes") && !s.review.showsPlan:
		return "", nil
	case !s.review.alwaysAsks && !mayUninstall && !s.mayReachSeveralEnvironments(op):
		return "", nil
	}

	plan, err := try()
	if model.CodeOf(err) == model.TooLarge { // the request itself may continue in the background
		err = nil
	}

	if err != nil {
		return "", err
	}

	plan = cmp.Or(plan, &model.Plan{Untried: "there is no plan"})
	question := "This changes hosts in " + someHosts(plan.Environments) + "."
	switch {
	case s.review.alwaysAsks:
		question = "This will " + s.verb + " " + objectOf(routeNamed(op.Name, op.Level), op.Params, "") + "."
	case uninstallText(plan, mayUninstall) != "":
		question = uninstallText(plan, mayUninstall)
	case len(plan.Environments) < 2:
		return "", nil
	}

	var b strings.Builder
	if plan.Untried == "" {
		writePlan(&b, plan)
	}

	return s.confirmPlan(b.String(), cmp.Or(s.review.question, question), plan.ID)
}

// uninstallText says which applications a plan uninstalls from which hosts, or returns "" if it is known to uninstall
// none. A plan describes only its first hosts. mayUninstall says whether the request could take the others out of a
// role.
func uninstallText(plan *model.Plan, mayUninstall bool) string {
	var applications, hosts []string
	for _, host := range plan.Hosts {
		if len(host.Uninstalls) > 0 {
			applications = model.Union(applications, host.Uninstalls)
			hosts = append(hosts, host.Environment+"/"+host.Host)
		}
	}

	isPartial := plan.LeftOut > 0 || plan.NoAccessToAllResources || plan.Untried != ""
	text := "This uninstalls " + someHosts(applications) + " from " + someHosts(hosts)
	switch {
	case len(hosts) > 0 && isPartial:
		return text + ", and possibly from hosts that the plan doesn't show."
	case len(hosts) > 0:
		return text + "."
	case mayUninstall && isPartial:
		return "This may uninstall applications from hosts that the plan doesn't show, if they leave a role."
	}

	return ""
}

// mayReachSeveralEnvironments reports whether a request needs a dry run to find out where it changes hosts.
func (s *session) mayReachSeveralEnvironments(op client.Op) bool {
	if op.Params["org"] == "" || op.Params["env"] != "" {
		return false
	}

	environments, err := s.cl.ListEnvironments(s.ctx, op.Params["org"], client.WithObfuscate(true))
	return err != nil || len(environments) > 1
}

// confirmPlan shows a plan and asks for confirmation, unless --yes is set. If it has asked, it returns planID. The
// request must then be bound to that ID, so that the server does what the user has seen or nothing.
func (s *session) confirmPlan(plan, question, planID string) (string, error) {
	if s.needsNoReview() {
		return "", nil
	}

	if s.on("yes") {
		s.review.isDone = true
		s.showPlan(plan)
		return "", nil
	}

	err := s.confirm("yes", strings.TrimPrefix(plan+"\n", "\n")+output.OneLine(question))
	if errors.Is(err, errNoTerminal) && planID != "" && s.cmd.Flags().Lookup("plan") != nil {
		err = fmt.Errorf("%w, or --plan %s to do exactly what is shown", err, planID)
	}

	s.review.isDone = err == nil
	return planID, err
}

// showPlan prints a plan that needs no answer to standard error.
func (s *session) showPlan(plan string) {
	if plan != "" && s.out.IsTabular() && s.peek("quiet") != "true" {
		_, _ = io.WriteString(s.cmd.ErrOrStderr(), plan+"\n") // an error cannot be reported
	}
}
