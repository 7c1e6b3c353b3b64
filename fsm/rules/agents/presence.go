package agents

import (
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/state"
)

// Transition reports that an agent connected or disconnected.
type Transition struct {
	AgentID string
	Up      bool
	Version string
	Journal string           // id of its journal; "": unknown
	Problem string           // why it cannot work; known if Version is
	Copied  bool             // two machines run it with the same identity
	Single  bool             // one machine runs it; if both are false, that is not known
	Pause   model.AgentPause // known if Version is
	Started time.Time        // of its process; known if Version is
}

// IsNew reports whether the transition differs from the stored presence.
func (t Transition) IsNew(p *model.Presence) bool {
	if p.Up != t.Up || (t.Copied && !p.Copied) || (t.Single && p.Copied) {
		return true
	}

	// Two copies may have different versions.
	return t.Version != "" && !p.Copied &&
		(p.Version != t.Version || p.Problem != t.Problem || p.Pause != t.Pause || !p.Started.Equal(t.Started))
}

// Copied reports whether two machines run an agent with the same identity. It must not get orders then, since only one
// of the machines would carry out each.
func Copied(r state.Reader, agentID string) bool {
	p, ok := state.Get[model.Presence](r, agentID)
	return ok && p.Copied
}

// copiedText tells users why a host gets no changes.
const copiedText = "two machines run the agent of this host, because one is a copy of the other: " +
	"stop the copy, or run muster machine separate"

const problemText = "the agent cannot work: "

// Problem returns why the agent of a host cannot work until a person steps in, or "".
func Problem(r state.Reader, hostID string) string {
	a, ok := state.Find[model.Agent](r, model.AgentOfHost(hostID))
	if !ok {
		return ""
	}

	switch p, ok := state.Get[model.Presence](r, a.ID); {
	case ok && p.Copied:
		return copiedText
	case ok && p.Up && p.Problem != "":
		return problemText + p.Problem
	}

	return ""
}

// RecordPresence writes several transitions in one commit. It skips those that are recorded already.
func RecordPresence(tx *state.Tx, ts []Transition) error {
	for _, t := range ts {
		p, ok := state.Edit[model.Presence](tx, t.AgentID)
		if !ok || !t.IsNew(p) {
			continue
		}

		if p.Up != t.Up {
			p.Since = tx.Now()
			if err := reportPresence(tx, t); err != nil {
				return err
			}
		}

		if (t.Copied && !p.Copied) || (t.Single && p.Copied) {
			text := copiedText
			p.Copied = t.Copied
			if !p.Copied {
				text = "only one machine runs the agent of this host again; it gets changes"
			}

			if err := reportAgent(tx, t.AgentID, text); err != nil {
				return err
			}
		}

		if t.Version != "" && p.Problem != t.Problem {
			text := problemText + t.Problem
			p.Problem = t.Problem
			if p.Problem == "" {
				text = "the agent works again"
			}

			if err := reportAgent(tx, t.AgentID, text); err != nil {
				return err
			}
		}

		if err := recordPause(tx, p, t); err != nil {
			return err
		}

		p.Up = t.Up
		if t.Version != "" {
			p.Version = t.Version
		}

		if t.Version != "" && !p.Started.Equal(t.Started) {
			p.Started = t.Started
			p.Restarted = tx.Now()
		}

		if err := state.Put(tx, p); err != nil {
			return err
		}
	}

	return recordJournals(tx, ts)
}

// recordJournals records the journal of each agent. While an agent is not in sync its previous journal stays recorded,
// which shows whether the journal was lost.
func recordJournals(tx *state.Tx, ts []Transition) error {
	for _, t := range ts {
		a, ok := state.Get[model.Agent](tx, t.AgentID)
		if !ok || !JournalChanged(tx, t.AgentID, t.Journal) {
			continue
		}

		sync, ok := state.Edit[model.AgentSync](tx, t.AgentID)
		if !ok || !InSync(tx, a, sync) {
			continue
		}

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
	if !ok || sync.Journal == journal {
		return false
	}

	a, ok := state.Get[model.Agent](r, agentID)
	return ok && InSync(r, a, sync)
}

// ReportExcess reports on the hosts of agents that they send too many messages. Unknown agents are skipped.
func ReportExcess(tx *state.Tx, agentIDs []string) error {
	for _, id := range agentIDs {
		if err := reportAgent(tx, id, "the agent sends more messages than it may; what exceeds the limit is dropped: "+
			"look for a second copy of the agent, or restart it"); err != nil {
			return err
		}
	}

	return nil
}

func reportPresence(tx *state.Tx, t Transition) error {
	text := "the agent is disconnected"
	if t.Up {
		text = "the agent is connected"
	}

	return reportAgent(tx, t.AgentID, text)
}

func reportAgent(tx *state.Tx, agentID, text string) error {
	a, ok := state.Get[model.Agent](tx.Untracked(), agentID)
	if !ok {
		return nil
	}

	return notify.Host(tx, model.AgentLogOf, model.NoticeAgent, a.HostID, text)
}
