package cli

import (
	"cmp"
	"context"
	"fmt"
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

	progress model.RolloutProgress // result of the last poll
	hosts    []model.RolloutHost   // result of the last readHosts
	offline  []string              // offline hosts that the command concerns, although they have nothing to do
	observed []string              // observed hosts that the command concerns
	// unchecked is the ID of a rollout that the wait could not follow, or "".
	unchecked string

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
func (r *report) update(p model.RolloutProgress) {
	r.progress = p
	if !p.Planning {
		r.announce()
	}

	if p.Pending == 0 {
		return
	}

	// Reading the hosts is expensive, so stop once no more lines can follow.
	hasRoom := r.lineCounts[model.RolloutSucceeded] < maxHostLines ||
		r.lineCounts[model.RolloutFailed] < min(p.Failed, maxHostLines)
	if hasRoom && p.Processed > r.batchFinished && time.Since(r.batchTime) >= reportInterval {
		r.batchTime = time.Now()
		r.batchFinished = p.Processed
		r.readHosts()
		r.printHosts(model.RolloutSucceeded, model.RolloutFailed)
	}

	text := progressText(p.Rollout)
	if len(p.Waiting) > 0 {
		text += "; " + activityText(p.Waiting[0])
	}

	r.showProgress(text)
}

// activityText says what a host is doing or waiting for.
func activityText(w model.RolloutWait) string {
	if w.Step == "" {
		return w.Host + ": " + w.Waiting
	}

	return fmt.Sprintf("%s is at step %s: %s", w.Host, w.Step, w.Waiting)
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

	r.s.noteRevisions(rolloutName(ro))
	for id, successor := range r.s.rollout.Successors() {
		if successor == ro.ID {
			r.note("Rollout %s was replaced by rollout %s, which includes a later change.", id, rolloutName(ro))
		}
	}

	r.announced = ro.ID
	r.note("Rollout %s to %s", rolloutName(ro), hostCount(ro.Hosts))
}

// continuation says how the work continues after the wait was cut short.
func (r *report) continuation() string {
	name := cmp.Or(rolloutName(r.progress.Rollout), r.s.rollout.Last())
	if r.s.awaitsMachines() {
		return "the work continues: run muster apply again to keep waiting"
	}

	if name == "" {
		return "the work continues: see muster rollout list --state open"
	}

	return fmt.Sprintf("rollout %s continues: follow it with muster rollout show %[1]s --follow", name)
}

// readHosts reads the hosts of the command's rollouts, and finds out whether one of those rollouts is hidden from the
// user. The outcome doesn't depend on the hosts, so it only warns of errors.
func (r *report) readHosts() {
	ctx := r.s.ctx
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), interruptedReadTimeout)
		defer cancel()
	}

	r.hosts = nil
	r.unchecked = ""
	positions := map[string]int{}
	org, ids := r.s.rollout.Current()
	for _, id := range ids {
		// The rollout is not found if the user may read none of its hosts.
		hosts, err := r.s.cl.ListRolloutHosts(ctx, org, id, client.WithEffects(true))
		isHidden := model.CodeOf(err) == model.NotFound
		if err != nil && !isHidden {
			r.note("warning: cannot list the hosts of rollout %s: %s", id, err)
		}

		// The polls skip hidden rollouts, so their result proves nothing about those.
		hasNoEvidence := err != nil && r.progress.ID == ""
		if hasNoEvidence || (isHidden && id != r.progress.ID) {
			r.unchecked = id
		}

		// A host in several rollouts is listed once, and a problem takes precedence.
		for _, host := range hosts {
			switch i, isKnown := positions[host.UUID]; {
			case !isKnown:
				positions[host.UUID] = len(r.hosts)
				r.hosts = append(r.hosts, host)
			case host.State.Open() || host.State == model.RolloutFailed:
				r.hosts[i] = host
			}
		}
	}
}

// uncheckedError returns an error if the outcome of one of the command's rollouts is unknown.
func (r *report) uncheckedError() error {
	if r.unchecked == "" {
		return nil
	}

	return unfinishedf("the result is unknown, because you may not see the hosts of this change: "+
		"ask someone who may to run muster rollout show %s, or pass --detach next time", output.OneLine(r.unchecked))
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
		r.note("  to list all hosts: muster rollout hosts %s", rolloutName(r.progress.Rollout))
	}
}

// finish prints the remaining hosts, the summary, and what to do next. outcome is the result of the wait.
func (r *report) finish(outcome error) {
	r.announce()
	r.line.clear()
	r.s.noteRevisions("")
	r.printRemainingHosts()
	r.s.noteRelease()
	if len(r.offline) > 0 {
		r.note("warning: offline, so known only from their last report: %s", someHosts(r.offline))
	}

	if len(r.observed) > 0 {
		r.note("%s%s", observedNote, someHosts(r.observed))
	}

	switch {
	case r.progress.ID != "":
		r.note("%s", r.summary(outcome))
		r.noteNextSteps()
	case outcome != nil, r.s.rollout.HasChanges(), len(r.s.paused)+len(r.observed) > 0, r.s.awaitsMachines():
	case r.s.verb != "create" && r.s.verb != "delete" && r.s.verb != "forget":
		r.note("No host needed a change.")
	}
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
	if len(r.hosts) == 0 && r.progress.Hosts > 0 { // they could not be read
		return fmt.Sprintf("%s %s: %s.", result, elapsed, progressText(r.progress.Rollout))
	}

	return fmt.Sprintf("%s %s: %s.", result, elapsed, countsText(r.hosts, r.nameFunc()))
}

// noteNextSteps says where to find the whole error of a failed host, and what can be done about the rollout.
func (r *report) noteNextSteps() {
	if causes := failureCauses(r.hosts); len(causes) > 0 {
		host := causes[0][0]
		name := model.ShellWord(fullHostName(host))
		if host.Failure != nil {
			r.note("  to see the whole error: muster host show %s", name)
		} else if host.Check != "" {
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
		switch {
		case host.Offline:
			offline = append(offline, nameOf(host))
		case host.State.Open():
			counts["waiting"]++
		case host.State != model.RolloutSucceeded || host.Effects == nil:
			counts[string(host.State)]++
		case len(host.Effects.Tasks) == 0:
			counts["unchanged"]++
		default:
			counts["changed"]++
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
