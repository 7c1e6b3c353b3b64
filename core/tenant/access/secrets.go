package access

import (
	"cmp"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Prepare makes the writes that follow from a request's own: it isolates environments, and shares secrets with new
// links and clones. Call it before the request's hosts are planned, because both change what they receive. orgID is ""
// for a request outside of any organization. The result has messages for the actor.
func Prepare(tx *state.Tx, orgID string, grants Grants) (messages []string, err error) {
	isolated, err := IsolateEnvironments(tx)
	if err != nil {
		return nil, err
	}

	for _, env := range isolated {
		if env.OrgID != orgID || grants.At(env.ID, "").Has(model.PermVisit) {
			messages = append(messages,
				env.Name+" is now isolated: it only receives organization secrets that are shared with it.")
		}
	}

	if !lookup.OrganizationExists(tx.Untracked(), orgID) {
		return messages, nil
	}

	if err := shareWithClones(tx, grants); err != nil {
		return nil, err
	}

	shared, err := shareLinkedSecrets(tx, orgID, grants)
	return slices.Concat(messages, shared, markingWarnings(tx, orgID, grants)), err
}

// KeepSecrets marks the settings as secret that were secret only because of a parameter which the transaction has
// edited. It returns a message for the actor if there are any.
func KeepSecrets(tx *state.Tx, orgID string, grants Grants) (messages []string, err error) {
	exposed := orchestrate.ExposedSettings(tx, orgID)
	r := tx.Untracked()
	isVisible := func(row *model.SettingRow) bool { return grants.AtOwner(r, row.Owner).Has(model.PermView) }
	if i := slices.IndexFunc(exposed, isVisible); i >= 0 {
		path := cmp.Or(lookup.Path(r, exposed[i]), "settings/"+exposed[i].Name)
		messages = []string{path + " stays secret, like other settings with this key, although no parameter says so: " +
			"delete it, or to make it public, set it again with another schema"}
	}

	return messages, revision.KeepSecret(tx, exposed)
}

// trialNote holds a dry run whose effects count as the noting transaction's own.
type trialNote struct{ tx *state.Tx }

// withTrials returns a transaction, followed by the trials that it includes.
func withTrials(tx *state.Tx) []*state.Tx {
	all := []*state.Tx{tx}
	for _, trial := range state.Notes[trialNote](tx) {
		all = append(all, trial.tx)
	}

	return all
}

// checkSecrets returns a Forbidden error if a transaction would take a secret out of its scope, or give the actor a
// look at something hidden. It also adds the indirect effects that revisions don't show to the transaction's reach.
func checkSecrets(tx *state.Tx, orgID string, grants Grants, driverKeys DriverKeys) error {
	if !lookup.OrganizationExists(tx.Untracked(), orgID) {
		return nil
	}

	// A scheduled run or a turn has no Prepare step, but can move a host that has its own members.
	if _, err := IsolateEnvironments(tx); err != nil {
		return err
	}

	revision.NoteReach(tx, func() revision.Reach { return markingReach(tx, orgID) })
	revision.NoteReach(tx, func() revision.Reach { return selectorReach(tx, orgID) })
	for _, tx := range withTrials(tx) {
		if err := checkReferences(tx, orgID, grants); err != nil {
			return err
		}

		if err := checkSharedDefaults(tx, orgID, grants); err != nil {
			return err
		}

		if err := checkConnections(tx, orgID, grants, driverKeys); err != nil {
			return err
		}
	}

	return nil
}

// maxCheckedHosts limits how many hosts checkWithheld renders.
const maxCheckedHosts = 16

// checkWithheld returns a Forbidden error if a transaction installs, labels or moves a host so that an application
// reads a secret which doesn't reach it. This is only an early explanation. The resolver withholds the secret in any
// case, and the host's task then fails with the same message.
//
// Edits of shared objects are never refused for this reason, or one environment could block the changes of another.
func checkWithheld(tx *state.Tx, orgID string, grants Grants) error {
	r := tx.Untracked()
	hostIDs := reconfiguredHosts(tx)
	hasLinks := len(hostIDs) > 0 && delivery.HasLinks(r, orgID)

	// Nothing can be shared with an environment before it exists.
	hostIDs = slices.DeleteFunc(hostIDs, func(id string) bool {
		host, ok := state.Get[model.HostRow](r, id)
		if !ok || !grants.OnHost(host).Has(model.PermView) {
			return true
		}

		env, existed := state.Get[model.EnvironmentRow](tx.Before(), host.EnvID())
		return !existed || (!env.Isolated && !hasLinks)
	})

	for _, id := range hostIDs[:min(len(hostIDs), maxCheckedHosts)] {
		if err := checkWithheldOn(tx, id); err != nil {
			return err
		}
	}

	return nil
}

// reconfiguredHosts returns the sorted IDs of the hosts that a transaction creates, moves, labels or installs an
// application on by hand.
func reconfiguredHosts(tx *state.Tx) (ids []string) {
	for _, c := range state.Changed[model.HostRow](tx) {
		isNew := c.Old == nil
		if c.New != nil && (isNew || c.Old.EnvID() != c.New.EnvID() || !maps.Equal(c.Old.Labels, c.New.Labels)) {
			ids = append(ids, c.New.ID)
		}
	}

	for _, c := range state.Changed[model.InstallationRow](tx) {
		if c.New != nil && !c.New.ByRole && (c.Old == nil || c.Old.ByRole) {
			ids = append(ids, c.New.HostID)
		}
	}

	return model.Union(ids)
}

func checkWithheldOn(tx *state.Tx, hostID string) error {
	uses, err := delivery.UpcomingSecrets(tx, hostID)
	if err != nil {
		return err
	}

	uses = slices.DeleteFunc(uses, func(use plan.SecretUse) bool {
		_, isApplication := use.Reader.(*model.ApplicationRow)
		return !use.IsWithheld || !use.IsRead || !isApplication || !isStored(tx.Before(), use.SecretRef)
	})
	if len(uses) == 0 {
		return nil
	}

	// A host that already fails for this reason must remain editable.
	before, err := delivery.UpcomingSecrets(state.DryRun(tx.Before(), tx.Actor()), hostID)
	if err != nil {
		return err
	}

	r := tx.Untracked()
	for _, use := range uses {
		isSame := func(old plan.SecretUse) bool { return old.SecretRef == use.SecretRef && old.IsRead && old.IsWithheld }
		if !slices.ContainsFunc(before, isSame) {
			to := resolve.DestinationOf(r, model.Owner{Level: model.LevelHost, ID: hostID})
			return resolve.WithheldError(r, use.Reader.Base().Name, use.SecretRef, to)
		}
	}

	return nil
}

// addSecretGains makes a host count as its environment if an actor who may deploy only to single hosts gives it a
// secret that is new to it. Someone who may deploy to the environment must then approve.
func (t *targets) addSecretGains(tx *state.Tx, grants Grants) error {
	for _, host := range slices.SortedFunc(maps.Keys(t.hosts), compareLevels) {
		deploysOnlyToHost := grants.At(host.EnvID, host.HostID).Has(model.PermDeploy) &&
			!grants.At(host.EnvID, "").Has(model.PermDeploy)
		if !deploysOnlyToHost {
			continue
		}

		for _, tx := range withTrials(tx) {
			gains, err := gainsSecret(tx, host.HostID)
			if err != nil {
				return err
			}

			if gains {
				t.hosts[Level{EnvID: host.EnvID}] = true
				t.gainsSecret = true
			}
		}
	}

	return nil
}

func compareLevels(a, b Level) int {
	return cmp.Or(cmp.Compare(a.EnvID, b.EnvID), cmp.Compare(a.HostID, b.HostID))
}

// gainsSecret reports whether a transaction gives a host a secret, now or in the turns that the host is waiting for.
func gainsSecret(tx *state.Tx, hostID string) (bool, error) {
	// This compares values, so it also notices another element of a secret that the host already reads.
	if delivers, err := delivery.DeliversNewSecret(tx, hostID); delivers || err != nil {
		return delivers, err
	}

	before, err := delivery.UpcomingSecrets(state.DryRun(tx.Before(), tx.Actor()), hostID)
	if err != nil {
		return false, err
	}

	after, err := delivery.UpcomingSecrets(tx, hostID)
	return len(plan.NewSecrets(before, after)) > 0, err
}

// mayRead reports whether the actor has the secrets permission where a secret is set.
func (g Grants) mayRead(r state.Reader, secret model.SecretRef) bool {
	to := resolve.DestinationOf(r, secret.Owner)
	return g.At(to.EnvID, to.HostID).Has(model.PermSecrets)
}
