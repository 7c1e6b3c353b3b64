package orchestrate

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// forKey returns the writer that checks one setting. For a role's setting with the key APPLICATION:KEY, only that
// application's parameters count. It returns an Invalid error if the application doesn't exist.
func (p *settingWriter) forKey(r state.Reader, key string) (*settingWriter, error) {
	name, base := model.SplitKey(key)
	if name == "" || p.owner.Level != model.LevelRole {
		return p, nil
	}

	app, err := lookup.ByName[model.ApplicationRow](r, p.owner.OrgID, name)
	if err != nil || base == "" {
		return nil, model.Errorf(model.Invalid, "setting %q: a role's key with a colon means APPLICATION:KEY, "+
			"so specify an existing application and a key", key)
	}

	writer := *p
	writer.templated = func() []model.TemplatedRow { return []model.TemplatedRow{app} }
	return &writer, nil
}

// generatedFor returns the ID of the application that a host's generated secret belongs to, or "". old is the row that
// doc replaces, or nil. A user can also supply the secret before Muster generates it, and an export has only the
// application's name.
func (p *settingWriter) generatedFor(r state.Reader, doc *model.Setting, old *model.SettingRow) string {
	if old != nil && old.AppID != "" {
		return old.AppID
	}

	name, key := model.SplitKey(doc.Key)
	if name == "" || p.owner.Level != model.LevelHost {
		return ""
	}

	app, err := lookup.ByName[model.ApplicationRow](r, p.owner.OrgID, name)
	if err != nil {
		return ""
	}

	if param := model.ParameterFor(app, key); doc.Generated || (param != nil && param.Generate != 0) {
		return app.ID
	}

	return ""
}

// moveApplicationSettings makes the settings that roles have for an application follow its rename, together with their
// shares. It can fail with a Conflict error.
func moveApplicationSettings(tx *state.Tx, orgID, oldName, newName string) error {
	for _, row := range state.List[model.SettingRow](tx, model.ApplicationSettingsOf(orgID)) {
		name, key := model.SplitKey(row.Name)
		if name != oldName || name == newName {
			continue
		}

		moved := *row
		moved.Name = model.QualifiedKey(newName, key)
		moved.Version++
		if _, exists := state.Get[model.SettingRow](tx, moved.Key()); exists {
			return model.Errorf(model.Conflict, "%s already exists: delete it before you rename the application",
				lookup.Path(tx, &moved))
		}

		state.Delete[model.SettingRow](tx, row.Key())
		if err := state.Put(tx, &moved); err != nil {
			return err
		}

		if err := copyShares(tx, row, &moved); err != nil {
			return err
		}
	}

	return nil
}

// copyShares shares the new key of a secret like the old one, which the hosts that are behind still read. It returns a
// Conflict error if the new key is shared more widely, because a rename must not bring a secret anywhere new.
func copyShares(tx *state.Tx, from, to *model.SettingRow) error {
	shares := state.List[model.ShareRow](tx, model.SharesFrom(from.Owner.ID))
	for _, share := range shares {
		_, isShared := state.Get[model.ShareRow](tx,
			model.ShareKey(share.With.ID, model.SecretRef{Owner: from.Owner, Key: from.Name}))
		if share.Secret.Key == to.Name && !isShared {
			return model.Errorf(model.Conflict, "%s is shared: revoke that share before you rename the application",
				lookup.Path(tx, to))
		}

		if share.Secret.Key != from.Name {
			continue
		}

		copied := *share
		copied.Secret.Key = to.Name
		if err := state.Put(tx, &copied); err != nil {
			return err
		}
	}

	return nil
}

// SharedKeyWarnings returns warnings about the keys that two applications declare, if a transaction has brought them
// together in a role or on a host.
func SharedKeyWarnings(tx *state.Tx) (warnings []string) {
	if len(state.Notes[delivery.ApplyingSite](tx)) > 0 { // the client has warned, with the file and line
		return nil
	}

	const maxWarnings = 3
	r := tx.Untracked()
	for _, change := range state.Changed[model.RoleRow](tx) {
		if change.New != nil {
			earlier := cmp.Or(change.Old, &model.RoleRow{}).AppIDs
			warnings = append(warnings, newSharedKeys(r, earlier, change.New.AppIDs)...)
		}
	}

	for _, change := range state.Changed[model.InstallationRow](tx) {
		if change.Old != nil || change.New == nil || change.New.ByRole || len(warnings) >= maxWarnings {
			continue
		}

		var others []string
		for _, installed := range state.List[model.InstallationRow](r, model.InstallationsOf(change.New.HostID)) {
			if installed.ID != change.New.ID {
				others = append(others, installed.AppID)
			}
		}

		warnings = append(warnings, newSharedKeys(r, others, append(others, change.New.AppID))...)
	}

	return warnings[:min(len(warnings), maxWarnings)]
}

// newSharedKeys describes the keys that two of the current applications declare, unless both were among the earlier
// ones.
func newSharedKeys(r state.Reader, earlierIDs, currentIDs []string) (warnings []string) {
	var apps []*model.Application
	isNew := map[string]bool{}
	for _, id := range currentIDs {
		if app, ok := state.Get[model.ApplicationRow](r, id); ok {
			apps = append(apps, &app.Document)
			isNew[app.Document.Name] = !slices.Contains(earlierIDs, id)
		}
	}

	for _, shared := range model.SharedKeys(apps) {
		if isNew[shared.Applications[0]] || isNew[shared.Applications[1]] {
			warnings = append(warnings, shared.String()+": to set it for one of them, pass --app to muster setting set")
		}
	}

	return warnings
}
