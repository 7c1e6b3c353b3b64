package access

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Request describes who is about to commit a transaction.
type Request struct {
	gate.Request

	// Grants holds the actor's permissions from before the transaction.
	Grants Grants
	// Approver holds the current permissions of the person who has approved the request, if there is one.
	Approver Grants
	// DriverKeys describes the server's drivers. It may be nil.
	DriverKeys DriverKeys
}

// Verdict is the result of Check. Its Reasons can name environments that are hidden from the actor.
type Verdict struct {
	gate.Verdict

	// LacksDeploy reports that the transaction affects hosts to which the actor may not deploy.
	LacksDeploy bool
}

// proposal is a note that the actor was admitted with the edit permission alone.
type proposal struct{ hostIDs []string }

// Propose notes that a transaction edits the desired state, and that its actor has the edit permission for that. Check
// then requires the deploy permission on every host that the transaction changes, and holds the transaction for
// approval where the actor lacks it. hostIDs are hosts that a rollout will edit later, in their turns.
//
// From here on, the transaction plans without the secrets that Blindfold has excluded.
func Propose(tx *state.Tx, hostIDs ...string) {
	tx.Note(proposal{hostIDs})
	resolve.WearBlindfold(tx)
}

// Check compares the effects of a transaction with the actor's permissions, and then with the gates. Call it after the
// last write. If the verdict holds the transaction, discard the transaction and store the request with gate.Store.
// Otherwise call gate.Clear before committing.
//
// It returns a Forbidden error if no approval could make the transaction acceptable.
func Check(tx *state.Tx, req Request) (Verdict, error) {
	grants := req.Grants.Union(req.Approver)
	if err := checkSecrets(tx, req.OrgID, grants, req.DriverKeys); err != nil {
		return Verdict{}, err
	}

	for _, tx := range withTrials(tx) {
		if err := checkWithheld(tx, req.OrgID, req.Grants); err != nil {
			return Verdict{}, err
		}
	}

	denied, err := deniedTargets(tx, req.OrgID, grants)
	if err != nil {
		return Verdict{}, err
	}

	isProposal := len(state.Notes[proposal](tx)) > 0
	if !denied.isEmpty() && !isProposal {
		return Verdict{}, errCannotDeploy(tx, req.Grants, denied)
	}

	if err := checkUngatedEnrollment(tx, req.OrgID, req.Grants); err != nil {
		return Verdict{}, err
	}

	gates, err := gate.Examine(tx, req.Request)
	if err != nil {
		return Verdict{}, err
	}

	// A promotion needs two people who may deploy. An author can be the second only if the requester is the first.
	if !denied.isEmpty() || req.Actor.KeyID != "" {
		gates.Editors = model.Union(gates.Editors, promotedAuthors(tx))
	}

	if denied.isEmpty() {
		return Verdict{Verdict: gates}, nil
	}

	verdict := Verdict{Verdict: gates, LacksDeploy: true}
	verdict.Approval = true
	verdict.Reasons = slices.Insert(verdict.Reasons, 0,
		req.Actor.Name+" cannot deploy to "+describe(tx, req.Grants, denied))
	verdict.Gated = model.Union(verdict.Gated, denied.environmentIDs())
	verdict.Hosts = max(verdict.Hosts, denied.countHosts(tx.Before()))
	return verdict, nil
}

// promotedAuthors returns the IDs of the people who made the revisions that a transaction promotes.
func promotedAuthors(tx *state.Tx) (ids []string) {
	for _, promotion := range state.Created[model.RevisionRow](tx) {
		for _, id := range promotion.Promotes {
			if row, ok := state.Get[model.RevisionRow](tx.Before(), model.RevisionKey(promotion.OrgID, id)); ok {
				ids = append(ids, row.People...)
			}
		}
	}

	return ids
}

// CheckTargets is the part of Check that concerns permissions, for background work such as a host's turn in a rollout.
// Nobody is there to approve anything, so it returns a Forbidden error if the transaction takes effect where grants
// don't allow deploying.
func CheckTargets(tx *state.Tx, orgID string, grants Grants) error {
	// Such work edits single hosts, which cannot set the keys that drivers declare.
	if err := checkSecrets(tx, orgID, grants, nil); err != nil {
		return err
	}

	denied, err := deniedTargets(tx, orgID, grants)
	if err != nil || denied.isEmpty() {
		return err
	}

	return errCannotDeploy(tx, grants, denied)
}

// Include makes Check count what a trial has done, as if tx had done it.
func Include(tx, trial *state.Tx, orgID string) error {
	Propose(trial)
	tried, err := targetsOf(trial, orgID)
	if err != nil {
		return err
	}

	tx.Note(tried)
	tx.Note(trialNote{trial})
	return gate.Include(tx, trial, orgID)
}

// deniedTargets returns the part of a transaction's targets to which an actor may not deploy.
func deniedTargets(tx *state.Tx, orgID string, grants Grants) (targets, error) {
	// Most requests come from people who may deploy everywhere, and their reach is never computed.
	if grants.Everywhere().Has(model.PermDeploy) {
		return targets{}, nil
	}

	all, err := targetsOf(tx, orgID)
	if err != nil {
		return targets{}, err
	}

	if err := all.addSecretGains(tx, grants); err != nil {
		return targets{}, err
	}

	all.removeAllowed(grants)
	return all, nil
}

func errCannotDeploy(tx *state.Tx, grants Grants, denied targets) error {
	return model.Errorf(model.Forbidden, "this changes the desired state, and you don't have permission to deploy to %s. "+
		"Ask an administrator for access", describe(tx, grants, denied))
}

// describe names the environments of denied targets, as far as the actor may see them.
func describe(tx *state.Tx, grants Grants, denied targets) string {
	var names []string
	for _, id := range denied.environmentIDs() {
		env, exists := state.Get[model.EnvironmentRow](tx.Before(), id)
		switch {
		case !exists:
			names = append(names, "a new environment")
		case grants.At(id, "").Has(model.PermDeploy):
			names = append(names, "some hosts of "+env.Name)
		case grants.At(id, "").Has(model.PermVisit):
			names = append(names, env.Name)
		default:
			names = append(names, "a hidden environment")
		}
	}

	if len(names) == 0 {
		return "the organization"
	}

	text := strings.Join(model.Union(names), ", ")
	if denied.gainsSecret {
		text += " as a whole, which giving a host a new secret requires"
	}

	return text
}
