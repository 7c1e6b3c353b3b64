package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
	"github.com/muster-hq/muster/internal/slicesx"
)

// reportStored handles the error that says that a request was stored to wait for approval or for its time. It prints
// the request and the next steps, and returns an error with the status exitWaitOver. It returns other errors unchanged.
func (s *session) reportStored(err error) error {
	stored, ok := errors.AsType[*client.StoredError](err)
	if !ok {
		return err
	}

	req := stored.Request
	if !s.out.IsTabular() {
		if err := s.out.PrintOne(model.ToJSON(req), requestColumns()); err != nil {
			return err
		}
	}

	s.note("%s", output.OneLine(fmt.Sprintf("Nothing has changed yet: request %s (%s) is waiting for %s", req.ID,
		req.Description, awaitedBy(req))))
	for _, reason := range req.Reasons {
		s.note("  %s", output.OneLine(reason))
	}

	if req.State == model.RequestWaiting {
		s.note("  another person reviews it with muster approval show %s, and runs muster approval approve %[1]s", req.ID)
	}

	s.note("  to follow it: muster approval show %s --follow; to withdraw it: muster approval cancel %[1]s", req.ID)
	return &statusError{status: exitWaitOver, err: err, printed: true}
}

// awaitedBy says what an open request is waiting for.
func awaitedBy(req model.StoredRequest) string {
	switch {
	case req.State == model.RequestWaiting:
		return "approval"
	case req.At != "":
		return "its time, " + output.ReadableTime(req.At)
	}

	return "earlier requests or a maintenance window"
}

func requestColumns() []output.Column {
	return output.Columns("ID", "id", "TIME", "created", "USER", "actor", "STATE", "state", "AT", "at",
		"HOSTS", "hosts", "DESCRIPTION", "description")
}

func approvalCommand() command {
	return command{
		use:    "approval",
		short:  "Approve, reject or cancel changes that are waiting for approval or scheduled",
		plural: "approvals",
		example: "  muster approval list --state open\n" +
			"  muster approval show 3f9a1c07b2e4\n" +
			"  muster approval approve 3f9a1c07b2e4",
		sub: []command{
			{
				use:     "list",
				short:   "List the requests that need approval or are scheduled, and past requests",
				route:   "requests.list",
				list:    true,
				columns: requestColumns(),
				example: "  muster approval list --state open",
				flags: func(f *pflag.FlagSet) {
					f.String("state", "", "only "+strings.Join(spec.RequestStates(), ", "))
				},
			},
			{
				use:   "show ID",
				short: "Show a request with its plan",
				route: "requests.show",
				run:   inOrganization(showRequest),
				waits: waitsOnRequest,
			},
			{
				use:   "approve ID",
				short: "Approve another person's request, so that it runs",
				run:   inOrganization(approveRequest),
				waits: waitsItself,
				long: `Approve another person's request. You need the permissions to make the same request yourself, and
API keys can't approve.

The request runs with the permissions of the person who made it. It runs only if its plan still
matches the plan that muster approval show prints.`,
				example: "  muster approval show 3f9a1c07b2e4\n  muster approval approve 3f9a1c07b2e4",
				route:   "requests.approve",
			},
			{
				use:   "reject ID",
				short: "Reject another person's request",
				run:   inOrganization(rejectRequest),
				flags: func(f *pflag.FlagSet) { f.String("reason", "", "`TEXT` that tells the requester why you rejected it") },
				route: "requests.reject",
			},
			{
				use:   "cancel ID",
				short: "Cancel your own request before it runs",
				route: "requests.withdraw",
				run:   inOrganization(withdrawRequest),
			},
		},
	}
}

// showRequest prints a stored request with its plan, or follows it if --follow is set.
func showRequest(s *session, org string) error {
	req, err := s.cl.GetStoredRequest(s.ctx, org, s.args[0])
	if err != nil {
		return err
	}

	if s.isWaiting {
		return followRequest(s, org, req)
	}

	if err := s.out.PrintOne(model.ToJSON(req), requestColumns()); err != nil || !s.out.IsTabular() {
		return err
	}

	_, err = io.WriteString(s.out.W, requestDetails(&req))
	if len(req.Actions) > 0 {
		s.note("  next: muster approval %s %s", strings.ReplaceAll(strings.Join(req.Actions, "|"), "withdraw", "cancel"),
			req.ID)
	}

	return err
}

// requestDetails formats a stored request for the person who reviews it: why it is waiting, its outcome so far, the
// command or script that it would run, its source, and its plan.
func requestDetails(req *model.StoredRequest) string {
	var b strings.Builder
	lines := append([]string{""}, req.Reasons...)
	add := func(title, value string) {
		if value != "" {
			lines = append(lines, title+value)
		}
	}

	add("approved by: ", req.Approver)
	add("rollout: ", strings.Join(req.Rollouts, ", "))
	add("", req.Error)
	add("no plan: ", req.PlanError)
	if req.State.Open() {
		add("expires: ", req.Expires)
	}

	if c := req.Command; c != nil {
		words := slicesx.Map(c.Argv, model.ShellWord)

		add("arguments: ", strings.Join(words, " "))
		add("as: ", c.As)
		for line := range strings.Lines(c.Script) {
			lines = append(lines, "script: "+strings.TrimSuffix(line, "\n"))
		}
	}

	for _, line := range lines {
		b.WriteString(output.OneLine(line) + "\n")
	}

	if req.Source != nil {
		writeRequestSource(&b, req.Source)
	}

	if req.Plan != nil {
		b.WriteString("\n")
		writePlan(&b, req.Plan)
	}

	return b.String()
}

// writeRequestSource writes the diff of everything that a stored request edits or promotes.
func writeRequestSource(b *strings.Builder, source *model.RequestSource) {
	if len(source.Authors) > 0 {
		b.WriteString(output.OneLine("written by: "+strings.Join(source.Authors, ", ")) + "\n")
	}

	if len(source.Objects) > 0 {
		b.WriteString("\n")
	}

	for _, object := range source.Objects {
		writeRevisionObject(b, object)
	}

	if source.MoreObjects > 0 {
		fmt.Fprintf(b, "and %d more changes that are not shown\n", source.MoreObjects)
	}
}

// showBeforeApproval prints what the request in the argument would do, so that the approver has a record of it.
func showBeforeApproval(s *session, org string) error {
	req, err := s.cl.GetStoredRequest(s.ctx, org, s.args[0])
	if err != nil || !slices.Contains(req.Actions, "approve") {
		return err // if the caller may not approve, the approval itself says why
	}

	_, err = io.WriteString(s.out.W, output.OneLine(req.Description+", requested by "+req.Actor)+requestDetails(&req))
	return err
}

func approveRequest(s *session, org string) error {
	if s.out.IsTabular() {
		if err := showBeforeApproval(s, org); err != nil {
			return err
		}
	}

	req, err := s.cl.ApproveStoredRequest(s.ctx, org, s.args[0])
	if err != nil {
		return err
	}

	if s.isWaiting || req.State == model.RequestFailed {
		return followRequest(s, org, req)
	}

	return printRequest(s, req)
}

func rejectRequest(s *session, org string) error {
	var opts []client.Option
	if reason := s.text("reason"); reason != "" {
		opts = append(opts, client.WithReason(reason))
	}

	req, err := s.cl.RejectStoredRequest(s.ctx, org, s.args[0], opts...)
	if err != nil {
		return err
	}

	return printRequest(s, req)
}

func withdrawRequest(s *session, org string) error {
	req, err := s.cl.WithdrawStoredRequest(s.ctx, org, s.args[0])
	if err != nil {
		return err
	}

	return printRequest(s, req)
}

func printRequest(s *session, req model.StoredRequest) error {
	if !s.out.IsTabular() {
		return s.out.PrintOne(model.ToJSON(req), requestColumns())
	}

	result := string(req.State)
	if req.State == model.RequestScheduled {
		result = "approved; it has not run yet" + map[bool]string{true: ", and runs at " + req.At}[req.At != ""]
	}

	s.note("%s", output.OneLine(fmt.Sprintf("Request %s (%s): %s", req.ID, req.Description, result)))
	if !s.isWaiting {
		s.namedRollout = true
		for _, id := range req.Rollouts {
			s.note("  to follow its hosts: muster rollout show %s --follow", id)
		}
	}

	return nil
}

// followRequest waits until a request that the server stored for approval or for a scheduled time has run. It then
// follows the run or rollout that the request started. It returns an error if the request ended without
// running.
func followRequest(s *session, org string, req model.StoredRequest) error {
	if req.State.Open() {
		s.note("request %s is %s", req.ID, req.State)
		err := s.waitShownBy("muster approval show "+req.ID, func(ctx context.Context) error {
			return pollRequest(ctx, s, org, &req)
		})
		if err != nil {
			return err
		}
	}

	if req.State != model.RequestDone {
		message := fmt.Sprintf("request %s was not run (%s): %s", req.ID, req.State, req.Error)
		return errors.New(output.OneLine(strings.TrimSuffix(message, ": ")))
	}

	if req.Run != "" {
		return (&runFollower{s: s, org: org, name: req.Workflow, id: req.Run}).follow()
	}

	if err := printRequest(s, req); err != nil || len(req.Rollouts) == 0 {
		return err
	}

	s.rollout.Add(org, req.Rollouts...)
	return s.waitForHosts()
}

// pollRequest updates *req until the request is no longer open. It keeps polling while the cluster is unreachable.
func pollRequest(ctx context.Context, s *session, org string, req *model.StoredRequest) error {
	var watch blockedWatch
	for req.State.Open() {
		if !sleep.For(ctx, pollInterval) {
			return context.Cause(ctx)
		}

		// An approved request normally starts within a moment. One that doesn't may wait for days.
		if s.verb == "approve" && watch.givesUp(true) {
			return unfinishedf("request %s is approved, but waits for %s: see muster approval show %[1]s --follow",
				req.ID, awaitedBy(*req))
		}

		// Use the list, because the server computes a plan each time it shows a single request.
		all, err := s.cl.ListStoredRequests(ctx, org)
		i := slices.IndexFunc(all, func(r model.StoredRequest) bool { return r.ID == req.ID })
		switch {
		case i >= 0:
			*req = all[i]
		case ctx.Err() != nil || exitStatus(err) == exitUnreachable:
			continue
		case err != nil:
			return err
		default:
			return model.Errorf(model.NotFound, "request %s was deleted", req.ID)
		}
	}

	return nil
}
