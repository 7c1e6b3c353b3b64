package cli

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mattn/go-runewidth"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// Limits of a report.
const (
	// reportInterval is the time between two batches of lines. The hosts of a short rollout therefore appear in order.
	reportInterval = 5 * time.Second
	maxHostLines   = 20 // for each state, so that successes never displace failures
	maxGroupLines  = 5  // for the remaining hosts of each state
	// interruptedReadTimeout is how long a report may still read the hosts after Ctrl-C.
	interruptedReadTimeout = 2 * time.Second
)

// report tells the user what happens on the hosts while a command waits. It prints a heading for each rollout, the
// progress, a line for each host, and a summary.
type report struct {
	s     *session
	line  statusLine
	start time.Time

	outcome       model.Outcome // result of the last poll
	earlierCounts []string      // the counts of the rollouts before the current one

	// The other fields describe one rollout: the first during the wait, and then each of the others.
	progress model.RolloutProgress
	hosts    []model.RolloutHost // result of the last readHosts

	announced     string                     // ID of the rollout in the last heading
	printed       map[string]bool            // IDs of the hosts that have a line
	lineCounts    map[model.RolloutState]int // number of these hosts by state
	batchTime     time.Time                  // when update last looked for finished hosts
	batchFinished int                        // how many hosts had finished then
	progressTime  time.Time                  // when a line of progress was last printed
	progressLine  string
}

func (s *session) newReport() *report {
	s.namedRollout = true
	now := time.Now()
	return &report{
		s:            s,
		line:         s.statusLine(),
		start:        now,
		printed:      map[string]bool{},
		lineCounts:   map[model.RolloutState]int{},
		batchTime:    now,
		progressTime: now,
	}
}

// note prints a line in place of the status line.
func (r *report) note(format string, args ...any) {
	r.line.clear()
	r.s.note("%s", output.OneLine(fmt.Sprintf(format, args...)))
}

// update takes the result of a poll.
func (r *report) update(outcome model.Outcome) {
	r.outcome = outcome
	if len(outcome.Rollouts) > 0 {
		r.updateRollout(outcome.Rollouts[0])
	}

	for _, p := range outcome.Rollouts {
		if p.Pending > 0 {
			r.showProgress(progressText(p.Rollout) + activityText(p))
			return
		}
	}

	// The reasons that are still running come last.
	if n := len(outcome.Reasons); n > 0 {
		r.showProgress(outcome.Reasons[n-1].Message)
	}
}

// updateRollout prints the heading of a rollout and, from time to time, the hosts that have finished.
func (r *report) updateRollout(p model.RolloutProgress) {
	r.progress = p
	if !p.Planning {
		r.announce()
	}

	// Reading the hosts is expensive, so stop once no more lines can follow.
	hasRoom := r.lineCounts[model.RolloutSucceeded] < maxHostLines ||
		r.lineCounts[model.RolloutFailed] < min(p.Failed, maxHostLines)
	if hasRoom && p.Pending > 0 && p.Processed > r.batchFinished && time.Since(r.batchTime) >= reportInterval {
		r.batchTime = time.Now()
		r.batchFinished = p.Processed
		r.readHosts()
		r.printHosts(model.RolloutSucceeded, model.RolloutFailed)
	}
}

// activityText returns "; " and what one of a rollout's hosts is doing or waiting for, or "".
func activityText(p model.RolloutProgress) string {
	if len(p.Waiting) == 0 {
		return ""
	}

	w := p.Waiting[0]
	if w.Step == "" {
		return "; " + w.Host + ": " + w.Waiting
	}

	return fmt.Sprintf("; %s is at step %s: %s", w.Host, w.Step, w.Waiting)
}

// showProgress sets the status line. Without a terminal, it prints the text at most once per reportInterval.
func (r *report) showProgress(text string) {
	r.line.set(text)
	if r.line.width == nil && text != r.progressLine && time.Since(r.progressTime) >= reportInterval {
		r.progressTime = time.Now()
		r.progressLine = text
		r.note("  ... %s", text)
	}
}

// announce prints the heading of the current rollout, unless it has done so already.
func (r *report) announce() {
	ro := r.progress.Rollout
	if ro.ID == r.announced {
		return
	}

	r.line.clear()
	if r.announced == "" && r.s.isDescribedByRollout {
		r.note("%s", ro.Description)
	}

	// A host can be in several rollouts, and gets a line in each.
	if r.announced != "" {
		clear(r.printed)
		clear(r.lineCounts)
	}

	r.s.noteRevisions()
	r.announced = ro.ID
	r.note("Rollout %s to %s", ro.ID, hostCount(ro.Hosts))
}

// continuation says how the work continues after the wait was cut short.
func (r *report) continuation() string {
	if r.s.awaitsMachines() {
		return "the work continues: run muster apply again to keep waiting"
	}

	_, ids := r.s.rollout.Current()
	if len(ids) != 1 {
		return "the work continues: see muster rollout list --state open"
	}

	return fmt.Sprintf("rollout %s continues: follow it with muster rollout show %[1]s --follow", ids[0])
}

// readHosts reads the hosts of the current rollout. The outcome doesn't depend on them, so it only warns of errors.
func (r *report) readHosts() {
	if r.progress.ID == "" {
		return
	}

	ctx := r.s.ctx
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), interruptedReadTimeout)
		defer cancel()
	}

	org, _ := r.s.rollout.Current()
	var err error
	if r.hosts, err = r.s.cl.ListRolloutHosts(ctx, org, r.progress.ID, client.WithEffects(true)); err != nil {
		r.line.clear()
		r.s.warn("cannot list the hosts of rollout %s: %s", r.progress.ID, output.OneLine(err.Error()))
	}
}

// nameFunc returns the function that names the report's hosts. It omits the environment if they all have the same.
func (r *report) nameFunc() func(model.RolloutHost) string {
	if slices.ContainsFunc(r.hosts, func(h model.RolloutHost) bool { return h.Environment != r.hosts[0].Environment }) {
		return fullHostName
	}

	return func(h model.RolloutHost) string { return h.Host }
}

// printHosts prints a line for each host in one of the states that has none yet, as far as the limit allows.
func (r *report) printHosts(states ...model.RolloutState) {
	const maxNameWidth = 40
	nameOf := r.nameFunc()
	width := 0
	for _, host := range r.hosts {
		width = max(width, min(runewidth.StringWidth(nameOf(host)), maxNameWidth))
	}

	for _, host := range r.hosts {
		if !r.printed[host.UUID] && slices.Contains(states, host.State) && r.lineCounts[host.State] < maxHostLines {
			r.printed[host.UUID] = true
			r.lineCounts[host.State]++
			r.note("  %s  %s", runewidth.FillRight(nameOf(host), width), hostOutcome(host))
		}
	}
}

// printRemainingHosts prints the hosts that have no line yet. Those beyond the limit are grouped by their outcome.
func (r *report) printRemainingHosts() {
	states := []model.RolloutState{
		model.RolloutSucceeded, model.RolloutSkipped, model.RolloutCanceled, model.RolloutRunning, model.RolloutPending,
		model.RolloutFailed,
	}
	r.printHosts(states...)

	for _, state := range states {
		groups := groupHosts(r.hosts, func(h model.RolloutHost) bool { return h.State == state && !r.printed[h.UUID] })
		for _, group := range groups[:min(len(groups), maxGroupLines)] {
			r.note("  and %d more  %s", len(group), hostOutcome(group[0]))
		}
	}

	if len(r.printed) < len(r.hosts) {
		r.note("  to list all hosts: muster rollout hosts %s", r.progress.ID)
	}
}

// finish prints the remaining hosts of each rollout, the summary, and what to do next. result is the result of the
// wait.
func (r *report) finish(result error) {
	r.announce()
	r.line.clear()
	r.s.noteRevisions()
	r.printRemainingHosts()
	for _, name := range r.outcome.Machines {
		r.note("  %s  machine created", name)
	}

	r.noteRelease()
	r.printOtherRollouts()
	for _, note := range r.outcome.Notes {
		r.note("%s", note)
	}

	r.line.clear()
	r.s.noteWarnings(r.outcome.Warnings)

	switch {
	case r.progress.ID != "":
		r.note("%s", r.summary(result))
		r.noteNextSteps()
	case result != nil, r.s.rollout.HasChanges(), r.s.awaitsMachines(),
		len(r.s.paused)+len(r.outcome.Notes)+len(r.outcome.Warnings) > 0:
	case !slices.Contains([]string{"create", "delete", "destroy", "forget", "show"}, r.s.verb):
		r.note("No host needed a change.")
	}

	// The error itself has the first reason, unless something else has ended the wait.
	for _, reason := range r.outcome.Reasons {
		if text := output.OneLine(reason.String()); result != nil && text != result.Error() {
			r.note("%s", text)
		}
	}
}

// printOtherRollouts prints the rollouts after the first.
func (r *report) printOtherRollouts() {
	if len(r.outcome.Rollouts) < 2 {
		return
	}

	for _, progress := range r.outcome.Rollouts[1:] {
		r.noteNextSteps()
		r.earlierCounts = append(r.earlierCounts, r.counts())
		r.progress = progress
		r.announce()
		r.readHosts()
		r.printRemainingHosts()
	}
}

// isRelease reports whether the command applies a site, promotes or reverts.
func (s *session) isRelease() bool {
	return slices.Contains([]string{"apply", "promote", "revert"}, s.cmd.Name())
}

// noteRelease prints how far the command's revision has come in each environment. It prints nothing in an organization
// without promoteFrom, where the rollout's own result says the same.
func (r *report) noteRelease() {
	if !r.s.isRelease() || !r.s.out.IsTabular() {
		return
	}

	org, _ := r.s.rollout.Current()
	byEnvironment := map[string][]model.RolloutHost{}
	if len(r.progress.Revisions) > 0 && hasTracks(r.s, org) {
		for _, host := range r.hosts {
			byEnvironment[host.Environment] = append(byEnvironment[host.Environment], host)
		}
	}

	names := slices.Sorted(maps.Keys(byEnvironment))
	if r.progress.Failed == 0 {
		names = append(names, r.s.awaiting...)
	}

	width := 0
	for _, name := range names {
		width = max(width, len(name))
	}

	for i, name := range names {
		text := "waiting for promotion: muster promote " + model.ShellWord(name)
		if i < len(byEnvironment) {
			text = releaseOutcome(byEnvironment[name], r.progress.Released)
		}

		r.note("%-*s  %s", width, name, text)
	}
}

// hasTracks reports whether an organization is known to have an environment with promoteFrom.
func hasTracks(s *session, org string) bool {
	tracks, err := s.cl.ListTracks(s.ctx, org)
	return err == nil && len(tracks) > 0
}

// summary returns a line such as "Done in 4s: 2 changed, 0 failed."
func (r *report) summary(outcome error) string {
	result := "Failed after"
	switch exitStatus(outcome) {
	case exitDone:
		result = "Done in"
	case exitTasksFailed:
	default:
		result = "Not finished after"
	}

	elapsed := max(time.Since(r.start).Round(time.Second), time.Second)
	return fmt.Sprintf("%s %s: %s.", result, elapsed, strings.Join(append(r.earlierCounts, r.counts()), "; "))
}

// counts counts the hosts of the current rollout. Each rollout has its own counts, because a host can change in one
// and wait in another.
func (r *report) counts() string {
	text := countsText(r.hosts, r.nameFunc())
	if len(r.hosts) == 0 && r.progress.Hosts > 0 { // they could not be read
		text = progressText(r.progress.Rollout)
	}

	if len(r.outcome.Rollouts) > 1 {
		text += " in rollout " + r.progress.ID
	}

	return text
}

// noteNextSteps says where to find the whole error of a failed host, and what can be done about the rollout.
func (r *report) noteNextSteps() {
	hasFailed := func(h model.RolloutHost) bool { return h.State == model.RolloutFailed }
	if causes := groupHosts(r.hosts, hasFailed); len(causes) > 0 {
		host := causes[0][0]
		name := model.ShellWord(fullHostName(host))
		if host.Failure != nil {
			r.note("  to see the whole error: muster host show %s", name)
		} else if host.Check != "" && r.progress.Failed > 0 {
			r.note("  to see the output of the check: muster rollout output %s --host %s", r.progress.ID, name)
		}
	}

	r.noteRolloutSteps()
}

// noteRolloutSteps says why the rollout has stopped, and what can be done about it.
func (r *report) noteRolloutSteps() {
	if r.progress.State == model.RolloutStopped {
		r.note("  the rollout has stopped: %s", r.progress.Reason)
	}

	// A running rollout needs nothing from the user.
	if r.progress.State != model.RolloutRunning || r.progress.Failed > 0 {
		r.s.noteNextSteps(r.progress.Rollout)
	}
}

// countsText counts hosts by their outcome, and names those that are offline.
func countsText(hosts []model.RolloutHost, nameOf func(model.RolloutHost) string) string {
	counts := map[string]int{}
	var offline []string
	for _, host := range hosts {
		if host.Offline {
			offline = append(offline, nameOf(host))
		} else {
			counts[countedAs(host)]++
		}
	}

	// "0 changed" would be misleading next to hosts whose effects are unknown.
	var parts []string
	for _, word := range []string{"changed", "unchanged", "succeeded", "failed", "skipped", "canceled", "waiting"} {
		if counts[word] > 0 || word == "failed" || (word == "changed" && counts["succeeded"] == 0) {
			parts = append(parts, fmt.Sprintf("%d %s", counts[word], word))
		}
	}

	if len(offline) > 0 {
		parts = append(parts, fmt.Sprintf("%d offline (%s)", len(offline), someHosts(offline)))
	}

	return strings.Join(parts, ", ")
}

// countedAs returns the word with which the summary counts a host.
func countedAs(host model.RolloutHost) string {
	switch {
	case host.State.Open():
		return "waiting"
	case host.State != model.RolloutSucceeded || host.Effects == nil:
		return string(host.State)
	case len(host.Effects.Tasks) == 0:
		return "unchanged"
	}

	return "changed"
}
