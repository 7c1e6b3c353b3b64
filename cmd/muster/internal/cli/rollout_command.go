package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// rolloutCommand declares "muster rollout".
func rolloutCommand() command {
	control := func(verb, short, long string) command {
		return command{
			use:   verb + " [ID]",
			short: short,
			long:  short + ".\n" + long,
			route: "rollouts." + verb,
			waits: waitsForRollout,
			run:   func(s *session) error { return controlRollout(s, verb) },
		}
	}

	pause := control("pause", "Pause a rollout until you resume it", "Hosts that have already started finish "+
		"their change.")
	pause.waits = waitsNot
	retry := control("retry", "Retry a rollout on the hosts where it failed",
		`If the rollout has stopped, it continues with its other hosts, in its own waves, as soon as
the failed hosts have succeeded.`)
	retry.flags = func(f *pflag.FlagSet) {
		f.Bool("skip", false, "continue the run of a workflow without what has failed, or without the host that it waits for")
	}

	cancel := control("cancel", "Cancel a rollout on the hosts that have not started",
		`The rollout's revisions are removed from the desired state. Hosts that already have them keep them
until you run muster revert. You can't cancel a revision that has been released, but you can revert
it.`)
	cancel.flags = func(f *pflag.FlagSet) { f.Bool("kill", false, "also kill the commands that are running") }
	return command{
		use:   "rollout",
		short: "Follow, pause, retry and cancel changes as they reach hosts",
		long: `Follow and control rollouts. A rollout delivers one change, such as a new setting or a patch run, to
all the hosts that it affects. Commands that change hosts start one automatically.

To limit the risk, pass these flags to the command that makes the change:

  --canary HOST       change this host first, and stop if it fails
  --batch SIZE        change the hosts in waves, like serial in Ansible
  --max-failures N    stop starting new waves when N hosts have failed
  --check COMMAND     run a health check on each host after the change

Each wave starts when the previous wave has finished. Hosts that are offline or paused join a later
wave. To undo a rollout, run muster revert.

You can usually omit ID. The commands show, hosts and output then use the newest rollout, and retry
uses the newest rollout with failed hosts. The commands pause, resume and cancel need an ID only if
they could apply to several rollouts.`,
		example: `  muster setting set nginx_connections=2048 --role web --canary web1 --batch 25%
  muster rollout show
  muster rollout retry`,
		plural: "rollouts",
		sub: []command{
			{
				use:      "list",
				short:    "List rollouts, newest first",
				run:      listRollouts,
				flags:    rolloutFilterFlags,
				aliases:  []string{"history"},
				variants: []command{listChangesVariant()},
				example:  "  muster rollout list --since yesterday --until today\n  muster rollout list --state open --env Prod",
			},
			{
				use:      "show [ID]",
				short:    "Show a rollout's progress and errors, and what it is waiting for",
				run:      showRollout,
				waits:    waitsOnRequest,
				aliases:  []string{"status"},
				variants: []command{showChangeVariant()},
			},
			{
				use:   "hosts [ID]",
				short: "List a rollout's hosts and their results",
				run:   listRolloutHosts,
				flags: func(f *pflag.FlagSet) {
					f.String("state", "", "list only hosts in this `STATE`: pending, running, succeeded, failed, canceled or skipped")
				},
			},
			rolloutOutputCommand(),
			pause,
			retry.or(retryChangeVariant()),
			cancel.or(cancelChangeVariant()),
			dismissCommand(),
			control("resume", "Continue a paused or stopped rollout",
				`If the rollout stopped because of failures, its failure count starts again from zero. If the
remaining hosts would now receive something other than the original plan, review the new plan with
--dry-run, and accept it with --plan ID.`),
		},
	}
}

func rolloutFilterFlags(f *pflag.FlagSet) {
	f.String("since", "", "list only rollouts after this `TIME`, such as yesterday, 2026-01-31, 24h or 7d")
	f.String("until", "", "list only rollouts before this `TIME`")
	f.String("env", "", "list only rollouts that include a host in this `ENVIRONMENT`")
	pathFlag(f, "env")
	f.String("actor", "", "list only rollouts started by the user or API key with this `NAME`")
	f.String("state", "", "list only rollouts in this `STATE`: open, running, paused, stopped, succeeded, failed, "+
		"canceled, reverted or replaced")
	f.Int("limit", 100, "maximum `NUMBER` of rollouts to list; 0 lists all")
}

// listRollouts implements "muster rollout list".
func listRollouts(s *session) error {
	op, err := s.operation("rollouts.list", nil)
	if err != nil {
		return err
	}

	setPeriod(&op)
	all, err := readNewest[model.Rollout](s, op)
	if err != nil {
		return err
	}

	// Add the values of the FAILED and REVISIONS columns.
	items := make([]json.RawMessage, len(all))
	for i, ro := range all {
		item := struct {
			model.Rollout
			Failed  int    `json:"failed"`
			Summary string `json:"revisionSummary,omitempty"`
		}{Rollout: ro, Failed: ro.Counts.Failed}

		if !s.out.IsDocument() {
			item.Summary = rolloutRevisionsText(ro)
		}

		items[i] = model.ToJSON(item)
	}

	return s.printList(items, output.Columns("ID", "id", "TIME", "created", "USER", "actor", "HOSTS", "hosts",
		"FAILED", "failed", "STATE", "state", "REVISIONS", "revisionSummary", "DESCRIPTION", "description"))
}

// recentRollouts is how many of the newest rollouts a command considers, so that it never reads the whole history.
const recentRollouts = 100

// rolloutOp returns an operation on the result of chosenRollout, with the query parameters that flags specify.
func rolloutOp(s *session, route, verb string) (client.Op, error) {
	op := client.Op{Name: route}
	_, id, err := chosenRollout(s, verb)
	if err != nil {
		return op, err
	}

	err = s.fill(&op, []string{id})
	return op, err
}

// chosenRollout returns the rollout that the argument names. Without an argument, it picks the newest rollout that
// allows the action verb, or the newest of all if verb is "". If several rollouts allow an action other than "retry",
// the user must choose.
func chosenRollout(s *session, verb string) (org, id string, err error) {
	if org, err = s.organization(); err != nil {
		return "", "", err
	}

	if len(s.args) > 0 {
		return org, s.args[0], nil
	}

	recent, err := s.cl.ListRollouts(s.ctx, org, client.WithLimit(recentRollouts))
	if err != nil {
		return "", "", err
	}

	// Actions lists what the user can currently do with a rollout.
	recent = slices.DeleteFunc(recent, func(ro model.Rollout) bool {
		return verb != "" && !slices.Contains(ro.Actions, verb)
	})
	if len(recent) > 1 && verb != "" && verb != "retry" {
		return "", "", usagef("you can %s %d rollouts: specify an ID from muster rollout list --state open",
			verb, len(recent))
	}

	if len(recent) == 0 {
		return "", "", model.Errorf(model.Conflict, "there is no recent rollout that you can %s: see muster rollout list",
			cmp.Or(verb, "see"))
	}

	return org, recent[0].ID, nil
}

func controlRollout(s *session, verb string) error {
	op, err := rolloutOp(s, "rollouts."+verb, verb)
	if err != nil {
		return err
	}

	return s.callRollout(op)
}

// callRollout calls an operation that returns a rollout, and prints the rollout.
func (s *session) callRollout(op client.Op) error {
	ro, err := receive[model.Rollout](s, op)
	if err != nil {
		return err
	}

	s.namedRollout = true
	continuesRun := ro.Workflow != "" && (op.Name == "rollouts.retry" || op.Name == "rollouts.resume")
	if continuesRun && s.isWaiting {
		return s.followContinuedRun(op.Params["org"], ro)
	}

	if !s.out.IsTabular() {
		return s.out.PrintOne(model.ToJSON(ro),
			output.Columns("ID", "id", "STATE", "state", "HOSTS", "hosts", "DESCRIPTION", "description"))
	}

	heading := fmt.Sprintf("Rollout %s (%s): ", ro.ID, ro.Description)
	switch {
	case op.Name == "rollouts.cancel":
		// The rollout stays open until the leader has canceled each of its hosts.
		s.note("%s", output.OneLine(heading+"canceled"))
		noteAfterCancel(s, op.Params["org"], ro)
	case s.isWaiting:
		s.isDescribedByRollout = true
	default:
		s.note("%s", output.OneLine(heading+progressText(ro)))
		if ro.State == model.RolloutRunning {
			s.note("To follow the hosts: muster rollout show %s --follow", ro.ID)
		}
	}

	return nil
}

// startRollout is the send function of a command whose only result is a rollout.
func startRollout(s *session, op client.Op) error {
	s.reported = true // nothing is done until the rollout has succeeded
	return s.callRollout(op)
}

// noteAfterCancel says which hosts keep the revisions of a canceled rollout, and how to take the revisions off them.
func noteAfterCancel(s *session, org string, ro model.Rollout) {
	if ro.Counts.Running > 0 {
		s.note("  hosts that have started finish first: muster rollout show %s --follow", ro.ID)
	}

	if len(ro.Revisions) == 0 {
		return
	}

	// A host that has the oldest revision may lack the ones that joined it, but never the other way around.
	number := ro.Revisions[0]
	rev, err := s.cl.GetRevision(s.ctx, org, strconv.Itoa(number))
	if err != nil {
		s.note("  to see which hosts keep it: muster revision show %d", number)
		return
	}

	if rev.State != model.RevisionCanceled || rev.Have.Count == 0 {
		return
	}

	for _, line := range revisionHostLines(fmt.Sprintf("Hosts that keep the canceled revision %d", number), rev.Have) {
		s.note("%s", output.OneLine(line))
	}

	s.note("  to return them to the released state: muster revert %d --org %s", number,
		output.OneLine(model.ShellWord(org)))
	switch {
	case rev.Kind == model.RevisionPromotion:
		s.note("  its revisions are waiting again: correct them in the source environment, or the next promotion is refused")
	case rev.Commit != "":
		s.note("  revert the commit in Git too, or the next apply is refused")
	}
}

// progressText returns the state of a rollout and of its hosts in one line.
func progressText(ro model.Rollout) string {
	text := string(ro.State)
	if ro.Wave > 0 && ro.State.Open() {
		text += fmt.Sprintf(" at wave %d", ro.Wave)
	}

	n := ro.Counts
	text += fmt.Sprintf("; %d of %d hosts succeeded", n.Succeeded, ro.Hosts)
	words := []string{"failed", "running", "pending", "canceled", "skipped"}
	for i, count := range []int{n.Failed, n.Running, n.Pending, n.Canceled, n.Skipped} {
		if count > 0 {
			text += fmt.Sprintf(", %d %s", count, words[i])
		}
	}

	return strings.TrimSuffix(text+"; "+ro.Reason, "; ")
}

// noteNextSteps says what can be done about a rollout that needs attention. The outcome says how to retry it, because
// that depends on where it came from.
func (s *session) noteNextSteps(ro model.Rollout) {
	if !ro.State.Open() && ro.Counts.Failed == 0 {
		return
	}

	// A correction joins a rollout only until its revisions are released.
	mayRevert := slices.Contains(ro.Actions, "revert")
	isCorrectable := len(ro.Revisions) > 0 && !ro.Released && mayRevert
	verbs := slices.DeleteFunc(slices.Clone(ro.Actions), func(v string) bool { return v == "revert" || v == "retry" })
	switch {
	case ro.State == model.RolloutStopped && ro.Counts.Failed > 0 && isCorrectable:
		s.note("  if the change is wrong, correct the same setting or application; the failed hosts get that first")
	case len(verbs) > 0:
		s.note("  to control the rollout: muster rollout %s %s", strings.Join(verbs, "|"), ro.ID)
	}

	if mayRevert {
		s.note("  to undo it: muster revert %s", ro.ID)
	}
}

// notePausedRollouts lists the rollouts in the response to a restore.
func (s *session) notePausedRollouts(restored spec.Restored) {
	if len(restored.Paused) > 0 {
		s.note("these rollouts were open in the backup, and are paused; later changes of their hosts wait behind them:")
	}

	for _, ro := range restored.Paused {
		s.note("%s", output.OneLine(fmt.Sprintf("  muster rollout resume|cancel %s --org %s   # %s",
			ro.ID, model.ShellWord(ro.Organization), ro.Description)))
	}
}

// showRollout implements "muster rollout show". With --follow, it first waits for the rollout, prints it even if it
// failed, and returns its outcome.
func showRollout(s *session) error {
	// The empty verb selects the newest rollout if there is no ID.
	org, id, err := chosenRollout(s, "")
	if err != nil {
		return err
	}

	var outcome error
	if s.isWaiting {
		// The outcome of a mistyped ID would only be unknown.
		if _, err := s.cl.GetRollout(s.ctx, org, id); model.CodeOf(err) == model.NotFound {
			return err
		}

		s.rollout.Add(org, id)
		outcome = s.waitForHosts()
	}

	progress, err := s.cl.GetRollout(s.ctx, org, id)
	if err != nil {
		if outcome != nil {
			return outcome
		}

		return err
	}

	cols := output.Columns("ID", "id", "TIME", "created", "USER", "actor", "STATE", "state", "DESCRIPTION", "description")
	if err := s.out.PrintOne(model.ToJSON(progress), cols); err != nil {
		return err
	}

	// The wait has already printed the progress and the failures.
	if !s.out.IsTabular() || s.isWaiting {
		return outcome
	}

	result, err := s.cl.GetOutcome(s.ctx, org, client.WithRollout(id))
	if err != nil {
		return err
	}

	for _, line := range rolloutDetails(progress, result.Reasons) {
		if _, err := fmt.Fprintln(s.out.W, output.OneLine(line)); err != nil {
			return err
		}
	}

	s.noteNextSteps(progress.Rollout)
	return nil
}

// rolloutDetails returns the lines to print below a rollout's table: its progress, its waves (how many hosts are
// changed together), each cause of failures with its hosts, and what it is waiting for.
func rolloutDetails(p model.RolloutProgress, reasons []model.OutcomeReason) []string {
	lines := []string{"", progressText(p.Rollout)}
	if len(p.Revisions) > 0 {
		lines = append(lines, "revisions: "+rolloutRevisionsText(p.Rollout))
	}

	if p.Waves != (model.Waves{}) {
		lines = append(lines, wavesText(p.Waves, p.ByEnvironment))
	}

	for _, reason := range reasons {
		if reason.State == model.OutcomeFailed {
			lines = append(lines, reason.String())
		}
	}

	if p.State == model.RolloutRunning {
		for _, w := range p.Waiting {
			lines = append(lines, w.Environment+"/"+w.Host+" waits: "+w.Waiting)
		}
	}

	return lines
}

func listRolloutHosts(s *session) error {
	op, err := rolloutOp(s, "rollouts.hosts.list", "")
	if err != nil {
		return err
	}

	cols := output.Columns("HOST", "host", "ENVIRONMENT", "environment", "STATE", "state", "WAVE",
		"wave", "REASON", "reason", "FAILED", "failure.summary", "ERROR", "error")
	items, err := client.List[json.RawMessage](s.ctx, s.cl, op)
	if err != nil {
		return err
	}

	items, cols, err = s.withPatching(items, cols)
	if err != nil {
		return err
	}

	return s.printList(items, cols)
}
