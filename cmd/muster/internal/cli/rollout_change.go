package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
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
// subcommands of "muster rollout" act on a change. Their argument still names a rollout, and only --change takes the
// number of a change.

func changeHostFlag(f *pflag.FlagSet, help string) {
	f.String("host", "", help)
	pathFlag(f, "host")
	pathFlag(f, "env")
}

func changeNumberFlag(f *pflag.FlagSet) {
	f.String("change", "", "with --host, use the change with this `NUMBER` from muster rollout list --host, instead of ID")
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
			changeHostFlag(f, "show the tasks on this `HOST` instead")
			changeNumberFlag(f)
		},
		run: func(s *session) error {
			if s.isWaiting {
				return waitForChanges(s)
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
			changeNumberFlag(f)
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
			changeNumberFlag(f)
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
ID or --change, it deletes the host's newest failed change.`,
		example: "  muster rollout dismiss --host web1\n  muster rollout dismiss --host web1 --change 7",
		flags:   changeNumberFlag,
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

// changeNumber returns the number in --change. Otherwise it picks the newest change of --host that belongs to the
// rollout in the argument, if there is one, and that isCandidate accepts, which may be nil. adjective describes such
// changes in the error.
func changeNumber(s *session, adjective string, isCandidate func(model.ChangeView) bool) (string, error) {
	name := strings.Join(s.args, "")
	switch number := s.text("change"); {
	case number == "":
	case name != "":
		return "", usagef("specify a rollout or --change, not both: see %s --help", s.cmd.CommandPath())
	case !isNumber(number):
		return "", usagef("--change %q is not a number: use one from muster rollout list --host HOST", number)
	default:
		return number, nil
	}

	op := client.Op{Name: "host.changes.list"}
	if err := s.fill(&op, nil); err != nil {
		return "", err
	}

	op.Query.Set("show_processed", "true")
	changes, err := client.List[model.ChangeView](s.ctx, s.cl.Direct(), op)
	if err != nil {
		return "", err
	}

	for _, change := range slices.Backward(changes) {
		if (name == "" || change.Rollout == name) && (isCandidate == nil || isCandidate(change)) {
			return strconv.Itoa(change.OrderNum), nil
		}
	}

	if name != "" {
		name = " in rollout " + name
	}

	return "", model.Errorf(model.NotFound,
		"host %s has no %schange%s: see muster rollout list --host %[1]s, and pass a number from there with --change",
		op.Params["host"], adjective, name)
}

// callForChange calls the route of c for the change that changeNumber finds.
func callForChange(s *session, c command, adjective string, isCandidate func(model.ChangeView) bool) error {
	number, err := changeNumber(s, adjective, isCandidate)
	if err != nil {
		return err
	}

	s.args = []string{number}
	return c.call(s)
}

// retryChange implements "muster rollout retry --host".
func retryChange(s *session) error {
	if len(s.args) == 0 || s.peek("change") != "" || s.peek("skip-interrupted") == "true" {
		retry := command{route: "host.changes.retry", columns: changeColumns(), waits: waitsForHost}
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

// listChanges implements "muster rollout list --host". For tables and CSV, it adds a state of OK, PENDING or ERROR to
// each change.
func listChanges(s *session) error {
	if state := s.text("state"); state != "" && state != "open" {
		return usagef("--state can only be open when you pass --host: omit --state to list all changes")
	}

	op := client.Op{Name: "host.changes.list"}
	if err := s.fill(&op, nil); err != nil {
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

	cols := output.Columns("NUMBER", "orderNum", "TIME", "created", "USER", "actor", "STATE", "state",
		"DESCRIPTION", "description", "CAUSE", "cause")
	isWaiting := func(doc json.RawMessage) bool { return output.Field(output.Parse(doc), "waiting") != "" }
	if !all || slices.ContainsFunc(items, isWaiting) {
		cols = append(cols, output.Columns("WAITS", "waiting")...)
	}

	return s.printList(items, cols)
}

// showChange prints a change. A table is followed by the change's tasks, each with its error or its reason for waiting.
func showChange(s *session, op client.Op) error {
	var whole json.RawMessage
	if err := s.cl.Call(s.ctx, op, &whole); err != nil {
		return err
	}

	cols := output.Columns("NUMBER", "orderNum", "TIME", "created", "USER", "actor", "CAUSE", "cause",
		"DESCRIPTION", "description")
	if retry := output.Columns("NEXT RETRY", "retryAt"); output.Field(output.Parse(whole), retry[0].Field) != "" {
		cols = append(cols, retry...)
	}

	err := s.out.PrintOne(whole, cols)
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

// waitForChanges implements "muster rollout show --host --follow". It waits for the selected change and all
// later ones. By default it starts at the first pending change, so that old failures don't fail the command.
func waitForChanges(s *session) error {
	op := client.Op{Name: "host.changes.list"}
	err := s.fill(&op, nil)
	if err != nil {
		return err
	}

	// Keep following the same host, even if it is renamed during the wait.
	op.Params, err = s.cl.PinHost(s.ctx, op.Params)
	if err != nil {
		return err
	}

	var after int
	isFirstKnown := true
	if len(s.args) > 0 || s.peek("change") != "" {
		number, err := changeNumber(s, "", nil)
		if err != nil {
			return err
		}

		after, _ = strconv.Atoi(number) // changeNumber has checked it
		after--
	} else {
		pending, err := client.List[model.ChangeView](s.ctx, s.cl, op)
		if err != nil {
			return err
		}

		isFirstKnown = len(pending) > 0
		if isFirstKnown {
			after = pending[0].OrderNum - 1
		} else if after, err = s.cl.LastChange(s.ctx, op.Params); err != nil {
			return err
		}
	}

	progress := "muster rollout list --host " + model.ShellWord(op.Params["env"]+"/"+op.Params["host"])
	return s.waitShownBy(progress, func(ctx context.Context) error {
		return followChanges(ctx, s, op.Params, after, isFirstKnown)
	})
}

// followChanges waits until a host's changes with numbers above after have finished, and returns an error if a task
// failed or a change was deleted before it had succeeded. It prints each task that succeeds, and each new reason for
// waiting. host has the host's path parameters. isFirstKnown says that the change right after that number must exist.
func followChanges(ctx context.Context, s *session, host map[string]string, after int, isFirstKnown bool) error {
	isAwaited := map[int]bool{after + 1: isFirstKnown}
	printed := map[string]bool{}
	noteOnce := func(text string) {
		if !printed[text] {
			printed[text] = true
			s.note("%s", output.OneLine(text))
		}
	}

	changes, err := s.cl.WaitChanges(ctx, host, after, pollInterval, func(changes []model.ChangeView) {
		for _, change := range changes {
			isAwaited[change.OrderNum] = change.Pending() || change.Failed()
			for _, task := range change.Tasks {
				if task.Status == model.TaskOK {
					noteOnce(taskText(change, task) + ": done")
				}
			}

			if change.Pending() && change.Waiting != "" {
				noteOnce(fmt.Sprintf("change %d waits: %s", change.OrderNum, change.Waiting))
			}
		}
	})
	if err != nil {
		return err
	}

	return changesError(s, changes, isAwaited)
}

// changesError returns the outcome of a host's finished changes. isAwaited says, by number, whether a change was
// pending or had failed when it was last seen.
func changesError(s *session, changes []model.ChangeView, isAwaited map[int]bool) error {
	failed := 0
	for _, change := range changes {
		failed += s.noteFailures(change)
	}

	if failed > 0 {
		return failedError(failed, "task")
	}

	for _, number := range slices.Sorted(maps.Keys(isAwaited)) {
		if isAwaited[number] {
			return failedf("change %d was dismissed or withdrawn, so the host may not have it: see muster host show", number)
		}
	}

	return nil
}

func taskText(change model.ChangeView, task model.TaskView) string {
	return fmt.Sprintf("change %d, task %d, %s", change.OrderNum, task.OrderNum,
		withApplication(task.Description, task.Application))
}

// noteFailures prints the errors of up to five failed tasks of a change, and returns how many tasks failed. Tasks that
// were skipped because of an earlier failure are only counted in a summary line. If the change was undone as a whole,
// it prints that report, and all tasks count as failed.
func (s *session) noteFailures(change model.ChangeView) (failed int) {
	const maxShown = 5
	skipped := 0
	for _, task := range change.Tasks {
		if task.Status != model.TaskError {
			continue
		}

		if task.OrderNum == 0 && strings.HasPrefix(task.Error, "undone") { // the report is about the whole change
			for line := range strings.SplitSeq(task.Error, "\n") {
				s.note("change %d: %s", change.OrderNum, output.OneLine(line))
			}

			return len(change.Tasks)
		}

		if failed > 0 && task.Error == model.SkippedText {
			skipped++
			continue
		}

		failed++
		if failed <= maxShown {
			s.note("%s", output.OneLine(taskText(change, task)+": "+task.Error))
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

	return failed
}
