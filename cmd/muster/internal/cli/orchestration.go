package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

const runExitHelp = `Each step is printed when it ends. The exit status is then 3 if the run fails, is
canceled or reaches no host, and 4 after --timeout. The run continues without this command, also if the leader is
lost.`

// runTimeout is the default of --timeout for a run, which may wait for reboots and windows.
const runTimeout = 24 * time.Hour

// runCommands returns the subcommands that start, show and control the runs of an orchestration (operations that hosts
// perform one after another) or a pipeline (a sequence of orchestrations and webhooks). The API's routes call a run a
// "context".
func (n noun) runCommands() []command {
	name := n.argument
	one := n.word
	prefix := "  muster rollout " + one
	waiting := func(c command) command {
		c.waits = waitsItself
		c.timeout = runTimeout
		return c
	}

	control := func(verb, route, short string) command {
		return command{
			use:   verb + " " + name + " [ID]",
			short: short,
			long:  short + ".\nWithout an ID, it means the newest run.",
			route: n.Route + ".contexts." + route,
			run:   func(s *session) error { return n.controlRun(s, route) },
		}
	}

	start := waiting(command{
		use:   "run " + name,
		short: "Start a run",
		route: n.Route + ".run",
		run:   n.startRun,
		long: "Start a run of the " + one +
			" as it is now: later edits do not change the run. --dry-run lists the steps of each host.\n\n" + runExitHelp,
		example: prefix + " run upgrade --dry-run\n" + prefix + " run upgrade",
	})

	restart := waiting(control("continue", "restart", "Continue a run at the step that has failed"))
	restart.flags = func(f *pflag.FlagSet) {
		f.Bool("skip", false, "skip what has failed, or the host that the run waits for")
	}
	restart.example = prefix + " continue upgrade\n" + prefix + " continue upgrade 3f9a1c07b2e4 --skip"
	show := waiting(command{
		use:     "runs " + name + " [ID]",
		short:   "List its runs, or show one step by step",
		route:   n.Route + ".contexts.show",
		run:     n.showRuns,
		long:    "List its runs, or show one step by step. Without an ID, --follow follows the newest.\n\n" + runExitHelp,
		example: prefix + " runs upgrade\n" + prefix + " runs upgrade 3f9a1c07b2e4\n" + prefix + " runs upgrade --follow",
	})

	show.waits = waitsOnRequest
	if n.Name == "pipeline" {
		return []command{start, show, restart, control("pause", "pause", "Begin nothing more until the run is resumed"),
			waiting(control("resume", "resume", "Continue a paused run")),
			control("cancel", "cancel", "End a run; nothing is undone")}
	}

	start.long += "\nA run is a rollout: muster rollout pause, resume, cancel and output take its ID."
	start.example += "\n" + prefix + " run upgrade --host Prod/web1"
	start.flags = func(f *pflag.FlagSet) {
		f.String("host", "", "run it only on this `HOST` (or ENVIRONMENT/HOST)")
		waveFlags(f)
	}

	list := command{
		use:     "list",
		short:   "List the orchestrations",
		route:   n.Route + ".list",
		list:    true,
		columns: n.columns,
		flags: func(f *pflag.FlagSet) {
			f.String("host", "", "only those that this `HOST` (or ENVIRONMENT/HOST) is in")
		},
		request: func(s *session, op *client.Op) error { return s.onHostOfFlag(op, "host.orchestrations.list") },
	}

	return []command{list, start, show, restart}
}

// onHostOfFlag changes an operation to a route of the host in --host, if that is given.
func (s *session) onHostOfFlag(op *client.Op, route string) error {
	if s.text("host") == "" {
		return nil
	}

	h, err := s.findHost(s.text("host"))
	op.Name = route
	op.Params["env"] = h.Environment
	op.Params["host"] = h.Host
	return err
}

func (n noun) startRun(s *session) error {
	op := client.Op{Name: n.Route + ".run"}
	if err := s.fill(&op, s.args); err != nil {
		return err
	}

	if err := s.onHostOfFlag(&op, "host.orchestrations.run"); err != nil {
		return err
	}

	only := ""
	if op.Params["host"] != "" {
		only = model.Term("env", op.Params["env"]) + " " + model.Term("name", op.Params["host"])
	}

	if err := n.refreshPatchedHosts(s, op.Params["org"], only); err != nil {
		return err
	}

	return n.callRun(s, op)
}

// refreshPatchedHosts is called before an orchestration or pipeline starts. It makes the hosts on which the run will
// install updates refresh their package index, as "muster patch" does, so that the run uses current versions. If
// only is not "", it is the selector to use instead of the orchestration's own hosts.
func (n noun) refreshPatchedHosts(s *session, org, only string) error {
	// Treat a single orchestration as a pipeline with one step.
	steps := []model.Step{{Orchestration: s.args[0]}}
	if n.Name == "pipeline" {
		p, err := s.cl.GetPipeline(s.ctx, org, s.args[0], client.WithObfuscate(true))
		steps = nil
		if err != nil {
			return nil //nolint:nilerr // the request that starts the run returns a better error
		}

		for _, stage := range p.Stages {
			steps = append(steps, stage.Steps...)
		}
	}

	var selectors []string
	for _, step := range slices.DeleteFunc(steps, func(step model.Step) bool { return step.Orchestration == "" }) {
		o, err := s.cl.GetOrchestration(s.ctx, org, step.Orchestration, client.WithObfuscate(true))

		// Skip orchestrations that install no updates. One that cannot be read is left to the request that starts the run.
		if err != nil || !slices.ContainsFunc(o.Operations, func(op model.Operation) bool {
			return op.Action == model.OperationPatch
		}) {
			continue
		}

		// A pipeline step's host groups override the orchestration's hosts.
		if len(step.Hostgroups) > 0 {
			o.Query = ""
			o.Hostgroups = step.Hostgroups
		}

		if o.Query != "" {
			selectors = append(selectors, "("+o.Query+")")
		}

		for _, g := range o.Hostgroups {
			selectors = append(selectors, model.Term("hostgroup", g.Hostgroup.Name))
		}
	}

	if selectors == nil {
		return nil
	}

	return s.refreshUpdates(org, cmp.Or(only, strings.Join(selectors, " or ")))
}

// runOp returns the operation verb for a run of an orchestration or pipeline. The first argument names the
// orchestration or pipeline, and the second is the run's ID. Without an ID, it picks the newest run, and returns a
// NotFound error if there is none.
func (n noun) runOp(s *session, verb string) (client.Op, error) {
	op := client.Op{Name: n.Route + ".contexts." + verb}
	args := s.args
	if len(args) == 1 {
		list := client.Op{Name: n.Route + ".contexts.list"}
		if err := s.fill(&list, args); err != nil {
			return op, err
		}

		runs, err := client.List[runDocument](s.ctx, s.cl, list)
		if err != nil {
			return op, err
		}

		if len(runs) == 0 {
			return op, model.Errorf(model.NotFound, "%s %q has no run: start one with muster rollout %[1]s run",
				n.word, args[0])
		}

		args = []string{args[0], runs[0].UUID}
	}

	err := s.fill(&op, args)
	return op, err
}

func (n noun) controlRun(s *session, verb string) error {
	op, err := n.runOp(s, verb)
	if err != nil {
		return err
	}

	if verb == "restart" {
		op.Body = model.RestartRequest{SkipError: s.on("skip")}
	}

	return n.callRun(s, op)
}

// callRun calls an operation that returns a run, and prints the run. Unless --detach is set, it follows the run until
// it ends.
func (n noun) callRun(s *session, op client.Op) error {
	var run runDocument
	if err := s.cl.Call(s.ctx, op, &run); err != nil {
		return err
	}

	s.namedRollout = true
	f := &runFollower{s: s, noun: n, org: op.Params["org"], name: s.args[0], id: run.UUID}
	if s.tabular() {
		s.note("%s", oneLine(f.org+": "+f.summary(run)))
	}

	switch {
	case s.isWaiting:
		return f.follow()
	case !s.tabular():
		return s.printOne(run.raw, runColumns())
	case run.Status == model.RunRunning:
		s.note("  to follow it: %s --follow", f.command("runs"))
	}

	return nil
}

func runColumns() []column {
	return columns("ID", "uuid", "TIME", "created", "USER", "createdBy", "STATE", "state", "REASON", "reason")
}

// showRuns lists the runs of an orchestration or a pipeline. With an ID, it prints the steps of that run. With --wait,
// it follows that run, or the newest if there is no ID.
func (n noun) showRuns(s *session) error {
	// The API's routes call a run a "context".
	if len(s.args) == 1 && !s.isWaiting {
		return command{route: n.Route + ".contexts.list", list: true, columns: runColumns()}.call(s)
	}

	op, err := n.runOp(s, "show")
	if err != nil {
		return err
	}

	follower := &runFollower{s: s, noun: n, org: op.Params["org"], name: s.args[0], id: op.Params["ctx"]}
	if s.isWaiting {
		return follower.follow()
	}

	run, steps, err := follower.fetch(s.ctx)
	if err != nil {
		return err
	}

	if s.whole() {
		return s.printDocument(run.raw)
	}

	if err := printStructs(s, steps,
		columns("WHERE", "where", "STEP", "title", "STATE", "state", "REASON", "reason", "ERROR", "error")); err != nil {
		return err
	}

	follower.noteEnd(run)
	return nil
}

// writePlanOperations formats what a run would do, host by host.
func writePlanOperations(b *strings.Builder, all []model.PlanOperations) {
	for _, p := range all {
		where := strings.TrimPrefix(p.Step+": "+cmp.Or(p.Host, "call webhook "+p.Webhook), ": ")
		fmt.Fprintf(b, "\n%s\n", oneLine(where))
		for i, op := range p.Operations {
			fmt.Fprintf(b, "  %d. %s\n", i+1, oneLine(strings.TrimSuffix(op.Title+": "+op.Command, ": ")))
			for line := range strings.Lines(op.Script) {
				fmt.Fprintf(b, "       %s\n", oneLine(strings.TrimSuffix(line, "\n")))
			}

			if op.Error != "" {
				fmt.Fprintf(b, "     would fail: %s\n", oneLine(op.Error))
			} else if op.Reason != "" {
				fmt.Fprintf(b, "     %s: %s\n", op.State, oneLine(op.Reason))
			}
		}
	}
}
