package api

import (
	"bytes"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/typo"
)

// settingEndpoints returns the endpoints for settings. The same handlers serve every kind of owner, which they find in
// the scope.
func settingEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"settings.impact.show":  reading(model.PermView, marksSecrets, settingImpact),
		"tree.settings.list":    reading(model.PermView, marksSecrets, settingTree),
		"settings.explain.show": reading(model.PermView, marksSecrets, explainSetting),
		"settings.explain.list": reading(model.PermView, marksSecrets, explainSettings),
		"settings.list": reading(model.PermView, marksSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			show := c.showOptions(at.permissions)
			show.Key = c.query.Get("key")
			return list(lookup.Settings(r, at.owner, show)), nil
		}),
		"settings.create": creating(model.PermEdit, marksSecrets,
			withBody(func(c *call, tx *state.Tx, at scope, doc model.Setting) (any, error) {
				if err := storeAwaitedInstallation(c, tx, at); err != nil {
					return nil, err
				}

				made, err := orchestrate.CreateSetting(tx, at.owner, doc, c.trigger())
				return settingResponse(c, tx, at, made, err)
			})),
		"settings.show": reading(model.PermView, marksSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			return lookup.GetSetting(r, at.owner, c.params["key"], c.showOptions(at.permissions))
		}),
		"settings.update": changing(model.PermEdit, marksSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			doc, err := orchestrate.UpdateSetting(tx, at.owner, c.params["key"], c.body, c.trigger())
			return settingResponse(c, tx, at, doc, err)
		}),
		"settings.delete": acting(model.PermEdit, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			return nil, orchestrate.DeleteSetting(tx, at.owner, c.params["key"], c.trigger())
		}),
		"settings.bulk": changing(model.PermEdit, marksSecrets, withBody(replaceSettings)),
	}
}

// replaceSettings replaces all settings of the owner in the path with those in the body, and returns the resulting
// list. With no_delete=true, settings that the body does not mention are kept.
func replaceSettings(c *call, tx *state.Tx, at scope, doc model.SettingBulk) (any, error) {
	if doc.Settings == nil {
		return nil, model.Errorf(model.Invalid,
			"newOrUpdatedSettings is missing: specify the list of settings, [] to delete all")
	}

	// A caller who cannot see secret settings would delete them by mistake.
	noDelete := c.flag("no_delete", false)
	if !noDelete && !at.permissions.Has(model.PermSecrets) {
		return nil, model.Errorf(model.Forbidden,
			"you do not see secret settings, so you may not replace the whole list: use no_delete=true")
	}

	for i, s := range *doc.Settings {
		if old, ok := state.Get[model.SettingRow](tx, model.SettingKey(at.owner.ID, s.Key)); ok {
			(*doc.Settings)[i] = withOmittedFields(s, old)
		}
	}

	if err := storeAwaitedInstallation(c, tx, at); err != nil {
		return nil, err
	}

	if err := orchestrate.BulkSettings(tx, at.owner, *doc.Settings, noDelete, c.trigger()); err != nil {
		return nil, err
	}

	// The response also has settings that were not sent. Concurrent changes to them must not cause a conflict.
	return list(lookup.Settings(tx.Untracked(), at.owner, c.showOptions(at.permissions))), nil
}

// withOmittedFields completes a setting as a PUT of one setting would. Only null removes its schema, and only false
// makes an addition replace the value, so a client that doesn't know these fields can't lose them.
func withOmittedFields(doc model.Setting, old *model.SettingRow) model.Setting {
	// An addition can't be secret, so it doesn't inherit the mark of a secret that it replaces.
	replacesSecret := doc.IsAddition() && !old.Add && model.ParseSecrecy(old.Schema).Whole()
	if len(doc.Schema) == 0 && !replacesSecret {
		doc.Schema = old.Schema
	}

	if doc.Add == nil {
		doc.Add = new(old.Add)
	}

	return doc
}

// storeAwaitedInstallation stores the installation that owns the settings in the path, if a role will assign it only
// in the host's turn. It stays dormant until then.
func storeAwaitedInstallation(c *call, tx *state.Tx, at scope) error {
	if at.owner.Level != model.LevelContext || lookup.CheckOwnerExists(tx, at.owner) == nil {
		return nil
	}

	doc := model.ApplicationContext{Application: c.params["app"], ByRole: true}
	_, err := orchestrate.InstallApplication(tx, at.org.ID, at.host.ID, doc)
	return err
}

// checkReferences checks the references in settings after a transaction, and warns about keys that may not work as
// intended.
func checkReferences(c *call, tx *state.Tx, at scope) error {
	// A later write of the site may create the target of a reference.
	if at.org == nil || c.partOfSite {
		return nil
	}

	warnings, err := orchestrate.CheckReferences(tx, at.org.ID)
	c.addWarnings(warnings)
	if at.grants.At("", "").Has(model.PermView) {
		c.addWarnings(orchestrate.SharedKeyWarnings(tx))
	}

	return err
}

// additionWarnings describes the additions that a revision hides from the hosts that the caller may see.
func additionWarnings(tx *state.Tx, at scope) (warnings []string) {
	for _, warning := range state.Notes[delivery.AdditionWarning](tx) {
		if at.mayRead(warning.Host) {
			warnings = append(warnings, warning.Text)
		}
	}

	return warnings
}

// settingResponse returns the response to a change of a setting, or err if that is not nil. The stored value may be a
// secret that the caller did not send. Callers who may not see secrets receive a mask, and for others the read is
// audited.
func settingResponse(c *call, r state.Reader, at scope, doc model.Setting, err error) (any, error) {
	if err != nil || len(doc.Value) == 0 {
		return doc, err
	}

	seesSecrets := at.permissions.Has(model.PermSecrets) && !c.flag("obfuscate", false)
	sentValue := model.Sends(c.body, "value") && !bytes.Contains(c.body, []byte(model.MaskText))

	// Echoing a value that the caller has just sent reveals nothing.
	if seesSecrets && sentValue {
		return doc, nil
	}

	// NotFound means that the setting is a secret which the caller may not list. The value is then empty.
	maskedDoc, err := lookup.GetSetting(r, at.owner, doc.Key, lookup.Show{
		NoSecret:  !at.permissions.Has(model.PermSecrets),
		Obfuscate: true,
	})
	if err != nil && model.CodeOf(err) != model.NotFound {
		return nil, err
	}

	if !seesSecrets {
		doc.Value = maskedDoc.Value
	} else if string(doc.Value) != string(maskedDoc.Value) {
		// The value differs from its masked form, so it has a secret that the caller did not send.
		c.showsSecret = true
	}

	return doc, nil
}

// explainSetting returns where a setting's value comes from. It masks secrets that the caller may not see, and leaves
// out owners that the caller may not read.
func explainSetting(c *call, r state.Reader, at scope) (any, error) {
	state.Admit(r, at.owner.OrgID)
	e, err := plan.Explain(r, at.owner, c.params["key"], c.shows(r, at))
	if err == nil && c.flag("check_use", false) && at.grants.At("", "").Has(model.PermView) {
		key := at.owner.BaseKey(e.Key)
		if keys, all := plan.OtherKeys(r, at.owner, e.Key, c.sees(r, at)); all && !slices.Contains(keys, key) {
			e.Unused = true
			e.Similar = typo.Nearest(key, keys)
		}
	}

	return e, err
}

// explainSettings explains all keys at an owner. A parameter without any value has no candidates.
func explainSettings(c *call, r state.Reader, at scope) (any, error) {
	state.Admit(r, at.owner.OrgID)
	var all []model.Explanation
	explain := plan.Explainer(r, at.owner, c.shows(r, at))
	size := 0
	for _, key := range visibleKeys(r, at) {
		state.Admit(r, at.owner.OrgID)
		e, err := explain(key)
		if err != nil && model.CodeOf(err) != model.NotFound {
			return nil, err
		}

		// Links can repeat a large value thousands of times.
		size += len(model.ToJSON(e))
		if size > maxValueBytes {
			return nil, model.Errorf(model.Invalid,
				"the settings have more than %d MiB of values together: explain one key at a time", maxValueBytes>>20)
		}

		all = append(all, e)
	}

	return list(all), nil
}

// visibleKeys returns the sorted keys that apply at an owner, as far as the caller may list them. An owner with
// parameters has the keys of those parameters and of its own settings. Any other owner has the keys of its own settings
// and of all levels above it.
func visibleKeys(r state.Reader, at scope) []string {
	var keys []string
	chain := resolve.ChainOf(r, at.owner)
	if chain.Templated != nil {
		chain.Owners = []model.Owner{at.owner}
		for _, p := range *chain.Templated.ParameterList() {
			keys = append(keys, p.Key)
		}
	}

	for _, owner := range chain.Owners {
		permissions := at.permissionsAt(r, owner)
		if !permissions.Has(model.PermView) {
			continue
		}

		show := lookup.Show{Obfuscate: true, NoSecret: !permissions.Has(model.PermSecrets)}
		for _, s := range lookup.Settings(r, owner, show) {
			keys = append(keys, s.Key)
		}
	}

	return model.Union(keys)
}

// showOptions returns the options for showing settings: those that the query asks for, without secret settings unless
// role may see them.
func (c *call) showOptions(permissions model.Permissions) lookup.Show {
	s := lookup.Show{
		SecretOnly: c.flag("secret_only", false),
		NoSecret:   c.flag("no_secret", false),
		Obfuscate:  c.maskSecrets || c.flag("obfuscate", false),
		WithSite:   true,
		Clear:      &c.showsSecret,
	}

	if !permissions.Has(model.PermSecrets) {
		s.NoSecret = true
	}

	// The response to a write may be built after its commit.
	if c.isRead() {
		s.StopIfDone = func() { state.StopIfDone(c.req.Context()) }
	}

	return s
}

// trigger returns what a change of a setting should trigger, as the query specifies.
func (c *call) trigger() delivery.Trigger {
	return delivery.Trigger{Handlers: c.flag("trigger_application_handler", true), Force: c.flag("force", false)}
}
