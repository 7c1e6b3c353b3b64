package api

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/drift"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// driftResolutionEndpoints returns the endpoints for resolving drift, which is a difference between a machine and its
// desired state. Drift can be adopted into the desired state, or tolerated with a waiver.
func driftResolutionEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"host.drift.adopt": {
			need:     model.PermEdit,
			secrets:  noSecrets,
			body:     objectBody,
			newSteps: prepared(fetchAdopted, adoptDrift),
		},
		"waivers.list": reading(model.PermVisit, marksSecrets, listWaivers),
	}
}

// selectedHostIDs returns the ids of the hosts that match the parameter q and that the caller may read.
func selectedHostIDs(c *call, r state.Reader, at scope) (map[string]bool, error) {
	selection, err := c.fleet(r, at).Select(c.query.Get("q"), c.fleetAccess(r, at))
	if err != nil {
		return nil, err
	}

	ids := make(map[string]bool, len(selection.Hosts))
	for _, h := range selection.Hosts {
		ids[h.Row.ID] = true
	}

	return ids, nil
}

func listWaivers(c *call, r state.Reader, at scope) (any, error) {
	rows := state.List[model.WaiverRow](r, model.ObjectsOf(at.org.ID))
	selected, err := selectedHostIDs(c, r, at)
	var docs []model.HostWaiver
	for _, w := range rows {
		if selected[w.HostID] {
			docs = append(docs, drift.DescribeWaiver(r, w))
		}
	}

	return sortedList(docs), err
}

// sortedList returns items as a list, sorted in the order that pagination uses.
func sortedList[T any](items []T) spec.List[T] {
	slices.SortFunc(items, func(a, b T) int { return strings.Compare(spec.SortKey(a), spec.SortKey(b)) })
	return list(items)
}

// fetchAdopted reads the drifted file that an adoption needs from the machine, and returns nil if it needs none. If the
// file cannot be read, the error is left in c.refusal for the transaction.
func fetchAdopted(c *call) ([]byte, error) {
	view, err := c.srv.cfg.Store.View(c.req.Context())
	if err != nil {
		return nil, err
	}

	var content []byte
	content, c.refusal = driftedFile(c, view)
	return content, nil
}

// driftedFile reads a file from a host's machine, so that its current content can be adopted as the desired state. The
// body names the resource that has drifted, which means that it differs from its desired state. The read is recorded in
// the audit log. driftedFile returns nil and no error if the drift is not about a file's content.
func driftedFile(c *call, view *state.View) ([]byte, error) {
	at, err := c.scope(view)
	if err != nil {
		return nil, err
	}

	req, err := model.Decode[model.AdoptRequest](c.body)
	if err != nil {
		return nil, err
	}

	drifted, err := drift.Find(view, at.host, req.Resource)
	if err != nil || !drift.NeedsContent(drifted) {
		return nil, err
	}

	if err := checkMayAdoptContent(c, view, at); err != nil {
		return nil, err
	}

	// Limit how many large files the organization holds in memory at the same time.
	if err := c.reserveTransfer(); err != nil {
		return nil, err
	}

	path := agents.ResourceOf(view, drifted).ID
	content, err := readMachineFile(c, at, path)
	if model.CodeOf(err) == model.NotFound {
		err = model.Errorf(model.Conflict, "%s was deleted after the agent reported it: review a new proposal in a moment",
			path)
	}

	if err != nil {
		return nil, err
	}

	return content, auditFileRead(c, at, path)
}

// checkMayAdoptContent checks that the caller may read files from the host's machine, and that there is a machine to
// ask.
func checkMayAdoptContent(c *call, r state.Reader, at scope) error {
	if !at.permissions.Has(model.PermShell) {
		return model.Errorf(model.Forbidden,
			"adopting a file's content reads it from the machine, which requires the shell permission")
	}

	return checkHasMachine(c, r, at)
}

// adoptDrift changes the desired state to match what a machine has. content is the drifted file from fetchAdopted, if
// one is needed.
//
// Adopting takes two requests. A dry run returns a proposal, and the real request must quote that proposal's id. That
// way nothing is adopted that the caller has not reviewed. Depending on where the resource is defined, the proposal
// edits the host or the whole application, and the caller needs permission for that.
func adoptDrift(c *call, tx *state.Tx, at scope, content []byte) (any, error) {
	req, err := model.Decode[model.AdoptRequest](c.body)
	if err != nil {
		return nil, err
	}

	// The file was read before this transaction, so check the permission to read it again.
	drifted, err := drift.Find(tx, at.host, req.Resource)
	if err != nil {
		return nil, err
	}

	if drift.NeedsContent(drifted) {
		if err := checkMayAdoptContent(c, tx, at); err != nil {
			return nil, err
		}
	}

	// Computing the proposal is expensive, so wait for the organization's share of the CPU.
	state.Admit(tx, at.org.ID)
	proposed, err := drift.Propose(tx, drift.AdoptRequest{
		Host:    at.host,
		Drift:   drifted,
		Content: content,
		See:     c.sees(tx, at),
	})

	switch {
	case err != nil:
		return nil, err
	case proposed.EditsApplication() && !at.grants.At("", "").Has(model.PermEdit):
		return nil, model.Errorf(model.Forbidden,
			"adopting this edits the application for all its hosts, which you may not: ask a member of the group authors")
	case proposed.EditsHost() && !at.permissions.Has(model.PermEdit):
		return nil, model.Errorf(model.Forbidden,
			"adopting this edits the host, which you may not: ask a member of its group users")
	case req.Proposal == "" && !tx.IsDryRun():
		return nil, model.Errorf(model.Invalid,
			"proposal is missing: review this request with ?dry_run=true, and send adoption.proposal of that response")
	case req.Proposal != "" && req.Proposal != proposed.Proposal:
		return nil, model.Errorf(model.Conflict,
			"the machine or its desired state has changed since proposal %.40q: review a new one", req.Proposal)
	}

	if err := proposed.Apply(); err != nil {
		return nil, err
	}

	// These fields feed a dry run's response, the title of the resulting rollout, and the audit record.
	c.selection.Adoption = &proposed.Adoption
	c.rolloutTitle = "Adopt " + proposed.Adoption.Resource
	c.summary = "adopted the drift of " + proposed.Resource + " from " + at.host.Name
	return proposed.Adoption, nil
}
