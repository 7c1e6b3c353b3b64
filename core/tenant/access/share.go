package access

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// FindSetting returns the place of the setting at a path within an organization. The setting itself need not exist. It
// returns the same NotFound error for an owner that doesn't exist and for one that is hidden from the actor.
func FindSetting(r state.Reader, org *model.OrganizationRow, path string, grants Grants) (model.SecretRef, error) {
	secret, ok := resolve.SecretAt(r, org, path)

	// Someone who may only visit the organization doesn't know the names of its roles and applications.
	needed := model.PermView
	if level := secret.Owner.Level; level == model.LevelOrganization || level == model.LevelEnvironment {
		needed = model.PermVisit
	}

	if !ok || !grants.AtOwner(r, secret.Owner).Has(needed) {
		return secret, model.Errorf(model.NotFound, "the level of the setting %.300q was not found: "+
			"specify a path such as settings/KEY or environments/Prod/settings/KEY, and create the level first", path)
	}

	return secret, nil
}

// Share lets a secret reach a host, an environment or the organization. The actor needs the secrets permission where
// the secret is set. It can fail with a NotFound, Forbidden or Invalid error.
func Share(tx *state.Tx, org *model.OrganizationRow, doc model.Share, grants Grants) error {
	row, err := shareRowOf(tx, org, doc, grants)
	if err != nil {
		return err
	}

	setting, ok := state.Get[model.SettingRow](tx, model.SettingKey(row.Secret.Owner.ID, row.Secret.Key))
	if ok && setting.Kind() == model.SettingLink {
		return model.Errorf(model.Invalid, "%s is a link: share the setting that it leads to", doc.Setting)
	}

	hasSecret := func(r state.Reader) bool { return isStored(r, row.Secret) }
	if !slices.ContainsFunc(revision.Versions(tx, org.ID), hasSecret) {
		return model.Errorf(model.NotFound, "setting %q not found: name the level at which it is set", doc.Setting)
	}

	if resolve.DestinationOf(tx, row.Secret.Owner).Recipient(org.ID) == row.With {
		return model.Errorf(model.Invalid, "%s already belongs there: share it with another environment or host",
			doc.Setting)
	}

	return state.Put(tx, row)
}

// Unshare undoes Share. The secret stays on the machines that have it, but nothing renders it for them again. It can
// fail with a NotFound, Forbidden or Invalid error.
func Unshare(tx *state.Tx, org *model.OrganizationRow, doc model.Share, grants Grants) error {
	row, err := shareRowOf(tx, org, doc, grants)
	if err != nil {
		return err
	}

	if _, ok := state.Get[model.ShareRow](tx, row.Key()); !ok {
		return model.Errorf(model.NotFound, "%s is not shared with %s: see muster secret list --shared", doc.Setting,
			doc.With)
	}

	state.Delete[model.ShareRow](tx, row.Key())
	return nil
}

// shareRowOf resolves the names in a share, and checks that the actor may grant or revoke it. It can fail with a
// NotFound, Forbidden or Invalid error.
func shareRowOf(r state.Reader, org *model.OrganizationRow, doc model.Share, grants Grants) (*model.ShareRow, error) {
	if doc.Setting == "" || doc.With == "" {
		return nil, model.Errorf(model.Invalid, "specify setting, such as settings/KEY, and with, such as Dev")
	}

	secret, err := FindSetting(r, org, doc.Setting, grants)
	if err != nil {
		return nil, err
	}

	if !grants.mayRead(r, secret) {
		return nil, model.Errorf(model.Forbidden,
			"sharing %s requires the secrets permission where it is set. Ask an administrator for access", doc.Setting)
	}

	to, ok := findRecipient(r, org.ID, doc.With)
	if !ok || !grants.At(to.EnvID, to.HostID).Has(model.PermVisit) {
		return nil, model.Errorf(model.NotFound, "%.200q not found: specify an environment, ENVIRONMENT/HOST, or %s",
			doc.With, model.EveryEnvironment)
	}

	return &model.ShareRow{Secret: secret, With: to.Recipient(org.ID)}, nil
}

// findRecipient resolves the value of model.Share.With.
func findRecipient(r state.Reader, orgID, name string) (resolve.Destination, bool) {
	if name == model.EveryEnvironment {
		return resolve.Destination{}, true
	}

	envName, hostName, isHost := strings.Cut(name, "/")
	env, err := lookup.ByName[model.EnvironmentRow](r, orgID, envName)
	if err != nil {
		return resolve.Destination{}, false
	}

	if !isHost {
		return resolve.Destination{EnvID: env.ID}, true
	}

	host, err := lookup.HostByName(r, orgID, env.ID, hostName)
	if err != nil {
		return resolve.Destination{}, false
	}

	return resolve.Destination{EnvID: env.ID, HostID: host.ID}, true
}

// isStored reports whether a setting, a parameter or an application's passwords exist in the place of a secret.
func isStored(r state.Reader, secret model.SecretRef) bool {
	if _, ok := state.Get[model.SettingRow](r, model.SettingKey(secret.Owner.ID, secret.Key)); ok {
		return true
	}

	row, _ := state.GetRow(r, string(secret.Owner.Level), secret.Owner.ID)
	if app, ok := row.(*model.ApplicationRow); ok && secret.Key == model.PasswordsKey {
		return len(app.Document.Users) > 0
	}

	templated, ok := row.(model.TemplatedRow)
	return ok && model.ParameterFor(templated, secret.Key) != nil
}

// ListShares returns an organization's shares, sorted by setting and recipient. It omits a share if the actor
// cannot see both its ends.
func ListShares(r state.Reader, org *model.OrganizationRow, grants Grants) (shares []model.Share) {
	for _, row := range state.List[model.ShareRow](r, model.SharesOf(org.ID)) {
		doc := model.Share{Setting: resolve.SecretPath(r, row.Secret), With: resolve.RecipientName(r, row.With)}
		_, err := FindSetting(r, org, doc.Setting, grants)
		_, hasRecipient := findRecipient(r, org.ID, doc.With)
		if err != nil || !hasRecipient {
			continue
		}

		recipient := grants.AtOwner(r, row.With)
		if recipient.Has(model.PermView) || (recipient.Has(model.PermVisit) && grants.mayRead(r, row.Secret)) {
			shares = append(shares, doc)
		}
	}

	slices.SortFunc(shares, func(a, b model.Share) int {
		return cmp.Or(cmp.Compare(a.Setting, b.Setting), cmp.Compare(a.With, b.With))
	})
	return shares
}

// maxMessages limits how many shares or markings a response reports.
const maxMessages = 5

// shareLinkedSecrets shares each secret that a new link or reference leads to with the level of that setting, if the
// secret doesn't reach it yet and the actor may share it. It returns messages for the actor.
func shareLinkedSecrets(tx *state.Tx, orgID string, grants Grants) (messages []string, err error) {
	r := tx.Untracked()
	for _, use := range writtenUses(tx, orgID) {
		to := resolve.DestinationOf(r, use.owner)
		if !use.IsSecret || resolve.Reaches(r, use.SecretRef, to) || !grants.mayRead(r, use.SecretRef) {
			continue
		}

		row := &model.ShareRow{Secret: use.SecretRef, With: to.Recipient(orgID)}
		if err := state.Put(tx, row); err != nil {
			return nil, err
		}

		recipient := resolve.RecipientName(r, row.With)
		if recipient == model.EveryEnvironment {
			recipient = "every environment that is not isolated"
		}

		messages = append(messages, use.title+" shares the secret "+resolve.SecretName(r, row.Secret)+" with "+
			recipient+": see muster secret list --shared")
	}

	return messages[:min(len(messages), maxMessages)], nil
}

// valueUse is a value that a setting of an owner takes from elsewhere.
type valueUse struct {
	resolve.StoredValue
	owner model.Owner
	title string // of the setting, for messages
}

// writtenUses returns the values that the links and references of a request lead to. Someone else may have chosen where
// a referenced setting leads, so only the keys that the actor has named count.
func writtenUses(tx *state.Tx, orgID string) (uses []valueUse) {
	locator := resolve.NewLocator(tx.Untracked(), orgID)
	for _, link := range orchestrate.WrittenLinks(tx) {
		value, _ := locator.LocateLink(link)
		uses = append(uses, valueUse{value, link.Owner, "the link " + link.Name})
	}

	for _, row := range orchestrate.AddedReferences(tx) {
		for _, value := range locator.LocateReferences(row) {
			if value.IsDirect {
				uses = append(uses, valueUse{value.StoredValue, row.Owner, "the reference in " + row.Name})
			}
		}
	}

	return uses
}

// shareWithClones gives the clones of hosts and environments the shares of their originals, as far as the actor may
// share those secrets.
func shareWithClones(tx *state.Tx, grants Grants) error {
	for _, clone := range state.Notes[orchestrate.Clone](tx) {
		for _, row := range state.List[model.ShareRow](tx, model.ObjectsOf(clone.Original.ID)) {
			if !grants.mayRead(tx, row.Secret) {
				continue
			}

			if err := state.Put(tx, &model.ShareRow{Secret: row.Secret, With: clone.Copy}); err != nil {
				return err
			}
		}
	}

	return nil
}

// checkSharedDefaults returns a Forbidden error if a transaction changes a secret default that is shared, and the actor
// may not share it. Changing a parameter's key keeps its masked default, so an author could otherwise move any secret
// default of the object under the shared key.
func checkSharedDefaults(tx *state.Tx, orgID string, grants Grants) error {
	if grants.At("", "").Has(model.PermSecrets) {
		return nil
	}

	r := tx.Untracked()
	for _, edit := range orchestrate.ParameterEdits(tx) {
		for _, share := range state.List[model.ShareRow](r, model.SharesFrom(edit.Old.Base().ID)) {
			value := defaultOf(edit.New, share.Secret.Key)
			if len(value) > 0 && !bytes.Equal(value, defaultOf(edit.Old, share.Secret.Key)) {
				return model.Errorf(model.Forbidden, "the default of %s is a shared secret, so changing it requires the "+
					"secrets permission in %s", resolve.SecretName(r, share.Secret), lookup.OrganizationName(r, orgID))
			}
		}
	}

	return nil
}

// defaultOf returns the default of a parameter, or nil. The object may be nil.
func defaultOf(object model.TemplatedRow, key string) []byte {
	if object == nil {
		return nil
	}

	if param := model.ParameterFor(object, key); param != nil {
		return param.Value
	}

	return nil
}
