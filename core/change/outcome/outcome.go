// Package outcome decides whether hosts have a change. The command line turns the result into an exit status, and the
// web interface shows it. See DESIGN.md for the rules.
package outcome

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxReasons limits both the reasons and the notes of an outcome.
const maxReasons = 50

// hiddenHost stands for all the hosts that the caller may not read.
const hiddenHost = "a host that you may not see"

// Caller has what is needed to read an organization with one caller's permissions.
type Caller struct {
	rollout.Viewer
	Fleet  *fleet.Index
	Access fleet.Access
}

// judge collects the findings about one scope.
type judge struct {
	Caller
	scope model.OutcomeScope
	envID string // of the environment that the scope names, or ""

	result   model.Outcome
	findings []*finding
	byCause  map[cause]*finding

	own       []*model.RolloutRow // the scope's rollouts and their successors
	sites     []*model.SiteRow
	handover  rollout.Handover          // nil unless the scope is an apply
	hosts     map[string]*host          // all hosts of the organization, by ID
	explained map[string]bool           // IDs of the hosts whose state a rollout or a host list accounts for
	origins   map[string]rollout.Origin // by the rollout's key

	departures map[string]*agents.Departure // by host ID
	// leaving has the IDs of the hosts whose machines an apply is going to destroy. They are not in hosts, because a
	// broken machine must not prevent its own replacement.
	leaving map[string]bool
}

// cause is what the hosts of a finding have in common.
type cause struct {
	state model.OutcomeState // OutcomeSucceeded for a note
	// The names of the hosts go between these two parts of the message.
	before, after string
	next          string
	unfixed       bool // a vulnerability may remain
	isWarning     bool // it is a note that even a quiet client shows
}

// finding is a cause with its hosts.
type finding struct {
	cause
	hosts  []string
	detail string // from the first host, because errors often differ in a time or an address
}

// Get returns the outcome of a scope. It returns a Forbidden error unless the caller may read the objects that the
// scope names, and an Invalid error for an invalid scope. An empty scope has all hosts that the caller may read.
func Get(caller Caller, scope model.OutcomeScope) (model.Outcome, error) {
	if len(scope.Rollouts) == 0 && !scope.HasHosts() {
		scope.Selector = "*"
	}

	j := &judge{
		Caller:    caller,
		scope:     scope,
		result:    model.Outcome{Reasons: []model.OutcomeReason{}},
		byCause:   map[cause]*finding{},
		hosts:     map[string]*host{},
		explained: map[string]bool{},
		origins:   map[string]rollout.Origin{},
	}

	if err := j.checkScope(); err != nil {
		return model.Outcome{}, err
	}

	if scope.HasHosts() || len(scope.Rollouts) > 1 {
		state.Admit(j.State, j.OrgID)
	}

	if j.isDeployment() {
		j.leaving = machines.LeavingHosts(j.State, j.OrgID)
	}

	j.departures = agents.Departures(j.State, model.EphemeralAgentsOf(j.OrgID))
	for _, id := range scope.Rollouts {
		j.judgeOwnRollout(id)
	}

	// While the scope's own rollouts run, they may still correct everything else.
	own := j.combinedState()
	if own != model.OutcomeRunning && (scope.HasHosts() || j.mayHaveChangedLists()) {
		if err := j.judgeHosts(); err != nil {
			return model.Outcome{}, err
		}
	}

	// Other work can't undo a failure of those rollouts, so nobody needs to wait for it.
	j.result.State = own
	if own != model.OutcomeFailed {
		j.result.State = j.combinedState()
	}

	j.writeFindings()
	return j.result, nil
}

// combinedState returns the state of all findings so far. Work goes as far as it can before a failure is reported, and
// a failure takes precedence over hosts that will catch up later.
func (j *judge) combinedState() model.OutcomeState {
	for _, combined := range []model.OutcomeState{model.OutcomeRunning, model.OutcomeFailed, model.OutcomeBlocked} {
		if slices.ContainsFunc(j.findings, func(f *finding) bool { return f.state == combined }) {
			return combined
		}
	}

	return model.OutcomeSucceeded
}

// add records a cause for some hosts that the caller may read, or without hosts.
func (j *judge) add(c cause, detail string, hosts ...string) {
	if j.byCause[c] == nil {
		j.byCause[c] = &finding{cause: c, detail: detail}
		j.findings = append(j.findings, j.byCause[c])
	}

	j.byCause[c].hosts = append(j.byCause[c].hosts, hosts...)
}

// addHost records a cause for any host. It keeps only the state if the host is hidden.
func (j *judge) addHost(h *host, c cause, detail string) {
	if h.isVisible {
		j.add(c, detail, h.name())
	} else if c.state != model.OutcomeSucceeded {
		j.addHidden(c.state, "muster status")
	}
}

// addHidden records the state of a hidden host. command shows the details to someone who may see them.
func (j *judge) addHidden(verdict model.OutcomeState, command string) {
	text := "not applied yet on " + hiddenHost
	if verdict == model.OutcomeFailed {
		text = "the change has failed on " + hiddenHost + ", or has not reached it"
	}

	j.add(cause{state: verdict, before: text}, "ask an administrator to run "+command)
}

// writeFindings turns the findings into the reasons and notes of the result.
func (j *judge) writeFindings() {
	order := []model.OutcomeState{model.OutcomeFailed, model.OutcomeBlocked, model.OutcomeRunning}
	slices.SortStableFunc(j.findings, func(a, b *finding) int {
		return cmp.Or(slices.Index(order, a.state)-slices.Index(order, b.state), len(b.hosts)-len(a.hosts))
	})

	for _, f := range j.findings {
		reason := f.reason()
		switch isNote := f.state == model.OutcomeSucceeded; {
		case f.isWarning:
			j.result.Warnings = append(j.result.Warnings, reason.Message)
		case isNote && len(j.result.Notes) < maxReasons:
			j.result.Notes = append(j.result.Notes, reason.Message)
		case !isNote && len(j.result.Reasons) < maxReasons:
			j.result.Reasons = append(j.result.Reasons, reason)
		}
	}
}

// hostArgument marks the place of a host in a command, so that hosts with the same cause have the same command.
const hostArgument = "{host}"

// hostCommand returns a command line that ends with a host.
func hostCommand(words string) string { return "muster " + words + " " + hostArgument }

// reason returns the finding's document. A command for one host says HOST if the finding has several.
func (f *finding) reason() model.OutcomeReason {
	hosts := model.Union(f.hosts)
	argument := "HOST"
	if len(hosts) == 1 {
		argument = model.ShellWord(hosts[0])
	}

	return model.OutcomeReason{
		State:   f.state,
		Message: strings.TrimSuffix(f.before+model.SomeNames(hosts)+f.after+": "+f.detail, ": "),
		Next:    strings.Replace(f.next, hostArgument, argument, 1),
		Unfixed: f.unfixed,
	}
}

func failed(text, next string) cause {
	return cause{state: model.OutcomeFailed, before: text, next: next}
}

// failedTask returns the cause for a failed task. It doesn't suggest retrying a refusal, whose error says what to
// correct.
func failedTask(failure *model.Failure, retry string) cause {
	if failure.Refused {
		retry = ""
	}

	return failed(failure.Summary+" failed on ", retry)
}

func blocked(text, next string) cause {
	return cause{state: model.OutcomeBlocked, before: text, next: next}
}

func running(text string) cause { return cause{state: model.OutcomeRunning, before: text} }

func note(text string) cause { return cause{state: model.OutcomeSucceeded, before: text} }

func warning(text string) cause {
	return cause{state: model.OutcomeSucceeded, before: text, isWarning: true}
}
