package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/redact"
	"github.com/muster-hq/muster/internal/sleep"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Times of following output.
const (
	firstOutputPoll, lastOutputPoll = 20 * time.Millisecond, 250 * time.Millisecond
	groupDelay                      = time.Second // for which a result waits for equal ones
	outputOutage                    = time.Minute // for which requests may fail
)

// maxStreamedBytes is how much of a host's streamed output is compared with its stored output, in bytes.
const maxStreamedBytes = 128 << 10

func rolloutOutputCommand() command {
	return command{
		use:   "output [ID]",
		short: "Show the output of the commands that a rollout ran",
		run:   showRolloutOutput,
		long: `Show the output of the commands that a rollout ran, for example with muster run. Hosts with
identical results are grouped together. Output is kept for 7 days, and reading it requires the shell
permission.

The cluster stores 64 KiB for each host. To retrieve up to 16 MiB from a host that is online, add
--full.`,
		example: "  muster rollout output\n" +
			"  muster rollout output k7qd2mxa --host web1\n  muster rollout output --follow\n" +
			"  muster rollout output k7qd2mxa --host web1 --full > web1.log",
		flags: func(f *pflag.FlagSet) {
			f.String("host", "", "show only the output from this `HOST`")
			f.Bool("full", false, "print only the output of one host, and retrieve any omitted part from the host")
			f.BoolP("follow", "f", false, "show lines as they are printed, until the rollout ends")
		},
	}
}

// showRolloutOutput implements "muster rollout output". It prints the stored output of a rollout's commands, grouped by
// equal results, or with --follow streams the output until the rollout ends.
func showRolloutOutput(s *session) error {
	// The empty verb selects the newest rollout if there is no ID.
	org, id, err := chosenRollout(s, "")
	if err != nil {
		return err
	}

	follower := s.newOutputFollower(org, id)
	follower.host = s.text("host")
	full := s.on("full")
	if full && s.on("follow") {
		return usagef("--full shows a command that has ended, so it can't be combined with --follow")
	}

	if s.on("follow") {
		follower.stream = true
		follower.waitsForOffline = true
		return follower.follow(s.ctx)
	}

	out, err := follower.fetch(s.ctx, 0)
	if err != nil {
		return err
	}

	if full {
		return follower.printFull(out)
	}

	if !s.out.IsTabular() {
		return follower.printDocument(out)
	}

	if len(out.Groups) == 0 {
		s.note("rollout %s has not run a command on these hosts", id)
	} else if out.Command != "" {
		s.note("rollout %s: %s", id, output.OneLine(out.Command))
	}

	follower.allNames = true
	for _, g := range out.Groups {
		if err := follower.printGroup(g); err != nil {
			return err
		}
	}

	return nil
}

// outputFollower prints the output of a rollout's commands.
type outputFollower struct {
	s                                 *session
	org, id                           string // of the rollout
	host                              string // "" is all
	stream, waitsForOffline, allNames bool
	start                             time.Time

	mu       sync.Mutex // of the terminal
	status   statusLine
	cursor   string
	streamed map[string]string // the end of what was printed of each host
	shown    map[string]string // the first host with which a group was printed, by its id
	ended    map[string]bool   // the hosts and steps whose result was printed
}

func (s *session) newOutputFollower(org, id string) *outputFollower {
	return &outputFollower{
		s:        s,
		org:      org,
		id:       id,
		start:    time.Now(),
		status:   s.statusLine(),
		streamed: map[string]string{},
		shown:    map[string]string{},
		ended:    map[string]bool{},
	}
}

// fetch returns the rollout's output. If after is the Index of an earlier response, it asks only for newer results. 0
// asks for all of them.
func (f *outputFollower) fetch(ctx context.Context, after uint64) (model.RolloutOutput, error) {
	var opts []client.Option
	if after > 0 {
		opts = append(opts, client.WithAfter(strconv.FormatUint(after, 10)))
	}

	if f.host != "" {
		opts = append(opts, client.WithHost(f.host))
	}

	return f.s.cl.GetRolloutOutput(ctx, f.org, f.id, opts...)
}

// printFull prints the results of one host, after retrieving what is missing in them. As a table, it prints nothing but
// the output.
func (f *outputFollower) printFull(out model.RolloutOutput) error {
	for _, g := range out.Groups {
		if len(g.Hosts) > 1 || g.Hosts[0] != out.Groups[0].Hosts[0] {
			return usagef("--full shows the output of one host: select it with --host")
		}
	}

	for i, g := range out.Groups {
		if !g.Truncated {
			continue
		}

		full, err := f.s.cl.GetRolloutOutput(f.s.ctx, f.org, f.id, client.WithHost(g.Hosts[0]), client.WithFull(g.Step))
		if err != nil {
			return err
		}

		if j := slices.IndexFunc(full.Groups, func(other model.OutputGroup) bool { return other.Step == g.Step }); j >= 0 {
			out.Groups[i] = full.Groups[j]
		}
	}

	if !f.s.out.IsTabular() {
		return f.printDocument(out)
	}

	for _, g := range out.Groups {
		if _, err := io.WriteString(f.s.out.W, g.Output); err != nil {
			return err
		}

		if g.State != model.RolloutSucceeded {
			f.s.note("%s", f.heading(g))
		}

		if g.Truncated {
			return fmt.Errorf("the host has kept only the beginning of the %d bytes that the command printed; "+
				"to see the end, omit --full", g.PrintedBytes)
		}
	}

	return nil
}

// noteTruncation says how to get the part of a result's output that is missing.
func (f *outputFollower) noteTruncation(g model.OutputGroup) {
	if g.Truncated {
		f.s.note("for the full output, run: muster rollout output %s --host %s --full",
			f.id, output.OneLine(model.ShellWord(g.Hosts[0])))
	}
}

// follow polls the rollout and prints its results until it has ended or stopped. It returns the rollout's outcome as an
// error. It tolerates an unreachable cluster for up to outputOutage.
func (f *outputFollower) follow(ctx context.Context) error {
	var index uint64
	var batch resultBatch
	lastResponse := time.Now()

	for {
		start := time.Now()
		out, err := f.fetch(ctx, index)
		backoff := pollBackoff(start)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil:
			index = out.Index
			lastResponse = time.Now()
			if stop, err := f.handleOutput(ctx, out, &batch); stop {
				return err
			}
		case exitStatus(err) != exitUnreachable || time.Since(lastResponse) > outputOutage:
			return fmt.Errorf("%w; rollout %s continues: see muster rollout output %[2]s", err, f.id)
		}

		// Poll quickly at first, so that waiting for the next poll adds at most a tenth to the time of a short command.
		interval := min(max(time.Since(f.start)/10, firstOutputPoll), lastOutputPoll)
		if interval == lastOutputPoll {
			interval = max(interval, backoff)
		}

		sleep.For(ctx, interval)
	}
}

// resultBatch holds results back for groupDelay, so that hosts with equal results are printed as one group.
type resultBatch struct {
	groups  []model.OutputGroup
	printAt time.Time
}

// handleOutput processes one poll of a command that runs on many hosts. The response groups the hosts that have the
// same result. Finished groups are collected in batch for groupDelay before they are printed, so that hosts that finish
// at about the same time with the same output are shown together. They are printed immediately when streaming, or when
// the wait is over. Unfinished groups are shown as progress.
//
// If stop is true, following is over and err is its result.
func (f *outputFollower) handleOutput(
	ctx context.Context, out model.RolloutOutput, batch *resultBatch,
) (stop bool, err error) {
	if len(batch.groups) == 0 {
		batch.printAt = time.Now().Add(groupDelay)
	}

	var open []model.OutputGroup
	batch.groups, open = mergeGroups(batch.groups, out.Groups)
	done := f.isDone(out.State, open)
	if done || f.stream || time.Now().After(batch.printAt) {
		if err := f.printResults(batch.groups); err != nil {
			_ = f.finish(ctx, open) // the summary goes to standard error, which may still work
			return true, err
		}

		batch.groups = nil
	}

	if done {
		return true, f.finish(ctx, open)
	}

	err = f.showProgress(ctx, open)
	return err != nil, err
}

// mergeGroups merges the finished groups into earlier, and returns the result along with the groups that have not
// finished.
func mergeGroups(earlier, groups []model.OutputGroup) (ended, open []model.OutputGroup) {
	for _, g := range groups {
		switch i := slices.IndexFunc(earlier, func(e model.OutputGroup) bool { return e.ID == g.ID }); {
		case g.State.Open():
			open = append(open, g)
		case i >= 0:
			earlier[i].Hosts = slices.Compact(slices.Sorted(slices.Values(append(earlier[i].Hosts, g.Hosts...))))
		default:
			earlier = append(earlier, g)
		}
	}

	return earlier, open
}

// isDone reports whether following should stop. That is the case once the rollout and all its commands have stopped
// running, or when only offline hosts remain and the user doesn't want to wait for them.
func (f *outputFollower) isDone(state model.RolloutState, open []model.OutputGroup) bool {
	if state != model.RolloutRunning {
		return !slices.ContainsFunc(open, func(g model.OutputGroup) bool { return g.State == model.RolloutRunning })
	}

	return !f.waitsForOffline && len(open) > 0 &&
		!slices.ContainsFunc(open, func(g model.OutputGroup) bool { return !g.Offline })
}

// showProgress prints the new lines of running commands when streaming, and shows the unfinished hosts in the status
// line. It remembers the streamed text, so that printRest does not repeat it.
func (f *outputFollower) showProgress(ctx context.Context, open []model.OutputGroup) error {
	var live model.LiveOutput
	if f.stream && f.s.out.IsTabular() {
		// After an error, the final results still include these lines.
		live, _ = f.s.cl.GetLiveOutput(ctx, f.org, f.id, client.WithAfter(f.cursor))
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	f.cursor = cmp.Or(live.Cursor, f.cursor)
	f.status.clear()
	for _, l := range live.Lines {
		// Skip hosts that have finished, because their output is printed from their result.
		if !slices.ContainsFunc(open, func(g model.OutputGroup) bool { return slices.Contains(g.Hosts, l.Host) }) {
			continue
		}

		all := f.streamed[l.Host] + l.Text
		f.streamed[l.Host] = all[max(0, len(all)-maxStreamedBytes):]
		if err := f.printLines(l.Host+": ", l.Text); err != nil {
			return err
		}
	}

	parts := slicesx.Map(open, func(g model.OutputGroup) string { return someHosts(g.Hosts) + ": " + g.Reason })

	f.status.set(strings.Join(parts, "; "))
	return nil
}

func (f *outputFollower) printLines(prefix, text string) error {
	var b strings.Builder
	for line := range strings.Lines(text) {
		b.WriteString(prefix + strings.TrimSuffix(line, "\n") + "\n")
	}

	_, err := io.WriteString(f.s.out.W, b.String())
	return err
}

// printResults prints the results of finished hosts, skipping hosts whose result was already printed. It returns the
// first error. For formats other than tables it does nothing, because finish prints the whole output.
func (f *outputFollower) printResults(groups []model.OutputGroup) (firstErr error) {
	if !f.s.out.IsTabular() {
		return nil
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	f.status.clear()
	for _, g := range groups {
		g.Hosts = slices.DeleteFunc(g.Hosts, func(host string) bool {
			known := f.ended[host+" "+g.ID]
			f.ended[host+" "+g.ID] = true
			return known
		})

		if len(g.Hosts) == 0 {
			continue
		}

		printResult := f.printGroup
		if f.stream {
			printResult = f.printRest
		}

		// Continue after an error, so that every finished host is recorded.
		printErr := printResult(g)
		firstErr = cmp.Or(firstErr, printErr)
	}

	return firstErr
}

// printRest prints the lines of a result that were not streamed, and says why it failed.
func (f *outputFollower) printRest(g model.OutputGroup) error {
	for _, host := range g.Hosts {
		rest, continues := notStreamed(f.streamed[host], g.Output)
		delete(f.streamed, host)
		if !continues {
			f.s.note("%s: lines were skipped; this is its stored output", output.OneLine(host))
		}

		if err := f.printLines(host+": ", rest); err != nil {
			return err
		}
	}

	if g.State != model.RolloutSucceeded {
		f.s.note("%s", f.heading(g))
	}

	f.noteTruncation(g)
	return nil
}

// notStreamed returns the part of the stored output that follows the streamed one. If that is unknown, it returns all,
// and false.
func notStreamed(streamed, stored string) (string, bool) {
	if rest, ok := strings.CutPrefix(stored, streamed); ok {
		return rest, true
	}

	const overlap = 1 << 10
	if gaps := redact.Gaps(stored, 1); len(gaps) > 0 && !redact.HasGap(streamed) {
		end := stored[gaps[0][1]:]
		if _, rest, ok := strings.Cut(end, streamed[max(0, len(streamed)-overlap):]); ok {
			return rest, true
		}
	}

	return stored, false
}

// heading names the hosts of a group and their result. Only hosts that have succeeded may be abbreviated.
func (f *outputFollower) heading(g model.OutputGroup) string {
	hosts := strings.Join(g.Hosts, ", ")
	if g.State == model.RolloutSucceeded && !f.allNames && f.s.out.Format != output.Wide {
		hosts = someHosts(g.Hosts)
	}

	result := string(g.State)
	if g.Step != "" && g.Step != "command" {
		result = g.Step + " " + result
	}

	return output.OneLine(strings.TrimSuffix(hosts+": "+result+": "+g.Reason, ": "))
}

func (f *outputFollower) printGroup(g model.OutputGroup) error {
	head := f.heading(g)
	if first, again := f.shown[g.ID]; again && g.Output != "" {
		head = head + ", with the output of " + output.OneLine(first)
		g.Output = ""
	} else {
		f.shown[g.ID] = g.Hosts[0]
	}

	if err := f.printLines("", head); err != nil {
		return err
	}

	err := f.printLines("    ", g.Output)
	f.noteTruncation(g)
	return err
}

// printDocument prints the output for programs: the document, or a row for each host.
func (f *outputFollower) printDocument(out model.RolloutOutput) error {
	if f.s.out.IsDocument() {
		return f.s.out.PrintDocument(model.ToJSON(out))
	}

	type hostOutput struct {
		model.OutputGroup
		Host string `json:"host"`
	}

	var rows []hostOutput
	for _, g := range out.Groups {
		for _, host := range g.Hosts {
			row := hostOutput{g, host}
			row.Hosts = nil
			rows = append(rows, row)
		}
	}

	return printStructs(f.s, rows,
		output.Columns("HOST", "host", "STATE", "state", "EXIT", "exitStatus", "REASON", "reason", "OUTPUT", "output"))
}

// finish prints the hosts that have no result yet and a summary of the rollout. For formats other than tables, it
// prints the whole output now. It returns the rollout's outcome.
func (f *outputFollower) finish(ctx context.Context, unfinished []model.OutputGroup) error {
	result, err := f.s.cl.GetOutcome(ctx, f.org, client.WithRollout(f.id))
	if err != nil {
		return err
	}

	outcome := outcomeError(result)
	if len(result.Rollouts) == 0 {
		return outcome
	}

	if !f.s.out.IsTabular() {
		out, err := f.fetch(ctx, 0)
		if err != nil {
			return err
		}

		if err := f.printDocument(out); err != nil {
			return err
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	f.status.clear()
	for _, g := range unfinished {
		f.s.note("%s", f.heading(g))
	}

	// Nothing has failed, but we stopped waiting for hosts that are offline.
	progress := result.Rollouts[0]
	isHealthy := progress.State == model.RolloutRunning || progress.State == model.RolloutSucceeded
	if len(unfinished) > 0 && isHealthy && progress.Failed == 0 && result.State != model.OutcomeSucceeded {
		outcome = unfinishedf("some hosts are offline, and will run the command if they reconnect in time: see "+
			"muster rollout output %s", progress.ID)
	}

	if progress.Hosts > 1 || progress.State != model.RolloutSucceeded {
		r := &report{s: f.s, line: f.status, start: f.start, progress: progress}
		r.hosts, _ = f.s.cl.ListRolloutHosts(ctx, f.org, progress.ID) // the summary has counts without them
		r.note("%s", r.summary(outcome))
		r.noteRolloutSteps()
	}

	return outcome
}
