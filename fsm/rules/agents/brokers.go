package agents

import (
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Bus returns what the leader found out about the brokers.
func Bus(r state.Reader) model.BusRow {
	if b, ok := state.Get[model.BusRow](r, model.BusKey); ok {
		return *b
	}

	return model.BusRow{}
}

// BrokerProblems says for administrators of the site which brokers do not work, since when, and what to do.
func BrokerProblems(r state.Reader) []string {
	var out []string
	for _, p := range Bus(r).Problems {
		text := p.Broker + " " + brokerFault(p)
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

func brokerFault(p model.BrokerProblem) string {
	since := " since " + showTime(p.Since)
	switch p.Fault {
	case model.BrokerBlocked:
		return "has accepted no messages" + since
	case model.BrokerSilent:
		return "has not answered" + since
	}

	return "has been unreachable" + since
}

// busWaits says why no agent gets messages, or "". It names no address, since users of organizations read it.
func busWaits(r state.Reader) string {
	b := Bus(r)
	if !b.Down || len(b.Problems) == 0 {
		return ""
	}

	return fmt.Sprintf("message broker %s since %s", b.Problems[0].Fault, showTime(b.Problems[0].Since))
}

// showTime returns a time as these messages have it, to the second.
func showTime(t time.Time) string { return t.UTC().Format(time.DateTime + " UTC") }
