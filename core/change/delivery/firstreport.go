package delivery

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A machine that enrolls has no earlier report to compare with. Its token authorizes the secrets that any machine would
// receive with it, whatever that machine says about itself. Rendering the host without facts would not find those,
// because most applications need facts. The host is therefore rendered with a decoy: a report of the same shape, whose
// values say nothing.

// CheckFirstReport puts a machine that has just enrolled in quarantine if its name, facts or properties would give it
// secrets that its token alone does not. Call it after the installation is queued. before is the state from before the
// enrollment, and isOwnName reports that the machine, and not a person, has named the host.
func CheckFirstReport(tx *state.Tx, before state.Reader, hostID string, isOwnName bool) error {
	view, err := CurrentView(tx, hostID)
	if err != nil {
		return err
	}

	wanted := plan.SecretsInView(view)
	if len(wanted) == 0 {
		return nil
	}

	host, _ := state.Get[model.HostRow](view, hostID)
	row := earlierReport(before, host)
	if isOwnName {
		row.Quarantine.Name = host.Name
	}

	// Enter the quarantine, and stay there only if the host lacks a secret in it.
	err = tx.Atomic(func() error {
		if err := withdrawReport(tx, &row, lookup.Membership(before, hostID)); err != nil {
			return err
		}

		authorized, err := authorizedSecrets(tx, host, &row)
		if err != nil {
			return err
		}

		gained := wanted.NewSince(authorized)
		if len(gained) == 0 {
			return errDiscard
		}

		if err := putInQuarantine(tx, row, gained); err != nil {
			return err
		}

		return reinstall(tx, hostID)
	})
	if errors.Is(err, errDiscard) {
		return nil
	}

	return err
}

// earlierReport returns a row that keeps a host on what was accepted before a machine enrolled.
func earlierReport(before state.Reader, host *model.HostRow) model.FactsRow {
	row := model.FactsRow{OrgID: host.OrgID, HostID: host.ID, Digest: plan.FactsDigest(before, host.ID, "")}
	row.Quarantine = &model.Quarantine{IsFirst: row.Digest == ""}
	if machine, ok := lookup.AcceptedMachine(before, host.ID); ok {
		row.Quarantine.Properties = machine.Properties
	}

	if old := lookup.Quarantine(before, host.ID); old != nil {
		row.Quarantine.Name = old.Name
	}

	return row
}

// withdrawReport stores row, which has a quarantine, and takes the host out of the roles that it has joined because of
// its report. earlier is its membership from before that report.
func withdrawReport(tx *state.Tx, row *model.FactsRow, earlier model.MembershipRow) error {
	// Other hosts may link to the properties, so deliver the earlier ones to them.
	reported, _ := state.Get[model.MachineRow](tx, row.HostID)
	accepted := *reported
	accepted.Properties = row.Quarantine.Properties
	if err := PutProperties(tx, &accepted); err != nil {
		return err
	}

	if err := state.Put(tx, reported); err != nil {
		return err
	}

	if err := state.Put(tx, row); err != nil {
		return err
	}

	// A host stays in a role whose selector cannot be evaluated, so the earlier membership has to be in place.
	current := lookup.Membership(tx, row.HostID)
	earlier.OrgID = row.OrgID
	earlier.HostID = row.HostID
	if err := putMembership(tx, earlier); err != nil {
		return err
	}

	view := revision.ViewOf(tx, row.HostID)
	_, next := membershipAfter(view, view)
	if err := putMembership(tx, next); err != nil {
		return err
	}

	if err := applyMembership(tx, view, &state.RowSet{}, current, next); err != nil {
		return err
	}

	markDelivered(tx)
	return nil
}

// reinstall replaces the installation that a transaction has queued for a new machine.
func reinstall(tx *state.Tx, hostID string) error {
	if err := InstallAll(tx, hostID); err != nil {
		return err
	}

	machine, _ := state.Edit[model.MachineRow](tx, hostID)
	counter, ok := state.Get[model.ChangeCounter](tx, hostID)
	if !ok || machine.Installs == 0 {
		return nil
	}

	machine.Installs = counter.Next
	return state.Put(tx, machine)
}

// authorizedSecrets returns the secrets that a host in quarantine may have without approval. row is its FactsRow.
func authorizedSecrets(tx *state.Tx, host *model.HostRow, row *model.FactsRow) (plan.SecretSet, error) {
	view := revision.ViewOf(tx, host.ID)
	authorized := plan.SecretsInView(view)
	if !row.Quarantine.IsFirst {
		return authorized, nil
	}

	// An application that cannot be rendered with the complete decoy may know which kind of system it runs on.
	remaining := plan.InstallationsByPosition(view, host.ID)
	for _, keepsSystem := range []bool{false, true} {
		decoy, err := newDecoy(tx, host, row, keepsSystem)
		if err != nil {
			return nil, err
		}

		remaining = slices.DeleteFunc(remaining, func(installed *model.InstallationRow) bool {
			secrets, isComplete := plan.SecretsOfInstallation(withFacts(view, decoy), installed)
			if isComplete || keepsSystem {
				maps.Copy(authorized, secrets)
			}

			return isComplete
		})
	}

	return authorized, nil
}

// describesSystem reports whether a fact or a property is about the kind of a machine, and not about its identity.
func describesSystem(name string) bool {
	return slices.Contains([]string{
		"os", "osVersion", "osMajorVersion", "osName", "osCodename", "osFamily", "kernelName", "architecture", "cpus",
		"memoryBytes", "selinux", "firewallManager",
	}, name) || strings.HasPrefix(name, "provider.")
}

// newDecoy returns a FactsRow with a decoy for the report of a host in quarantine. If keepsSystem is set, the facts
// that describe the kind of system keep their values. Otherwise the facts that not every machine has are omitted,
// because their presence alone can select a secret.
func newDecoy(tx *state.Tx, host *model.HostRow, row *model.FactsRow, keepsSystem bool) (*model.FactsRow, error) {
	isNamedByPerson := !row.Quarantine.HidesName(host)
	disguise := func(name, value string) string {
		confirmsName := name == "hostname" && isNamedByPerson && (value == host.Name || value == model.Hostname(host.Name))
		if confirmsName || (keepsSystem && describesSystem(name)) {
			return value
		}

		return blankOut(value)
	}

	facts := map[string]json.RawMessage{}
	for name, value := range mergedFacts(tx, row) {
		switch {
		case !keepsSystem && !slices.Contains(inventory.FactNames(), name):
		case bytes.HasPrefix(value, []byte(`"`)):
			facts[name] = model.ToJSON(disguise(name, plan.TextOf(value)))
		case keepsSystem && describesSystem(name):
			facts[name] = value
		default:
			facts[name] = json.RawMessage("1")
		}
	}

	// The properties that the platform has reported earlier don't come from this machine.
	var properties []model.Property
	machine, _ := state.Get[model.MachineRow](tx, host.ID)
	for _, property := range machine.Properties {
		properties = append(properties, model.Property{Key: property.Key, Value: disguise(property.Key, property.Value)})
	}

	decoy := &model.FactsRow{OrgID: row.OrgID, HostID: row.HostID}
	decoy.Quarantine = &model.Quarantine{
		Properties: instances.MergeProperties(properties, row.Quarantine.Properties),
		Name:       row.Quarantine.Name,
		Alias:      blankOut(host.Name),
	}

	var err error
	decoy.Digest, err = state.PutContent(tx, row.OrgID, model.ToJSON(facts))
	return decoy, err
}

// blankOut replaces letters with x and digits with 0. It keeps punctuation, so that a template can still take an
// address or a version apart.
func blankOut(text string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case unicode.IsLetter(r):
			return 'x'
		case unicode.IsDigit(r):
			return '0'
		}

		return r
	}, text)
}
