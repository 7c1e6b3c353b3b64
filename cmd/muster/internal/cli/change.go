package cli

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// changeCommands declares the subcommands of "muster change". A change is a numbered list of tasks for one host's
// agent.
func changeCommands() []command {
	cols := columns("NUMBER", "orderNum", "DESCRIPTION", "description")
	return []command{
		{
			use:   "list",
			short: "List pending changes: when, by whom, and what caused them",
			route: "host.changes.list",
			run:   listChanges,
			example: "  muster change list --host web1\n" +
				"  muster change list --host web1 --since yesterday      # why did it change?",
			flags: func(f *pflag.FlagSet) {
				f.Bool("all", false, "show the processed ones too")
				f.String("since", "", "all since this time, as for muster log audit: yesterday, 2026-01-31, 24h, 7d")
			},
		},
		{use: "show NUMBER", short: "Show a change with its tasks", route: "host.changes.show", send: showChange},
		{
			use:   "clear",
			short: "Delete processed changes",
			route: "host.changes.clear",
			flags: func(f *pflag.FlagSet) { f.Bool("pending", false, "delete pending changes, too") },
			request: func(s *session, op *client.Op) error {
				if s.on("pending") {
					op.Query.Set("processed_only", "False")
				}

				return nil
			},
		},
		{
			use:     "cancel NUMBER",
			short:   "Cancel a change before its next task",
			route:   "host.changes.cancel",
			columns: append(cols, columns("DONE", "done")...),
			long: "End a change before its next task. The agent finishes the current task, and nothing is undone.\n" +
				"A disconnected agent cancels it when it reconnects. change show lists the finished tasks, " +
				"and change retry does the rest.",
		},
		{
			use:     "retry NUMBER",
			short:   "Repeat the failed tasks, as a new change",
			route:   "host.changes.retry",
			columns: cols,
			waits:   waitsForHost,
			flags: func(f *pflag.FlagSet) {
				f.Bool("skip-interrupted", false, "skip the interrupted task, as if it was done")
			},
		},
		{
			use:   "wait",
			short: "Wait until no change of the host is pending",
			route: "host.changes.list",
			waits: waitsItself,
			run:   waitForChanges,
			flags: func(f *pflag.FlagSet) {
				f.Int("after", 0, "wait for changes after this number, also if they are processed already")
			},
		},
	}
}

// listChanges implements "muster change list". It prints the pending changes of the host in --host, or with --all or
// --since the finished ones too. For tables and CSV, it adds a state of OK, PENDING or ERROR to each change.
func listChanges(s *session) error {
	if s.text("host") == "" {
		return usagef("which host? pass --host; muster rollout list [-E ENVIRONMENT] shows who changed what on all hosts")
	}

	op := client.Op{Name: "host.changes.list"}
	if err := s.fill(&op, nil); err != nil {
		return err
	}

	since, err := parseTime(s.text("since"), time.Now())
	if err != nil {
		return err
	}

	all := s.on("all") || !since.IsZero()

	// The server cannot filter by time, so request all changes and drop the older ones here.
	op.Query.Set("show_processed", fmt.Sprint(all))
	items, err := client.List[json.RawMessage](s.ctx, s.cl, op)
	items = slices.DeleteFunc(items, func(doc json.RawMessage) bool {
		created, err := time.Parse(spec.TimeFormat, field(parse(doc), "created"))
		return err == nil && created.Before(since)
	})

	for i := 0; i < len(items) && (s.tabular() || s.form == formCSV) && err == nil; i++ {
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

		doc, _ := parse(items[i]).(map[string]any) // it was decoded just now
		doc["state"] = state
		doc["tasks"] = len(change.Tasks)
		items[i], err = json.Marshal(doc)
	}

	if err != nil {
		return err
	}

	cols := columns("NUMBER", "orderNum", "TIME", "created", "USER", "actor", "STATE", "state",
		"DESCRIPTION", "description", "CAUSE", "cause")
	if !all { // finished changes do not wait
		cols = append(cols, columns("WAITS", "waiting")...)
	}

	return s.printList(items, cols)
}

// showChange prints a change. A table is followed by the change's tasks, each with its error or its reason for waiting.
func showChange(s *session, op client.Op) error {
	var whole json.RawMessage
	if err := s.cl.Call(s.ctx, op, &whole); err != nil {
		return err
	}

	err := s.printOne(whole,
		columns("NUMBER", "orderNum", "TIME", "created", "USER", "actor", "CAUSE", "cause", "DESCRIPTION", "description"))
	if err != nil || !s.tabular() {
		return err
	}

	_, _ = fmt.Fprintln(s.w)
	var doc struct {
		Tasks []json.RawMessage `json:"tasks"`
	}
	if err := json.Unmarshal(whole, &doc); err != nil {
		return fmt.Errorf("reading the change: %w", err)
	}

	// A task has either an error or a reason for waiting, so the two share the REASON column.
	for i := range doc.Tasks {
		task, _ := parse(doc.Tasks[i]).(map[string]any)
		if why, ok := task["waiting"]; ok {
			task["error"] = why
			if doc.Tasks[i], err = json.Marshal(task); err != nil {
				return err
			}
		}
	}

	return s.printList(doc.Tasks,
		columns("TASK", "orderNum", "STATUS", "status", "DESCRIPTION", "description", "REASON", "error"))
}

// waitForChanges implements "muster change wait". It waits for the host's changes after the number in --after. By
// default it starts at the first pending change, so that old failures don't fail the command.
func waitForChanges(s *session) error {
	op := client.Op{Name: "host.changes.list"}
	err := s.fill(&op, nil)
	if err == nil {
		// Keep following the same host, even if it is renamed during the wait.
		op.Params, err = s.cl.PinHost(s.ctx, op.Params)
	}

	if err != nil {
		return err
	}

	after, err := s.cmd.Flags().GetInt("after")
	if err == nil && !s.cmd.Flags().Changed("after") {
		var pending []model.ChangeView
		pending, err = client.List[model.ChangeView](s.ctx, s.cl, op)
		if len(pending) > 0 {
			after = pending[0].OrderNum - 1
		} else if err == nil {
			after, err = s.cl.LastChange(s.ctx, op.Params)
		}
	}

	if err != nil {
		return err
	}

	return s.waitForHost(s.cl.WaitChanges, op.Params, after)
}
