package agents

import (
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Bus returns the health of the message brokers, as last recorded by the leader.
func Bus(r state.Reader) model.BusRow {
	if b, ok := state.Get[model.BusRow](r, model.BusKey); ok {
		return *b
	}

	return model.BusRow{}
}

// BrokerProblems returns a message for each broker that does not work, with the time it stopped and a remedy. The
// messages contain addresses, so they are only for cluster administrators.
func BrokerProblems(r state.Reader) []string {
	var out []string
	for _, p := range Bus(r).Problems {
		text := p.Broker + " " + describeBrokerProblem(p)
		if p.Detail != "" {
			text += " (" + p.Detail + ")"
		}

		remedy := p.Remedy
		if p.Fault == model.BrokerBlocked {
			remedy = "free memory or disk space on its machine, or raise its limits"
		}

		out = append(out, text+": "+remedy)
	}

	return out
}

func describeBrokerProblem(p model.BrokerProblem) string {
	since := " since " + formatTime(p.Since)
	switch p.Fault {
	case model.BrokerBlocked:
		return "has accepted no messages" + since
	case model.BrokerSilent:
		return "has not answered" + since
	}

	return "has been unreachable" + since
}

// busWaitReason returns why no agent can receive messages, or "". It omits the brokers' addresses, because users of all
// organizations read it.
func busWaitReason(r state.Reader) string {
	b := Bus(r)
	if !b.Down || len(b.Problems) == 0 {
		return ""
	}

	return fmt.Sprintf("message broker %s since %s", b.Problems[0].Fault, formatTime(b.Problems[0].Since))
}

// formatTime formats a time for messages, in UTC and to the second.
func formatTime(t time.Time) string { return t.UTC().Format(time.DateTime + " UTC") }
