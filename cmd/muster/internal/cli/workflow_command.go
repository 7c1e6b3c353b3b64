package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/slicesx"
)

const workflowHelp = `A workflow runs steps on one host after another, such as patch, reboot and check.
It runs when you ask, on a schedule, or when a setting changes. A workflow with stages runs other workflows and
webhooks in order.

Each run is a rollout, so muster rollout pause, resume, retry, cancel and output take its ID.`

const workflowCreateHelp = `Create a workflow from flags or from a file. To install updates, pass --patch.
For anything else, pass --step once for each step, written as in muster.yaml:

  reboot, reapply, upgrade-agent
  'run: COMMAND'
  'check: COMMAND'
  'patch: {security: true, reboot: if-needed}'
  'reapply: {drifted: true}'
  'power: start'
  'service: {app: web, name: nginx, action: restart}'
  'handler: {app: web, name: migrate}'

A schedule is days and a time, or the five fields of crontab. It is in UTC unless it ends with a time zone:

  'daily 03:00'    'mon-fri 22:00'    'monthly 03:00'    'second tue 22:00 Europe/Berlin'    '0 3 * * sat'

A scheduled run skips and reports hosts that are offline.`

func workflowNoun() noun {
	return noun{
		Type:     model.WorkflowType(),
		word:     "workflow",
		argument: "WORKFLOW",
		columns: output.Columns("NAME", "name", "DESCRIPTION", "description", "HOSTS", "hosts", "SCHEDULE", "schedule",
			"PAUSED", "paused", "OWNER", "owner", "LAST RUN", "lastRun.state"),
		fields: []fieldFlag{
			descriptionField(),
			{name: "schedule", field: "schedule",
				help: "`WHEN` it runs, such as 'daily 03:00' or 'second tue 22:00 Europe/Berlin'"},
			{name: "deadline", field: "deadline",
				help: "`DURATION` after which a run that has not started is missed (default 1h)"},
			{name: "paused", field: "paused", help: "stop the schedule until you pass --paused=false", boolean: true},
			{name: "on", field: "on", help: "run it when the setting with this `KEY` changes; may be repeated", list: true},
		},
		flags:    workflowFlags,
		complete: completeWorkflow,
	}
}

func workflowCommand() command {
	workflows := workflowNoun()
	list := workflows.list()
	list.send = listWorkflows

	show := workflows.show()
	show.short = "Show a workflow with its steps and next runs"
	show.send = showWorkflow

	create := workflows.create()
	create.short = "Create a workflow, such as a monthly patch run"
	create.long = workflowCreateHelp
	create.example = monthlyPatchExample + "\n" +
		"  muster workflow create trim -l '*' --step 'run: fstrim -a' --schedule 'sun 04:00'\n" +
		"  muster workflow create release -f release.yaml"
	create.run = withNextRuns(workflows.createObject)

	edit := workflows.edit()
	edit.example = "  muster workflow edit monthly-patch --schedule 'third tue 22:00 Europe/Berlin'\n" +
		"  muster workflow edit monthly-patch --paused"
	edit.run = withNextRuns(workflows.editObject)

	return command{
		use:     "workflow",
		short:   "Run steps such as patch and reboot across hosts, now or on a schedule",
		long:    workflowHelp,
		plural:  "workflows",
		example: monthlyPatchExample + "\n  muster workflow run monthly-patch web1\n  muster workflow history monthly-patch",
		sub:     []command{list, show, create, edit, workflows.delete(), workflowRunCommand(), workflowHistoryCommand()},
	}
}

const monthlyPatchExample = "  muster workflow create monthly-patch -l env:Prod --patch --reboot if-needed " +
	"--schedule 'second tue 22:00 Europe/Berlin'"

// workflowFlags adds the flags of create and edit that don't map to one field.
func workflowFlags(f *pflag.FlagSet) {
	selectorFlag(f)
	f.StringArray("step", nil, "add this `STEP`, such as reboot or 'run: uptime'; may be repeated, and replaces all steps")
	f.Bool("patch", false, "make installing updates the only step")
	f.Bool("security", false, "with --patch, install only security updates")
	f.String("reboot", "never", "with --patch, `WHEN` to reboot: never, if-needed or always")
	f.Bool("restart", false, "with --patch, restart the services that run replaced programs or libraries")
	f.String("except", "", "with --restart, don't restart these `SERVICES`, such as mysql,php*")
	f.String("at", "", "run it once at this `TIME`, such as 'sat 02:00' or 2030-01-31T22:00:00Z")

	f.String("batch", "", "let this many hosts work together, as a `SIZE` such as 5, 10% or all (default 1)")
	f.Int("max-failures", 1, "stop a run when this many hosts have failed")
	f.String("check", "", "health check `COMMAND` to run on each host after its steps; it is retried for up to 5 minutes")
	f.String("soak", "", "watch each host for this `DURATION` after its check, and check it again")
	annotate(f, flagOfBody, "", "at", "batch", "max-failures", "check", "soak")
	mayBeEmpty(f, "at", "batch", "check", "soak")
}

// completeWorkflow copies the flags of workflowFlags that the user has passed into a workflow's document.
func completeWorkflow(s *session, doc map[string]any, verb string) (err error) {
	isPassed := s.cmd.Flags().Changed
	if verb == "update" && isPassed("env") && !isPassed("selector") {
		return usagef("--env only narrows --selector, which replaces the workflow's hosts: pass both")
	}

	if hosts := s.selector(s.text("selector")); hosts != "" {
		doc["hosts"] = hosts
		doc["hostGroups"] = []string{}
	}

	if isPassed("at") {
		if doc["at"], err = parseRunTime(s.text("at")); err != nil {
			return err
		}
	}

	steps, err := stepsOfFlags(s)
	if err != nil {
		return err
	}

	if steps != nil {
		doc["steps"] = steps
	}

	if verb == "create" && steps == nil && s.text("file") == "" {
		return usagef("a workflow needs steps: pass --patch, --step or -f; see %s --help", s.cmd.CommandPath())
	}

	return addWorkflowWaves(s, doc, verb)
}

// parseRunTime converts the value of --at to a timestamp. A time without a zone is local time.
func parseRunTime(text string) (string, error) {
	if _, err := model.ParseTime("at", text); err == nil {
		return text, nil
	}

	at, err := model.ParseAt(text, time.Now(), time.Local)
	if err != nil {
		return "", usagef("--%s; for a later time, write it as 2030-01-31T22:00:00Z", err)
	}

	return at.Format(time.RFC3339), nil
}

// stepsOfFlags returns the steps that --patch or --step specifies, or nil.
func stepsOfFlags(s *session) (steps []any, err error) {
	isPassed := s.cmd.Flags().Changed
	switch {
	case s.on("patch") && isPassed("step"):
		return nil, usagef("--patch can't be combined with --step: write it as --step 'patch: {reboot: if-needed}'")
	case s.on("patch"):
		patch := model.PatchStep{Security: s.on("security"), Restart: s.on("restart"), Except: s.text("except")}
		if isPassed("reboot") {
			patch.Reboot = s.text("reboot")
		}

		return []any{model.WorkflowStep{Patch: &patch}}, nil
	case isPassed("security") || isPassed("reboot") || isPassed("restart"):
		return nil, usagef("--security, --reboot and --restart require --patch: to only reboot, pass --step reboot")
	case isPassed("except"):
		return nil, usagef("--except requires --patch and --restart")
	}

	for _, text := range s.list("step") {
		// A command is taken literally, because it often has characters that YAML would interpret.
		if name, command, _ := strings.Cut(text, ":"); name == "run" || name == "check" {
			steps = append(steps, map[string]string{name: strings.TrimSpace(command)})
			continue
		}

		step, err := yamldoc.Decode([]byte(text))
		if err != nil {
			return nil, usagef("--step %q is not valid YAML: %s", text, err)
		}

		steps = append(steps, step)
	}

	return steps, nil
}

// addWorkflowWaves applies the flags for waves to the waves in doc. An update replaces all of them, so the ones without
// a flag are copied from the server.
func addWorkflowWaves(s *session, doc map[string]any, verb string) error {
	changes := map[string]any{}
	for _, name := range []string{"batch", "check", "soak"} {
		if s.cmd.Flags().Changed(name) {
			changes[name] = s.text(name)
		}
	}

	if s.cmd.Flags().Changed("max-failures") {
		changes["maxFailures"] = json.Number(s.text("max-failures"))
	}

	if len(changes) == 0 {
		return nil
	}

	current, err := model.Decode[model.Workflow](model.ToJSON(map[string]any{"waves": doc["waves"]}))
	if verb == "update" && s.text("file") == "" && len(s.args) > 0 {
		current, err = getWorkflow(s, s.args[0])
	}

	if err != nil {
		return err
	}

	doc["waves"], err = model.Merge(current.Waves, model.ToJSON(changes))
	return err
}

// getWorkflow reads a workflow, even during a dry run.
func getWorkflow(s *session, name string) (model.Workflow, error) {
	org, err := s.organization()
	if err != nil {
		return model.Workflow{}, err
	}

	return s.cl.Direct().GetWorkflow(s.ctx, org, name)
}

// withNextRuns returns a function that saves a workflow, and then shows how the server has understood its schedule.
func withNextRuns(save func(s *session) error) func(s *session) error {
	return func(s *session) error {
		if err := save(s); err != nil || !s.out.IsTabular() || len(s.args) == 0 {
			return err
		}

		// The edit may have renamed the workflow. It has succeeded in any case.
		workflow, _ := getWorkflow(s, s.args[0])
		return writeSection(s, "Next runs", nextRuns(workflow))
	}
}

// nextRuns returns the next times at which a workflow runs, in the time zone of its schedule.
func nextRuns(workflow model.Workflow) (times []string) {
	zone := time.UTC
	if schedule, err := model.ParseCron(workflow.Schedule); err == nil {
		zone = schedule.Zone()
	}

	for _, text := range workflow.NextRuns {
		at, _ := model.ParseTime("nextRuns", text) // the server has formatted it
		times = append(times, at.In(zone).Format("Mon 2006-01-02 15:04 MST"))
	}

	return times
}

// writeSection prints indented lines below a title, or nothing if there are no lines.
func writeSection(s *session, title string, lines []string) error {
	if len(lines) == 0 {
		return nil
	}

	text := "\n" + title + ":\n"
	for _, line := range lines {
		text += "  " + output.OneLine(line) + "\n"
	}

	_, err := fmt.Fprint(s.out.W, text)
	return err
}

func listWorkflows(s *session, op client.Op) error {
	items, err := client.List[json.RawMessage](s.ctx, s.cl, op)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.printList(items, nil)
	}

	for i, item := range items {
		var row struct {
			model.Workflow
			Next string `json:"next"`
		}

		if err := json.Unmarshal(item, &row); err != nil {
			return fmt.Errorf("read the list of workflows: %w", err)
		}

		if times := nextRuns(row.Workflow); len(times) > 0 {
			row.Next = times[0]
		} else if row.Paused {
			row.Next = "paused"
		}

		items[i] = model.ToJSON(row)
	}

	return s.printList(items, output.Columns("NAME", "name", "HOSTS", "hosts", "NEXT RUN", "next",
		"LAST RUN", "lastRun.state", "OWNER", "owner", "SCHEDULE", "schedule"))
}

func showWorkflow(s *session, op client.Op) error {
	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	if err := s.out.PrintOne(doc, workflowNoun().columns); err != nil || !s.out.IsTabular() {
		return err
	}

	var workflow model.Workflow
	if err := json.Unmarshal(doc, &workflow); err != nil {
		return fmt.Errorf("read the workflow: %w", err)
	}

	steps := slicesx.Map(workflow.Steps, func(step model.WorkflowStep) string { return describeFields(step) })

	for _, stage := range workflow.Stages {
		steps = append(steps, describeFields(stage))
	}

	if workflow.Action != nil {
		steps = append(steps, describeFields(workflow.Action))
	}

	title := "Steps"
	if len(workflow.Stages) > 0 {
		title = "Stages"
	}

	return errors.Join(
		writeSection(s, title, steps),
		writeSection(s, "Runs when these settings change", workflow.On),
		writeSection(s, "Next runs", nextRuns(workflow)))
}

// describeFields returns the fields of a step or stage on one line, such as "patch (reboot: if-needed)".
func describeFields(v any) string {
	fields, _ := ordered.DecodeObject(model.ToJSON(v)) // it is a struct
	var parts []string
	for _, key := range fields.Keys() {
		options, hasOptions := fields.Get(key).(*ordered.Object)
		switch {
		case !hasOptions:
			parts = append(parts, key+": "+output.Cell(fields.Get(key)))
		case len(options.Keys()) == 0:
			parts = append(parts, key)
		default:
			parts = append(parts, key+" ("+describeFields(options)+")")
		}
	}

	return strings.Join(parts, ", ")
}
