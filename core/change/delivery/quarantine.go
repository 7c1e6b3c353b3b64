package delivery

import (
	"errors"
	"maps"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A machine can say anything about itself: the name with which it enrolls, its facts, and the properties that its
// platform learns from it. Together these are its report. Templates and roles read the report, so a lie could put a
// secret on the machine.
//
// Every report is therefore tried first. If the host would receive a secret that it doesn't have yet, the trial is
// discarded and the report goes into quarantine. Templates and roles then keep reading the earlier report, whatever
// causes them to run, until a person approves the new one or it no longer delivers a new secret.

// errDiscard makes Tx.Atomic discard the writes of a function that succeeded.
var errDiscard = errors.New("discarded")

// unlessSecretsAreGained calls accept. If that gives a host new secrets, it undoes the call and returns their names.
func unlessSecretsAreGained(tx *state.Tx, hostID string, accept func() error) (gained []string, err error) {
	before := revision.ViewOf(tx.Snapshot(), hostID)
	err = tx.Atomic(func() error {
		if err := accept(); err != nil {
			return err
		}

		if gained = gainedSecrets(tx, before); len(gained) > 0 {
			return errDiscard
		}

		return nil
	})
	if errors.Is(err, errDiscard) {
		return gained, nil
	}

	return nil, err
}

// gainedSecrets returns the names of the secrets that a host receives in a transaction, but not in an earlier view.
func gainedSecrets(tx *state.Tx, before revision.View) []string {
	view := revision.ViewOf(tx, before.HostID())
	secrets := plan.SecretsInView(view)

	// An application that holds earlier facts gets the accepted ones later, without another check.
	if row, ok := state.Get[model.FactsRow](tx, view.HostID()); ok && len(row.Held) > 0 {
		unheld := *row
		unheld.Held = nil
		maps.Copy(secrets, plan.SecretsInView(withFacts(view, &unheld)))
	}

	if len(secrets) == 0 {
		return nil
	}

	return secrets.NewSince(plan.SecretsInView(before))
}

// withFacts returns a view in which the host has another FactsRow.
func withFacts(view revision.View, row *model.FactsRow) revision.View {
	rows := &state.RowSet{}
	rows.Put(row)
	return view.Earlier(rows)
}

// putInQuarantine stores a host's accepted facts with a quarantine for the secrets that its report would deliver. If
// the row has no quarantine yet, the host keeps its current properties. The organization is notified, and an earlier
// rejection ends, unless all of these secrets were announced before.
func putInQuarantine(tx *state.Tx, row model.FactsRow, secrets []string) error {
	var quarantine model.Quarantine
	if row.Quarantine != nil {
		quarantine = *row.Quarantine
	} else if machine, ok := state.Get[model.MachineRow](tx, row.HostID); ok {
		quarantine.Properties = machine.Properties
	}

	isNews := len(without(secrets, quarantine.Secrets)) > 0
	quarantine.Secrets = secrets
	if isNews {
		quarantine.RejectedBy = ""
	}

	row.Quarantine = &quarantine
	if err := state.Put(tx, &row); err != nil || !isNews {
		return err
	}

	return notify.Admission(tx, model.NoticeGate, row.HostID, quarantine.Reason())
}

// checkProperties stores a machine with new properties. accept makes them take effect, unless they would deliver a new
// secret or the host is already in quarantine.
func checkProperties(tx *state.Tx, machine *model.MachineRow, accept func() error) error {
	if err := CatchUp(tx, machine.HostID); err != nil {
		return err
	}

	row := acceptedFactsRow(tx, machine.OrgID, machine.HostID)
	if row.Quarantine != nil {
		row.Pending = true
		if err := state.Put(tx, &row); err != nil {
			return err
		}

		return PutProperties(tx, machine)
	}

	gained, err := unlessSecretsAreGained(tx, machine.HostID, accept)
	if err != nil || len(gained) == 0 {
		return err
	}

	if err := putInQuarantine(tx, row, gained); err != nil {
		return err
	}

	return PutProperties(tx, machine)
}

// acceptedFactsRow returns a copy of a host's FactsRow, or an equivalent row if it has none.
func acceptedFactsRow(r state.Reader, orgID, hostID string) model.FactsRow {
	if row, ok := state.Get[model.FactsRow](r, hostID); ok {
		return *row
	}

	return model.FactsRow{OrgID: orgID, HostID: hostID, Digest: plan.FactsDigest(r, hostID, "")}
}

// acceptReport makes everything that a host's machine has reported take effect, and ends its quarantine. old is the
// host's current row, and failure is for acceptFacts. The host must have caught up.
func acceptReport(tx *state.Tx, old *model.FactsRow, failure error) error {
	reported, hasMachine := state.Get[model.MachineRow](tx, old.HostID)
	if old.Quarantine == nil || !hasMachine {
		if err := acceptFacts(tx, old, failure); err != nil {
			return err
		}

		return followMachine(tx, old.HostID)
	}

	// Rewind the properties to those that all hosts were planned with, so that they can arrive like any others.
	accepted, _ := lookup.AcceptedMachine(tx, old.HostID)
	if err := state.Put(tx, accepted); err != nil {
		return err
	}

	markDelivered(tx)
	var err error
	if old.Quarantine.IsFirst {
		err = acceptFirstFacts(tx, old)
	} else {
		err = acceptFacts(tx, old, failure)
	}

	if err != nil {
		return err
	}

	if err := PutProperties(tx, reported); err != nil {
		return err
	}

	return followMachine(tx, old.HostID)
}

// acceptFirstFacts is like acceptFacts, for a host whose applications were installed without its facts and perhaps
// without its name. It applies them all again.
func acceptFirstFacts(tx *state.Tx, old *model.FactsRow) error {
	digest, err := state.PutContent(tx, old.OrgID, model.ToJSON(mergedFacts(tx, old)))
	if err != nil {
		return err
	}

	view := revision.ViewOf(tx, old.HostID)
	m := &move{orgID: old.OrgID, rows: &state.RowSet{}}
	m.rows.Capture(view, state.NameOf(old))
	m.delta.HostIDs = []string{old.HostID}
	for _, installed := range plan.InstallationsByPosition(view, old.HostID) {
		m.delta.ForcedApps = model.Union(m.delta.ForcedApps, []string{installed.AppID})
	}

	row := &model.FactsRow{OrgID: old.OrgID, HostID: old.HostID, Digest: digest, Planned: tx.Now()}
	if err := state.Put(tx, row); err != nil {
		return err
	}

	p := hostPlanner{tx: tx, hostID: old.HostID}
	return p.plan(m)
}

// ReviewReport returns what a host's machine has reported, and what accepting it would deliver. It leaves the
// transaction unchanged.
func ReviewReport(tx *state.Tx, host *model.HostRow) (review model.FactReview, err error) {
	if lookup.Quarantine(tx, host.ID) == nil {
		return model.FactReview{
			State:   model.ReviewAccepted,
			Secrets: []string{},
			Roles:   []string{},
			Claims:  []model.FactChange{},
		}, nil
	}

	err = tx.RunAndDiscard(func() (err error) {
		review, err = acceptAndDescribe(tx, host)
		return err
	})

	return review, err
}

// ApproveReport ends a host's quarantine, and queues the changes that follow from its machine's report. reviewID is the
// ID from ReviewReport. It returns a Conflict error if the report or its secrets have changed since, or if the host is
// not in quarantine.
func ApproveReport(tx *state.Tx, host *model.HostRow, reviewID string) error {
	review, err := acceptAndDescribe(tx, host)
	if err != nil {
		return err
	}

	if review.ID != reviewID {
		return errOutdatedReview(host)
	}

	return notify.Admission(tx, "", host.ID, "the facts of its machine were approved"+notify.AskedBy(tx))
}

// RejectReport records that a person has rejected the report of a host's machine. The host stays in quarantine, and can
// still be approved. It returns the same errors as ApproveReport.
func RejectReport(tx *state.Tx, host *model.HostRow, reviewID string) error {
	review, err := ReviewReport(tx, host)
	if err != nil {
		return err
	}

	if review.State == model.ReviewAccepted || review.ID != reviewID {
		return errOutdatedReview(host)
	}

	row := acceptedFactsRow(tx, host.OrgID, host.ID)
	quarantine := *row.Quarantine
	quarantine.RejectedBy = tx.Actor()
	row.Quarantine = &quarantine
	if err := state.Put(tx, &row); err != nil {
		return err
	}

	return notify.Admission(tx, "", host.ID, "the facts of its machine were rejected"+notify.AskedBy(tx))
}

func errOutdatedReview(host *model.HostRow) error {
	return model.Errorf(model.Conflict, "the facts of host %q, or the secrets that they deliver, are not the ones in "+
		"that review: run muster host facts --review again, and use the new ID", host.Name)
}

// acceptAndDescribe accepts the report of a host in quarantine, and describes what that has changed.
func acceptAndDescribe(tx *state.Tx, host *model.HostRow) (review model.FactReview, err error) {
	if err := CatchUp(tx, host.ID); err != nil {
		return review, err
	}

	old, ok := state.Get[model.FactsRow](tx, host.ID)
	if !ok || old.Quarantine == nil {
		return review, model.Errorf(model.Conflict, "no facts of host %q are waiting for approval", host.Name)
	}

	before := revision.ViewOf(tx.Snapshot(), host.ID)
	review.Claims = listClaims(tx, host, old)
	if err := acceptReport(tx, old, nil); err != nil {
		return review, err
	}

	review.Roles = []string{}
	joined := without(lookup.Membership(tx, host.ID).Roles, lookup.Membership(before, host.ID).Roles)
	for _, role := range lookup.Roles(revision.ViewOf(tx, host.ID), joined) {
		review.Roles = append(review.Roles, role.Name)
	}

	// The ID is long enough that a machine cannot find a second report with the same one.
	review.Secrets = append([]string{}, gainedSecrets(tx, before)...)
	review.ID = state.Digest(model.ToJSON([]any{host.ID, review}))[:32]
	review.State = old.Quarantine.State()
	review.RejectedBy = old.Quarantine.RejectedBy
	return review, nil
}

// listClaims returns the parts of a machine's report that differ from the accepted ones.
func listClaims(r state.Reader, host *model.HostRow, row *model.FactsRow) []model.FactChange {
	claims := []model.FactChange{}
	if row.Quarantine.HidesName(host) {
		claims = append(claims, model.FactChange{Name: "name", Reported: host.Name})
	}

	accepted := plan.DecodeFacts(r, row.OrgID, row.Digest)
	reported := mergedFacts(r, row)
	for _, name := range changedFacts(accepted, reported) {
		claims = append(claims,
			model.FactChange{Name: "fact." + name, Accepted: plan.TextOf(accepted[name]), Reported: plan.TextOf(reported[name])})
	}

	machine, ok := state.Get[model.MachineRow](r, host.ID)
	if !ok {
		return claims
	}

	earlier, _ := lookup.AcceptedMachine(r, host.ID)
	for _, property := range machine.Properties {
		if value, _ := earlier.Property(property.Key); value != property.Value {
			claims = append(claims,
				model.FactChange{Name: "property." + property.Key, Accepted: value, Reported: property.Value})
		}
	}

	return claims
}

// DeliversNewSecret reports whether a transaction's writes give a host a secret that it didn't have, immediately or in
// its turn. The host's own secrets don't count. It leaves the transaction unchanged.
func DeliversNewSecret(tx *state.Tx, hostID string) (isNew bool, err error) {
	err = tx.RunAndDiscard(func() error {
		if err := Deliver(tx); err != nil {
			return err
		}

		if err := PlanAhead(tx, hostID); err != nil {
			return err
		}

		secrets := plan.SecretsInView(revision.ViewOf(tx, hostID)).WithoutOwn()
		isNew = len(secrets) > 0 && len(secrets.NewSince(plan.SecretsInView(revision.ViewOf(tx.Before(), hostID)))) > 0
		return nil
	})

	return isNew, err
}
