package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

const runHelp = `Run an inventory command on hosts, and show their output as it arrives. The output is stored, so you
can read it later with muster inventory show.

Muster sends only the command's name. The commands facts, packages, sources, updates and commands
are built in. You define others on each machine, with a file in /etc/muster-agent/plugins. To see
which commands a host has, run muster inventory show HOST commands. To run an arbitrary program, use
muster run.

The command returns when all connected hosts have responded. It lists the offline hosts, which
respond if they reconnect within 7 days. The exit status is 3 if the inventory command failed on a
host, or a host has no agent. It is 4 if hosts are offline, or --timeout expires.`

// previewLines is how much of each response is shown without --full.
const previewLines = 12

func followFlags(f *pflag.FlagSet) {
	f.Bool("full", false, "show each host's whole output instead of its first lines")
	f.Bool("summary", false, "show each host's result without its output")
	f.Bool("wait-offline", false, "also wait for hosts that are offline")
	f.Duration("timeout", defaultTimeout, "stop waiting after this `DURATION`; the run continues on the server")
}

func inventoryRunCommand() command {
	return command{
		use:   "run [HOST] [COMMAND]",
		short: "Run an inventory command on hosts, and store the output",
		long:  runHelp,
		example: `  muster inventory run facter -l env:Prod
  muster inventory run updates -l '*' --summary
  muster inventory run web1 ps --full`,
		run: startInventoryRun,
		flags: func(f *pflag.FlagSet) {
			selectionFlags(f)
			followFlags(f)
			f.Bool("dry-run", false, "list the hosts that would run the command, without running it")
			f.StringP("command", "c", "", "`NAME` of the inventory command, as an alternative to the COMMAND argument")
			f.StringArrayP("node", "n", nil, "`NAME` of a host, or all, as an alternative to the HOST argument; may be repeated")
		},
	}
}

// runsCommand declares "muster inventory runs", which shows and cancels earlier requests for hosts to execute an
// inventory command.
func runsCommand() command {
	return command{
		use:     "runs [RUN]",
		short:   "List past runs of inventory commands, or show the output of one run",
		example: "  muster inventory runs\n  muster inventory runs 3f9a1c07b2e4 --full",
		flags:   followFlags,
		run:     showInventoryRuns,
		variants: []command{{
			when:  "cancel",
			use:   "runs RUN",
			verb:  "cancel",
			short: "cancel RUN on the hosts that have not responded yet",
			route: "inventory.runs.cancel",
		}},
	}
}

func showInventoryRuns(s *session) error {
	if len(s.args) == 0 {
		cols := output.Columns(
			"ID", "id", "COMMAND", "command", "STATE", "state", "HOSTS", "hosts", "ANSWERED", "answered",
			"FAILED", "failed", "BY", "by", "CREATED", "created", "SELECTOR", "q")
		return command{route: "inventory.runs.list", list: true, columns: cols}.call(s)
	}

	org, err := s.organization()
	if err != nil {
		return err
	}

	return followInventoryRun(s, org, s.args[0])
}

// startInventoryRun implements "muster inventory run". It asks the selected hosts to execute an inventory command (a
// named, read-only report such as "facts" or "packages") and prints their responses. A dry run only lists the hosts.
func startInventoryRun(s *session) (err error) {
	request := spec.RunRequest{Command: s.text("command")}

	// Without --command, the last argument is the command, and any argument before it is the host.
	if last := len(s.args) - 1; request.Command == "" && last >= 0 {
		request.Command = s.args[last]
		s.args = s.args[:last]
	}

	if request.Command == "" || len(s.args) > 1 {
		return usagef("specify exactly one inventory command, as in muster inventory run facts -l '*'")
	}

	org, err := s.organization()
	if err != nil {
		return err
	}

	if request.Q, err = inventoryRunSelector(s, request.Command); err != nil {
		return err
	}

	if s.on("dry-run") {
		return previewInventoryRun(s, request)
	}

	run, err := s.cl.CreateRun(s.ctx, org, request)
	if err != nil {
		return err
	}

	if s.out.IsTabular() {
		s.note("run %s: asking %s for %s", run.ID, hostCount(run.Hosts), run.Command)
	}

	// Hosts that will never respond take precedence over the ones that will respond later.
	err = followInventoryRun(s, org, run.ID)
	if run.WithoutAgent > 0 && (err == nil || exitStatus(err) == exitWaitOver) {
		return failedf("skipped %s without an agent: to exclude such hosts, add -agent:none to the selector",
			hostCount(run.WithoutAgent))
	}

	return err
}

// inventoryRunSelector returns the selector for an inventory run, from exactly one of HOST, --selector and -n. A name
// in -n that matches no host is an error.
func inventoryRunSelector(s *session, command string) (string, error) {
	nodes := s.list("node")
	switch {
	// Count the ways in which hosts were specified. Any number of -n flags counts as one.
	case len(s.args)+min(len(nodes), 1)+len(s.given("selector")) != 1:
		return "", usagef("specify the hosts in exactly one way: HOST, -l SELECTOR, -n NAME or -n all")
	case len(s.args) == 1:
		return s.hostSelector()
	case len(nodes) == 0:
		return s.confirmedSelector("inventory run " + command)
	case slices.Contains(nodes, "all"):
		return s.selector("*"), nil
	}

	q := s.selector(model.Term("name", nodes...))
	hosts, err := s.selectedHosts(q)
	if err != nil {
		return "", err
	}

	for _, name := range nodes {
		if !slices.ContainsFunc(hosts.Items, func(h model.HostSummary) bool { return strings.EqualFold(h.Name, name) }) {
			return "", model.Errorf(model.NotFound, "there is no host %q: see muster host list", name).
				WithKind(model.KindNoHost, name)
		}
	}

	return q, nil
}

func previewInventoryRun(s *session, request spec.RunRequest) error {
	hosts, err := s.selectedHosts(request.Q)
	if err != nil {
		return err
	}

	s.note("Nothing was done. These hosts, if they have an agent, would be asked for %s:", request.Command)
	err = printStructs(s, hosts.Items, output.Columns("HOST", "name", "ENVIRONMENT", "environment", "AGENT", "agent"))

	var withoutAgent []string
	for _, host := range hosts.Items {
		if host.Agent == "none" {
			withoutAgent = append(withoutAgent, host.Environment+"/"+host.Name)
		}
	}

	if err == nil && len(withoutAgent) > 0 {
		return wouldSkipError(withoutAgent, "it has no agent")
	}

	return err
}

// followInventoryRun prints the responses to an inventory run, until all connected hosts have responded or --timeout
// expires. With --wait-offline, it also waits for offline hosts. Tables show each response as it arrives, and other
// formats get one list at the end.
func followInventoryRun(s *session, org, id string) error {
	timeout, err := s.cmd.Flags().GetDuration("timeout")
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeoutCause(s.ctx, timeout, &statusError{
		status: exitWaitOver,
		err: fmt.Errorf("not all hosts have answered after %s; the run continues: see muster inventory runs %s",
			timeout, id),
	})
	defer cancel()

	status := s.statusLine()
	withValues := !s.on("summary") && s.out.Format != "name"
	var last spec.RunProgress
	var answers []spec.RunAnswer
	err = s.cl.FollowRun(ctx, org, id, withValues, func(p spec.RunProgress) (bool, error) {
		status.clear()
		collected, err := handleRunResponses(s, org, p.Answers, withValues)
		answers = append(answers, collected...)
		if err != nil {
			return false, err
		}

		if s.on("wait-offline") && p.State == model.RunOpen && p.Offline > last.Offline {
			s.note("waiting for offline hosts: %s", waitingNames(p, true))
		}

		last = p
		status.set(fmt.Sprintf("%d of %d answered, %d offline", p.Answered, p.Hosts, p.Offline))

		// Returning true continues to follow the run.
		return p.State == model.RunOpen && (s.on("wait-offline") || p.Answered+p.Offline < p.Hosts), nil
	})

	status.clear()

	// No progress was ever received, so there is nothing to summarize.
	if last.ID == "" {
		return err
	}

	// Print the summary after a timeout too, but report the timeout.
	outcome := finishInventoryRun(s, last, answers)
	if err != nil {
		return err
	}

	return outcome
}

// handleRunResponses prints new responses if the output is a table. Otherwise it returns them for the final list. If
// withValues is set, it first fetches missing values.
func handleRunResponses(
	s *session, org string, responses []spec.RunAnswer, withValues bool,
) ([]spec.RunAnswer, error) {
	var collected []spec.RunAnswer
	for _, r := range responses {
		if withValues {
			r.Value = valueOfAnswer(s, org, r)
		}

		if !s.out.IsTabular() {
			collected = append(collected, r)
		} else if err := printRunAnswer(s, r); err != nil {
			return nil, err
		}
	}

	return collected, nil
}

// valueOfAnswer returns the value of a host's response. It fetches the value separately if it was too large for the
// progress report.
func valueOfAnswer(s *session, org string, a spec.RunAnswer) json.RawMessage {
	if a.Value != nil || a.Hidden || a.Version == 0 {
		return a.Value
	}

	doc, err := s.cl.GetDocument(s.ctx, org, a.Environment, a.Host, a.Command, client.WithVersion(a.Version))
	if err != nil {
		s.note("the response of %s is not shown: %s", output.OneLine(a.Host), output.OneLine(err.Error()))
	}

	return doc.Value
}

func printRunAnswer(s *session, a spec.RunAnswer) error {
	head := fmt.Sprintf("%s/%s: %s", a.Environment, a.Host, a.Status)
	if a.Version > 0 {
		head += fmt.Sprintf(", version %d, %s", a.Version, time.Duration(a.DurationMS)*time.Millisecond)
	}

	if a.Error != "" {
		head += ": " + a.Error
	} else if a.Hidden {
		head += " (you don't have permission to see the output)"
	}

	lines, err := valueLines(a.Value)
	if err != nil {
		return err
	}

	if more := len(lines) - previewLines; more > 1 && !s.on("full") && s.out.Format != output.Wide {
		lines = append(lines[:previewLines], fmt.Sprintf("… %d more lines; --full shows them", more))
	}

	_, err = io.WriteString(s.out.W, strings.Join(append([]string{output.OneLine(head)}, lines...), "\n    ")+"\n")
	return err
}

// finishInventoryRun ends the output of an inventory run. It prints a summary for tables, or the collected responses
// for other formats, and names the hosts that have not responded. It returns an error unless the command has succeeded
// on all hosts.
func finishInventoryRun(s *session, progress spec.RunProgress, answers []spec.RunAnswer) error {
	// Add a row for each host that has not responded, so that the list covers all hosts.
	for _, h := range progress.Waiting {
		missing := spec.RunAnswer{HostName: h.HostName, Command: progress.Command, Status: "waiting"}
		if h.Offline {
			missing.Status = "offline"
		}

		answers = append(answers, missing)
	}

	cols := output.Columns("HOST", "host", "ENVIRONMENT", "environment", "STATUS", "status", "VERSION", "version",
		"EXIT", "exitStatus", "MS", "durationMs", "ERROR", "error", "VALUE", "value")
	if s.out.IsTabular() {
		s.note("%d of %s answered, %d failed", progress.Answered, hostCount(progress.Hosts), progress.Failed)
	} else if err := printStructs(s, answers, cols); err != nil {
		return err
	}

	// The second argument of waitingNames selects the offline hosts (true) or the connected ones (false).
	if names := waitingNames(progress, false); names != "" {
		s.note("%d without a response: %s", progress.Hosts-progress.Answered-progress.Offline, names)
	}

	if progress.Offline > 0 {
		s.note("%d offline: %s", progress.Offline, waitingNames(progress, true))
	}

	switch {
	case progress.State != model.RunOpen && progress.State != model.RunDone:
		return failedf("the run is %s, and no longer waits for these hosts: see muster inventory runs", progress.State)
	case progress.Failed > 0:
		return failedError(progress.Failed, "host")
	case progress.Answered < progress.Hosts:
		return unfinishedf("not all hosts have answered; they will when they reconnect: see muster inventory runs %s",
			progress.ID)
	}

	return nil
}

// waitingNames names the offline or the online hosts that have not answered.
func waitingNames(p spec.RunProgress, offline bool) string {
	var names []string
	for _, h := range p.Waiting {
		if h.Offline == offline {
			names = append(names, output.OneLine(h.Environment+"/"+h.Host))
		}
	}

	return strings.Join(names, ", ")
}
