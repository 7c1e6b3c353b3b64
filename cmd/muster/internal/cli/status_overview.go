package cli

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/buildinfo"
)

// statusOverview is what "muster status" shows. Its JSON form has an empty list for each section that has no entries.
type statusOverview struct {
	Hosts           []*model.HostCount    `json:"hosts"`  // by status, the most urgent first
	Causes          []model.OutcomeReason `json:"causes"` // why hosts have failed or are blocked
	Sites           []model.SiteProblem   `json:"sites"`  // whose latest apply has not succeeded
	Rollouts        []model.Rollout       `json:"rollouts"`
	Approvals       []model.StoredRequest `json:"approvals"`
	Promotions      []model.Track         `json:"promotions"`
	OutdatedAgents  []*model.HostCount    `json:"outdatedAgents"` // by version
	ClusterProblems []string              `json:"clusterProblems"`

	selector string
	scope    string // the flags that the suggested commands need to reach the same organization
}

// clusterProblems returns what is wrong with the cluster. The list is empty if the caller may not know.
func clusterProblems(s *session) []string {
	problems := []string{}
	status, err := s.cl.GetClusterStatus(s.ctx)
	switch code := model.CodeOf(err); {
	case err == nil:
	case code == model.Forbidden, code == model.NotFound, code == model.Unimplemented, code == model.Unauthenticated:
		return problems
	default:
		return append(problems, "its status is unknown: "+err.Error())
	}

	if err := healthError(status); err != nil {
		problems = append(problems, err.Error())
	}

	return append(problems, status.Warnings...)
}

// readOverview reads everything but the cluster's problems.
func readOverview(s *session) (*statusOverview, error) {
	hosts, err := countHostsBy(s, "state")
	if err != nil {
		return nil, err
	}

	org, err := s.organization()
	if err != nil {
		return nil, err
	}

	o := &statusOverview{Hosts: append([]*model.HostCount{}, hosts.Groups...), selector: s.givenSelector()}
	urgency := func(group *model.HostCount) int {
		return slices.Index(model.HostStatuses(), model.HostStatus(group.Value))
	}
	slices.SortFunc(o.Hosts, func(a, b *model.HostCount) int { return urgency(a) - urgency(b) })

	for _, flag := range []string{"context", "org"} {
		if s.cmd.Flags().Changed(flag) {
			o.scope += " --" + flag + " " + model.ShellWord(s.text(flag))
		}
	}

	if o.OutdatedAgents, err = outdatedAgents(s, org); err != nil {
		return nil, err
	}

	outcome, err := s.cl.GetOutcome(s.ctx, org, client.WithQ(o.selector))
	if err != nil {
		return nil, err
	}

	o.Causes = slices.DeleteFunc(outcome.Reasons, func(reason model.OutcomeReason) bool {
		return reason.State == model.OutcomeRunning
	})

	if o.Sites, err = emptyIfForbidden(s.cl.ListSiteProblems(s.ctx, org)); err != nil {
		return nil, err
	}

	env := s.text("env")
	open := []client.Option{client.WithState("open"), client.WithLimit(recentRollouts)}
	if env != "" {
		open = append(open, client.WithEnvironment(env))
	}

	if o.Rollouts, err = emptyIfForbidden(s.cl.ListRollouts(s.ctx, org, open...)); err != nil {
		return nil, err
	}

	waiting := client.WithState(string(model.RequestWaiting))
	if o.Approvals, err = emptyIfForbidden(s.cl.ListStoredRequests(s.ctx, org, waiting)); err != nil {
		return nil, err
	}

	if o.Promotions, err = emptyIfForbidden(s.cl.ListTracks(s.ctx, org)); err != nil {
		return nil, err
	}

	// An offline host is listed once among the causes, however many rollouts it lacks.
	o.Rollouts = slices.DeleteFunc(o.Rollouts, func(ro model.Rollout) bool { return ro.CatchingUp })
	o.Approvals = slices.DeleteFunc(o.Approvals, func(request model.StoredRequest) bool {
		return env != "" && !slices.Contains(request.Environments, env)
	})
	o.Promotions = slices.DeleteFunc(o.Promotions, func(track model.Track) bool {
		return len(track.Waiting) == 0 || (env != "" && track.Environment != env)
	})
	return o, nil
}

// outdatedAgents counts the selected hosts whose agents are older than the server, by version. The list is never nil.
func outdatedAgents(s *session, org string) ([]*model.HostCount, error) {
	server, err := s.cl.GetVersion(s.ctx)
	if _, _, isRelease := buildinfo.Series(server.Version); !isRelease {
		return []*model.HostCount{}, err
	}

	selector := bothSelectors(s.givenSelector(), "agent.version<"+server.Version)
	list, err := s.cl.SelectHosts(s.ctx, org, client.WithQ(selector), client.WithGroup("agent.version"),
		client.WithLimit(1))
	return append([]*model.HostCount{}, list.Groups...), err
}

// emptyIfForbidden returns the items of a list, which are never nil. It ignores a lack of permission to read them.
func emptyIfForbidden[T any](items []T, err error) ([]T, error) {
	if model.CodeOf(err) == model.Forbidden {
		err = nil
	}

	return append([]T{}, items...), err
}

// statusEntry is one line of the overview.
type statusEntry struct {
	subject, state, details string
	next                    string // the command to run next, without "muster", or ""
}

// text returns the human-readable overview.
func (o *statusOverview) text() string {
	var b strings.Builder
	o.writeSection(&b, "Hosts", o.hostEntries(), "")
	o.writeSection(&b, "Sites that are not applied", entriesOf(o.Sites, siteEntry), "status -o json")
	o.writeSection(&b, "Needs attention", entriesOf(o.Causes, causeEntry), "status --by reason")
	o.writeSection(&b, "Open rollouts", entriesOf(o.Rollouts, rolloutEntry), "rollout list --state open")
	o.writeSection(&b, "Waiting for approval", entriesOf(o.Approvals, approvalEntry), "approval list --state waiting")
	o.writeSection(&b, "Waiting for promotion", entriesOf(o.Promotions, promotionEntry), "promote")
	if len(o.Sites)+len(o.Causes)+len(o.Rollouts)+len(o.Approvals)+len(o.Promotions) == 0 {
		b.WriteString("No rollout is in progress, and nothing is waiting for approval or promotion.\n\n")
	}

	o.writeSection(&b, "Outdated agents", entriesOf(o.OutdatedAgents, o.agentEntry), "status --by agent.version")
	if len(o.ClusterProblems) > 0 {
		b.WriteString("Cluster problems\n")
		for _, problem := range o.ClusterProblems {
			b.WriteString("  " + output.OneLine(problem) + "\n")
		}

		b.WriteString("    Next: muster cluster status\n\n")
	}

	return strings.TrimSuffix(b.String(), "\n")
}

// writeSection writes a heading and its first entries, or nothing if there are none. listAll is the command that lists
// them all.
func (o *statusOverview) writeSection(b *strings.Builder, heading string, entries []statusEntry, listAll string) {
	const maxEntries = 10
	if len(entries) == 0 {
		return
	}

	shown := entries[:min(len(entries), maxEntries)]
	var table strings.Builder
	w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	for _, entry := range shown {
		_, _ = fmt.Fprintf(w, "  %s\t%s\t%s\n", output.OneLine(entry.subject), entry.state, output.OneLine(entry.details))
	}

	_ = w.Flush() // writing to a strings.Builder never fails

	b.WriteString(heading + "\n")
	lines := strings.Split(table.String(), "\n")
	for i, entry := range shown {
		b.WriteString(strings.TrimRight(lines[i], " ") + "\n")
		if entry.next != "" {
			b.WriteString("    Next: muster " + output.OneLine(entry.next+o.scope) + "\n")
		}
	}

	if more := len(entries) - len(shown); more > 0 {
		fmt.Fprintf(b, "  and %d more: muster %s\n", more, output.OneLine(listAll+o.scope))
	}

	b.WriteString("\n")
}

func entriesOf[T any](items []T, describe func(T) statusEntry) (entries []statusEntry) {
	for _, item := range items {
		entries = append(entries, describe(item))
	}

	return entries
}

func (o *statusOverview) hostEntries() (entries []statusEntry) {
	for _, group := range o.Hosts {
		if group.Count == 0 {
			continue
		}

		entry := groupEntry(group)

		// Failed hosts and hosts that lack a change have a cause, which names their command.
		switch model.HostStatus(group.Value) {
		case model.StatusOffline, model.StatusUpdating, model.StatusNotProvisioned:
			entry.next = "host list " + model.ShellWord(bothSelectors(o.selector, group.Selector))
		default:
		}

		entries = append(entries, entry)
	}

	switch {
	case len(entries) > 0:
		return entries
	case o.selector != "":
		return []statusEntry{{subject: "No host matches."}}
	}

	return []statusEntry{{subject: "There are no hosts yet.", next: "token create"}}
}

func groupEntry(group *model.HostCount) statusEntry {
	entry := statusEntry{subject: group.Value, state: fmt.Sprint(group.Count), details: strings.Join(group.Hosts, ", ")}
	if more := group.Count - len(group.Hosts); more > 0 {
		entry.details += fmt.Sprintf(" and %d more", more)
	}

	return entry
}

func (o *statusOverview) agentEntry(group *model.HostCount) statusEntry {
	entry := groupEntry(group)
	entry.next = "agent upgrade -l " + model.ShellWord(bothSelectors(o.selector, group.Selector))
	return entry
}

func siteEntry(problem model.SiteProblem) statusEntry {
	details := "since " + problem.Since + ", by " + problem.Actor
	if problem.Commit != "" {
		details += fmt.Sprintf(", commit %.7s", problem.Commit)
	}

	if problem.Part != "" {
		details += ", with " + problem.Part
	}

	if problem.Reason != "" {
		details += ": " + problem.Reason
	}

	return statusEntry{subject: problem.Site, state: string(problem.State), details: details}
}

func causeEntry(reason model.OutcomeReason) statusEntry {
	return statusEntry{subject: reason.Message, next: strings.TrimPrefix(reason.Next, "muster ")}
}

func rolloutEntry(ro model.Rollout) statusEntry {
	entry := statusEntry{subject: ro.ID, state: string(ro.State), next: "rollout show " + ro.ID}
	done := ro.Hosts - ro.Counts.Pending - ro.Counts.Running
	entry.details = fmt.Sprintf("%s (%d of %d hosts finished)", ro.Description, done, ro.Hosts)
	if ro.Reason != "" {
		entry.details += ": " + ro.Reason
	}

	if ro.State == model.RolloutRunning {
		entry.next += " --follow"
	} else if ro.State == model.RolloutPaused && slices.Contains(ro.Actions, "resume") {
		entry.next = "rollout resume " + ro.ID
	}

	return entry
}

func approvalEntry(request model.StoredRequest) statusEntry {
	return statusEntry{
		subject: request.ID,
		state:   output.OneLine("by " + request.Actor),
		details: request.Description,
		next:    "approval show " + request.ID,
	}
}

func promotionEntry(track model.Track) statusEntry {
	newest := track.Waiting[len(track.Waiting)-1]
	title := newest.Title
	if newest.Commit != "" && newest.Message != "" {
		title, _, _ = strings.Cut(newest.Message, "\n")
	}

	entry := statusEntry{
		subject: track.Environment,
		state:   output.OneLine("from " + track.PromoteFrom),
		details: fmt.Sprintf("revision %d: %s", newest.Number, title),
		next:    "promote " + model.ShellWord(track.Environment),
	}

	if earlier := len(track.Waiting) + track.MoreWaiting - 1; earlier > 0 {
		entry.details += fmt.Sprintf(" (and %d more)", earlier)
	}

	if track.Blocked != "" {
		entry.details = "blocked: " + track.Blocked
		entry.next = "host list -l " + model.ShellWord("env:"+track.PromoteFrom)
	} else if !track.MayPromote {
		entry.next += " --diff"
	}

	return entry
}
