package cli

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// A change is the part of a rollout that concerns one host: a numbered list of tasks for its agent. With --host, the
// subcommands of "muster rollout" act on a change. Their argument still names a rollout.

func changeHostFlag(f *pflag.FlagSet, help string) {
	f.String("host", "", help)
	pathFlag(f, "host")
	pathFlag(f, "env")
}

func listChangesVariant() command {
	return command{
		when: "host",
		run:  listChanges,
		flags: func(f *pflag.FlagSet) {
			changeHostFlag(f, "list the numbered changes of this `HOST` instead")
			f.String("state", "", "")
			f.String("since", "", "")
		},
	}
}

func showChangeVariant() command {
	return command{
		when:  "host",
		waits: waitsOnRequest,
		flags: func(f *pflag.FlagSet) {
			changeHostFlag(f, "show the tasks on this `HOST` instead; with --follow, wait until it has all its changes")
		},
		run: func(s *session) error {
			if s.isWaiting {
				return waitForHost(s)
			}

			return callForChange(s, command{route: "host.changes.show", send: showChange}, "", nil)
		},
	}
}

func retryChangeVariant() command {
	return command{
		when:  "host",
		route: "host.changes.retry",
		waits: waitsForRollout,
		run:   retryChange,
		flags: func(f *pflag.FlagSet) {
			changeHostFlag(f, "retry only the failed tasks on this `HOST`")
			f.Bool("skip-interrupted", false, "with --host, treat the interrupted task as done instead of running it again")
		},
	}
}

func cancelChangeVariant() command {
	return command{
		when:  "host",
		route: "host.changes.cancel",
		flags: func(f *pflag.FlagSet) {
			changeHostFlag(f, "cancel only the change on this `HOST` before its next task, or its automatic retry")
		},
		run: func(s *session) error {
			cancel := command{route: "host.changes.cancel", columns: append(changeColumns(), output.Columns("DONE", "done")...)}
			return callForChange(s, cancel, "pending ", func(c model.ChangeView) bool { return c.Pending() || c.RetryAt != "" })
		},
	}
}

func dismissCommand() command {
	return command{
		use:   "dismiss [ID]",
		short: "Dismiss a host's failed change, so that the host no longer counts as failed",
		long: `Delete a failed change from a host, so that the host no longer counts as failed. Without a rollout's
ID, it deletes the host's newest failed change.`,
		example: "  muster rollout dismiss --host web1\n  muster rollout dismiss k7qd2mxa --host web1",
		route:   "host.changes.delete",
		run: func(s *session) error {
			return callForChange(s, command{route: "host.changes.delete"}, "failed ", model.ChangeView.Failed)
		},
	}
}

func changeColumns() []output.Column {
	return output.Columns("NUMBER", "orderNum", "DESCRIPTION", "description")
}

// isNumber reports whether an argument is the number of a revision, and not the ID of a rollout.
func isNumber(argument string) bool {
	_, err := strconv.Atoi(argument)
	return err == nil
}

// callForChange calls the route of c for the newest change of --host that belongs to the rollout in the argument, if
// there is one, and that isCandidate accepts, which may be nil. adjective describes such changes in the error.
func callForChange(s *session, c command, adjective string, isCandidate func(model.ChangeView) bool) error {
	op, err := s.operation("host.changes.list", nil)
	if err != nil {
		return err
	}

	op.Query.Set("show_processed", "true")
	changes, err := client.List[model.ChangeView](s.ctx, s.cl.Direct(), op)
	if err != nil {
		return err
	}

	name := strings.Join(s.args, "")
	for _, change := range slices.Backward(changes) {
		if (name == "" || change.Rollout == name) && (isCandidate == nil || isCandidate(change)) {
			s.args = []string{strconv.Itoa(change.OrderNum)}
			return c.call(s)
		}
	}

	if name != "" {
		name = " in rollout " + name
	}

	return model.Errorf(model.NotFound, "host %s has no %schange%s: see muster rollout list --host %[1]s",
		op.Params["host"], adjective, name)
}

// retryChange implements "muster rollout retry --host".
func retryChange(s *session) error {
	retry := command{route: "host.changes.retry", columns: changeColumns(), waits: waitsForHost}
	if len(s.args) == 0 {
		return retryOldestFailure(s, retry)
	}

	if s.peek("skip-interrupted") == "true" {
		return callForChange(s, retry, "failed ", model.ChangeView.Failed)
	}

	// The rollout itself can also repeat what is not a change, such as a command or a health check.
	op, err := rolloutOp(s, "rollouts.retry", "retry")
	if err != nil {
		return err
	}

	if env := s.text("env"); env != "" {
		op.Query.Set("host", env+"/"+s.text("host"))
	}

	return s.callRollout(op)
}

// retryOldestFailure calls retry for the oldest change of --host that is still failed and was not canceled. An outcome
// asks for decisions in the same order, so the retry doesn't repeat a script that the user has yet to hear about. If
// there is no such change, it takes the newest change that has failed or was canceled.
func retryOldestFailure(s *session, retry command) error {
	host, err := flaggedHost(s)
	if err != nil {
		return err
	}

	for _, number := range slices.Sorted(slices.Values(host.Failed)) {
		change, err := s.cl.Direct().GetChange(s.ctx, host.Organization, host.Environment, host.Name, number)
		if err != nil {
			return err
		}

		if !change.Canceled {
			s.args = []string{strconv.Itoa(number)}
			return retry.call(s)
		}
	}

	return callForChange(s, retry, "failed ", model.ChangeView.Failed)
}

// flaggedHost returns the host that --host names.
func flaggedHost(s *session) (model.Host, error) {
	path := map[string]string{}
	if err := s.fillPath(path, []string{"org", "env", "host"}, nil); err != nil {
		return model.Host{}, err
	}

	return s.cl.Direct().GetHost(s.ctx, path["org"], path["env"], path["host"], client.WithObfuscate(true))
}

// listChanges implements "muster rollout list --host". For tables and CSV, it adds a state of OK, PENDING or ERROR to
// each change.
func listChanges(s *session) error {
	if state := s.text("state"); state != "" && state != "open" {
		return usagef("--state can only be open when you pass --host: omit --state to list all changes")
	}

	op, err := s.operation("host.changes.list", nil)
	if err != nil {
		return err
	}

	since, err := parseTime(s.text("since"), time.Now())
	if err != nil {
		return err
	}

	all := s.text("state") == ""

	// The server cannot filter by time, so request all changes and drop the older ones here.
	op.Query.Set("show_processed", fmt.Sprint(all))
	items, err := client.List[json.RawMessage](s.ctx, s.cl, op)
	items = slices.DeleteFunc(items, func(doc json.RawMessage) bool {
		created, err := time.Parse(spec.TimeFormat, output.Field(output.Parse(doc), "created"))
		return err == nil && created.Before(since)
	})

	for i := 0; i < len(items) && (s.out.IsTabular() || s.out.Format == output.CSV) && err == nil; i++ {
		var change model.ChangeView
		if err = json.Unmarshal(items[i], &change); err != nil {
			return fmt.Errorf("reading a change: %w", err)
		}

		state := "OK"
		if change.Pending() {
			state = "PENDING"
		} else if change.Failed() {
			state = "ERROR"
		}

		doc, _ := output.Parse(items[i]).(map[string]any) // it was decoded just now
		doc["state"] = state
		doc["tasks"] = len(change.Tasks)
		items[i], err = json.Marshal(doc)
	}

	if err != nil {
		return err
	}

	cols := output.Columns("NUMBER", "orderNum", "ROLLOUT", "rollout", "TIME", "created", "USER", "actor",
		"STATE", "state", "DESCRIPTION", "description", "CAUSE", "cause")
	isWaiting := func(doc json.RawMessage) bool { return output.Field(output.Parse(doc), "waiting") != "" }
	if !all || slices.ContainsFunc(items, isWaiting) {
		cols = append(cols, output.Columns("WAITS", "waiting")...)
	}

	return s.printList(items, cols)
}

// showChange prints a change. A table is followed by the change's tasks, each with its error or its reason for waiting.
func showChange(s *session, op client.Op) error {
	whole, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	cols := output.Columns("NUMBER", "orderNum", "TIME", "created", "USER", "actor", "CAUSE", "cause",
		"DESCRIPTION", "description")
	if retry := output.Columns("NEXT RETRY", "retryAt"); output.Field(output.Parse(whole), retry[0].Field) != "" {
		cols = append(cols, retry...)
	}

	err = s.out.PrintOne(whole, cols)
	if err != nil || !s.out.IsTabular() {
		return err
	}

	_, _ = fmt.Fprintln(s.out.W)
	var doc struct {
		Tasks []json.RawMessage `json:"tasks"`
	}
	if err := json.Unmarshal(whole, &doc); err != nil {
		return fmt.Errorf("reading the change: %w", err)
	}

	// A task has either an error or a reason for waiting, so the two share the REASON column.
	for i := range doc.Tasks {
		task, _ := output.Parse(doc.Tasks[i]).(map[string]any)
		if why, ok := task["waiting"]; ok {
			task["error"] = why
			if doc.Tasks[i], err = json.Marshal(task); err != nil {
				return err
			}
		}
	}

	return s.printList(doc.Tasks,
		output.Columns("TASK", "orderNum", "STATUS", "status", "APPLICATION", "application", "DESCRIPTION", "description",
			"REASON", "error"))
}

// waitForHost implements "muster rollout show --host --follow". It waits until the host has no pending change, and
// returns the outcome of its present state, apart from drift.
func waitForHost(s *session) error {
	if len(s.args) > 0 {
		return usagef("--follow waits for either a rollout or a host: omit the ID or --host")
	}

	host, err := flaggedHost(s)
	if err != nil {
		return err
	}

	// The ID still selects the host if it is renamed during the wait.
	selector := model.Term("id", host.UUID)
	s.expect(host.Organization, model.OutcomeScope{Selector: selector, DriftBefore: model.IgnoreDrift()})
	return s.waitForHosts()
}

// noteFailures prints the errors of up to five failed tasks of a change. Tasks that were skipped because of an earlier
// failure are only counted in a summary line. If the change was undone as a whole, it prints that report.
func (s *session) noteFailures(change model.ChangeView) {
	const maxShown = 5
	failed := 0
	skipped := 0
	for _, task := range change.Tasks {
		if task.Status != model.TaskError || (task.Outcome == model.OutcomeUndone && !task.UndoReport) {
			continue
		}

		if task.UndoReport { // the report is about the whole change
			for line := range strings.SplitSeq(task.Error, "\n") {
				s.note("change %d: %s", change.OrderNum, output.OneLine(line))
			}

			return
		}

		if failed > 0 && task.Outcome == model.OutcomeSkipped {
			skipped++
			continue
		}

		failed++
		if failed <= maxShown {
			s.note("change %d, task %d, %s", change.OrderNum, task.OrderNum,
				output.OneLine(withApplication(task.Description, task.Application)+": "+task.Error))
		}
	}

	if failed > maxShown {
		s.note("change %d: and %d more; muster rollout show --host HOST lists all tasks", change.OrderNum, failed-maxShown)
	}

	if skipped > 0 {
		s.note("change %d: later tasks that were skipped: %d", change.OrderNum, skipped)
	}

	if change.RetryAt != "" {
		s.note("change %d: Muster will retry it at %s", change.OrderNum, change.RetryAt)
	}
}
