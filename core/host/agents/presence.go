package agents

import (
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Transition reports that an agent connected or disconnected.
type Transition struct {
	AgentID string
	Up      bool
	Version string
	Schema  uint32           // valid if Version is set
	Journal string           // id of its journal; "": unknown
	Problem string           // why it cannot work; valid if Version is set
	Copied  bool             // two machines run it with the same identity
	Single  bool             // one machine runs it; if both are false, that is not known
	Pause   model.AgentPause // valid if Version is set
	Started time.Time        // when its process started; valid if Version is set
}

// IsNew reports whether the transition differs from the stored presence.
func (t Transition) IsNew(p *model.Presence) bool {
	if p.Up != t.Up || t.changesCopied(p) {
		return true
	}

	// Two copies of an agent may report different details, which would alternate forever.
	if t.Version == "" || p.Copied {
		return false
	}

	isOtherProcess := p.Version != t.Version || p.Schema != t.Schema || !p.Started.Equal(t.Started)
	return isOtherProcess || p.Problem != t.Problem || p.Pause != t.Pause
}

// changesCopied reports whether a second machine with the agent's identity has appeared or disappeared.
func (t Transition) changesCopied(p *model.Presence) bool {
	return (t.Copied && !p.Copied) || (t.Single && p.Copied)
}

// IsCopied reports whether two machines run an agent with the same identity. It must not get orders then, since only
// one of the machines would carry out each.
func IsCopied(r state.Reader, agentID string) bool {
	p, ok := state.Get[model.Presence](r, agentID)
	return ok && p.Copied
}

// copiedText tells users why a host gets no changes.
const copiedText = "two machines run the agent of this host, because one is a copy of the other: " +
	"stop the copy, or run muster agent separate"

const problemText = "the agent cannot work: "

// Problem returns why the agent of a host cannot work until a person steps in, or "".
func Problem(r state.Reader, hostID string) string {
	switch p, ok := lookup.PresenceOf(r, hostID); {
	case ok && p.Copied:
		return copiedText
	case ok && p.Up && p.Problem != "":
		return problemText + p.Problem
	}

	return ""
}

// RecordPresence stores several transitions in one commit. It skips unknown agents and transitions that are already
// recorded.
func RecordPresence(tx *state.Tx, ts []Transition) error {
	for _, t := range ts {
		p, ok := state.Edit[model.Presence](tx, t.AgentID)
		if !ok || !t.IsNew(p) {
			continue
		}

		if err := recordTransition(tx, p, t); err != nil {
			return err
		}
	}

	return recordJournals(tx, ts)
}

// recordTransition updates an agent's stored presence (whether it is connected, and what it last said about itself)
// from the observation t. Changes that matter to users, such as a lost connection, are logged for the host.
func recordTransition(tx *state.Tx, p *model.Presence, t Transition) error {
	if p.Up != t.Up {
		if err := reportPresence(tx, p, t.Up); err != nil {
			return err
		}

		p.Since = tx.Now()
		p.ReportedOffline = false
		p.Accepted = false
	}

	// Each of these updates one part of p, and logs it if it has changed.
	if err := recordCopied(tx, p, t); err != nil {
		return err
	}

	if err := recordProblem(tx, p, t); err != nil {
		return err
	}

	if err := recordPause(tx, p, t); err != nil {
		return err
	}

	p.Up = t.Up
	if t.Version != "" { // without a version, the start time is unknown too
		p.Version = t.Version
		p.Schema = t.Schema

		// Started comes from the machine's clock. Restarted records the same event in the cluster's time.
		if !p.Started.Equal(t.Started) {
			p.Started = t.Started
			p.Restarted = tx.Now()
		}
	}

	return state.Put(tx, p)
}

// recordCopied updates p.Copied, and logs a change.
func recordCopied(tx *state.Tx, p *model.Presence, t Transition) error {
	if !t.changesCopied(p) {
		return nil
	}

	p.Copied = t.Copied
	if p.Copied {
		return reportAgent(tx, t.AgentID, copiedText)
	}

	return reportAgent(tx, t.AgentID, "only one machine runs the agent of this host again; it gets changes")
}

// recordProblem updates p.Problem, and logs a change.
func recordProblem(tx *state.Tx, p *model.Presence, t Transition) error {
	if t.Version == "" || p.Problem == t.Problem {
		return nil
	}

	p.Problem = t.Problem
	if p.Problem == "" {
		return reportAgent(tx, t.AgentID, "the agent works again")
	}

	return reportAgent(tx, t.AgentID, problemText+t.Problem)
}

// recordJournals stores the ID of each agent's journal. While an agent is not in sync after a restore, the earlier ID
// is kept, because comparing the two shows whether the journal was lost.
func recordJournals(tx *state.Tx, ts []Transition) error {
	for _, t := range ts {
		if !JournalChanged(tx, t.AgentID, t.Journal) {
			continue
		}

		sync, _ := state.Edit[model.AgentSync](tx, t.AgentID) // JournalChanged has found it
		sync.Journal = t.Journal
		if err := state.Put(tx, sync); err != nil {
			return err
		}
	}

	return nil
}

// JournalChanged reports whether recordJournals would record the journal of an agent.
func JournalChanged(r state.Reader, agentID, journal string) bool {
	if journal == "" {
		return false
	}

	sync, ok := state.Get[model.AgentSync](r, agentID)
	return ok && sync.Journal != journal && sync.Epoch == r.Epoch()
}

// ReportExcess reports, for the host of each agent, that the agent sends too many messages. Unknown agents are skipped.
func ReportExcess(tx *state.Tx, agentIDs []string) error {
	for _, id := range agentIDs {
		if err := reportAgent(tx, id, "the agent sends more messages than it may; what exceeds the limit is dropped: "+
			"look for a second copy of the agent, or restart it"); err != nil {
			return err
		}
	}

	return nil
}

// reportPresence logs that an agent has connected or disconnected. old is its presence until now. Most disconnections
// are brief, so people are notified only by ReportOffline, and when a host that it has reported returns.
func reportPresence(tx *state.Tx, old *model.Presence, isUp bool) error {
	agent, ok := state.Get[model.Agent](tx.Untracked(), old.AgentID)
	switch {
	case !ok:
		return nil
	case !isUp:
		return notify.Host(tx, model.AgentLogOf, "", agent.HostID, "the agent is disconnected")
	case old.ReportedOffline:
		return notify.Host(tx, model.AgentLogOf, model.NoticeOffline, agent.HostID, "the host is online again")
	}

	return notify.Host(tx, model.AgentLogOf, "", agent.HostID, "the agent is connected")
}

func reportAgent(tx *state.Tx, agentID, text string) error {
	a, ok := state.Get[model.Agent](tx.Untracked(), agentID)
	if !ok {
		return nil
	}

	return notify.Host(tx, model.AgentLogOf, model.NoticeAgent, a.HostID, text)
}
