package api

import (
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// listUndeliveredHostLists returns the host lists whose current members a host still lacks. The caller must be able
// to read that host or one of the members.
func listUndeliveredHostLists(c *call, r state.Reader, at scope) (any, error) {
	// Matching all hosts against every list is expensive, so wait for the organization's share of the CPU.
	state.Admit(r, at.org.ID)

	viewer := c.rolloutViewer(r, at)
	readable := func(id string) (spec.HostOfList, bool) {
		host, ok := state.Get[model.HostRow](r, id)
		if !ok || !at.mayRead(host) {
			return spec.HostOfList{}, false
		}

		env, ok := state.Get[model.EnvironmentRow](r, host.EnvID())
		if !ok {
			return spec.HostOfList{}, false
		}

		return spec.HostOfList{UUID: id, Environment: env.Name, Host: host.Name}, true
	}

	var docs []spec.UndeliveredList
	for _, list := range delivery.NewRoster(r, at.org.ID).Undelivered() {
		doc := spec.UndeliveredList{Members: []spec.HostOfList{}}
		if setting := list.Settings[0]; viewer.See(setting.Owner, false) {
			doc.Key = setting.Keys[0]
		}

		addListHosts(&doc, list, readable)
		if len(doc.Readers) > 0 || (doc.Hidden != "" && len(doc.Members) > 0) {
			docs = append(docs, doc)
		}
	}

	return unpagedList(docs), nil
}

// addListHosts adds the members and the readers of a list to its document. readable returns false for a hidden host.
func addListHosts(
	doc *spec.UndeliveredList, list delivery.ListDelivery, readable func(id string) (spec.HostOfList, bool),
) {
	for _, id := range list.Members {
		if host, ok := readable(id); ok {
			doc.Members = append(doc.Members, host)
		}
	}

	for _, reader := range list.Readers {
		if host, ok := readable(reader.HostID); ok {
			doc.Readers = append(doc.Readers, spec.ListReader{HostOfList: host, State: reader.State, Reason: reader.Reason})
		} else {
			doc.Hidden = combinedState(doc.Hidden, reader.State)
		}
	}
}

// combinedState returns the state of two readers of a host list together. It is running if either makes progress,
// because a failure is reported only once the list has gone as far as it can.
func combinedState(a, b model.RolloutState) model.RolloutState {
	for _, combined := range []model.RolloutState{model.RolloutRunning, model.RolloutFailed} {
		if a == combined || b == combined {
			return combined
		}
	}

	return model.RolloutPending
}
