package orchestrate

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of the settings with references.
const (
	maxReferringSettings = 1000 // in an organization
	maxCycleChecks       = 2000 // in a request
)

// The notes that CheckReferences reads. Rows that a revert or a cancel restores have none, so nothing can prevent going
// back.
type (
	// writtenReference is the row key of a setting with references that a request has sent.
	writtenReference string
	// deletedSetting is a setting that a request has deleted.
	deletedSetting model.SecretRef
	// templateLike is a setting whose value seems to read another key with ${KEY}.
	templateLike struct {
		setting model.SecretRef
		key     string
	}
)

// noteReferences fills in the keys that a new version of a setting refers to. old is the row that it replaces, or nil.
// It can fail with an Invalid or Conflict error.
func (p *settingWriter) noteReferences(tx *state.Tx, row, old *model.SettingRow) (err error) {
	if row.References, err = model.ReferencedKeys(row.Value); err != nil {
		return model.Errorf(model.Invalid, "setting %q: %v", row.Name, err)
	}

	if !row.IsComposed() {
		return nil
	}

	if err := p.checkMayRefer(row); err != nil {
		return err
	}

	isNew := old == nil || !old.IsComposed()
	if isNew && len(state.Keys[model.SettingRow](tx, model.ReferencesOf(row.Owner.OrgID))) >= maxReferringSettings {
		return model.Errorf(model.Conflict, "this organization has %d settings with references or additions, "+
			"which is the maximum: set them on roles instead of single hosts", maxReferringSettings)
	}

	tx.Note(writtenReference(row.Key()))
	return nil
}

// checkMayRefer returns an Invalid error if a setting can't contain references or be an addition.
func (p *settingWriter) checkMayRefer(row *model.SettingRow) error {
	if row.Kind() != model.SettingSimple {
		return model.Errorf(model.Invalid, "setting %q: the default of a link or a property cannot contain a reference",
			row.Name)
	}

	if row.Add && p.isForMachines(row.Name) {
		return model.Errorf(model.Invalid,
			"setting %q: platforms and distributions cannot read additions: set the whole value instead", row.Name)
	}

	if p.isForMachines(row.Name) {
		return model.Errorf(model.Invalid,
			"setting %q: platforms and distributions cannot read references: use a link instead", row.Name)
	}

	return nil
}

// isForMachines reports whether a platform or a distribution would read a setting of the owner.
func (p *settingWriter) isForMachines(key string) bool {
	switch p.owner.Level {
	case model.LevelPlatform, model.LevelDistribution, model.LevelPlatformContext, model.LevelDistributionContext:
		return true
	case model.LevelRole, model.LevelHostgroup, model.LevelContext:
		return false
	}

	isDeclared := slices.ContainsFunc(p.templated(), func(object model.TemplatedRow) bool {
		_, isApplication := object.(*model.ApplicationRow)
		return !isApplication && model.ParameterFor(object, key) != nil
	})
	return isDeclared || slices.Contains(lookup.DriverSecrets(), key)
}

// noteTemplateLike notes the first ${KEY} in a value that a client has sent.
func (p *settingWriter) noteTemplateLike(tx *state.Tx, doc *model.Setting) {
	// The settings of platforms and distributions can be templates, and a site has its own warning.
	isMachineLevel := p.chain.Templated != nil && p.owner.Level != model.LevelContext
	_, rest, found := bytes.Cut(doc.Value, []byte("${"))
	if !found || isMachineLevel || delivery.IsApplyingSite(tx) {
		return
	}

	if key, _, found := bytes.Cut(rest, []byte("}")); found && model.CheckName("setting", string(key)) == nil {
		tx.Note(templateLike{model.SecretRef{Owner: p.owner, Key: doc.Key}, string(key)})
	}
}

// AddedReferences returns copies of the settings that the transaction's actor has sent, with only the keys in
// References that they did not refer to before. Someone else may have chosen the other keys, and clients send whole
// values and lists of settings back.
func AddedReferences(tx *state.Tx) (rows []*model.SettingRow) {
	for _, row := range writtenReferences(tx) {
		added := *row
		if old, ok := state.Get[model.SettingRow](tx.Before(), row.Key()); ok {
			isOld := func(key string) bool { return slices.Contains(old.References, key) }
			added.References = slices.DeleteFunc(slices.Clone(row.References), isOld)
		}

		if len(added.References) > 0 {
			rows = append(rows, &added)
		}
	}

	return rows
}

// writtenReferences returns the settings with references that the transaction's actor has sent.
func writtenReferences(tx *state.Tx) (rows []*model.SettingRow) {
	if len(state.Notes[Clone](tx)) > 0 {
		return nil
	}

	r := tx.Untracked()
	for _, key := range state.Notes[writtenReference](tx) {
		row, ok := state.Get[model.SettingRow](r, string(key))
		if ok && len(row.References) > 0 {
			rows = append(rows, row)
		}
	}

	return rows
}

// CheckReferences returns an Invalid error if a transaction has written a reference to a missing key or a cycle, and a
// Conflict error if it has deleted a value that a host gets through a reference. It also returns warnings for the
// actor. Call it after the last write of a request.
//
// A reference resolves on each host, so this cannot find every problem. The remaining ones fail the host's change.
func CheckReferences(tx *state.Tx, orgID string) (warnings []string, err error) {
	r := tx.Untracked()
	checker := referenceChecker{r: r, orgID: orgID}
	for _, row := range writtenReferences(tx) {
		state.Admit(tx, orgID)
		if err := checker.checkWritten(row); err != nil {
			return nil, err
		}
	}

	for _, deleted := range state.Notes[deletedSetting](tx) {
		if err := checker.checkDeleted(tx, model.SecretRef(deleted)); err != nil {
			return nil, err
		}
	}

	const maxWarnings = 5
	suspects := state.Notes[templateLike](tx)
	for _, suspect := range suspects[:min(len(suspects), maxWarnings)] {
		if checker.mayHaveValue(suspect.setting.Owner, suspect.key) {
			warnings = append(warnings, fmt.Sprintf("the value of the setting %q is not a template, so ${%s} stays as it is: "+
				"to use the value of %[2]s, pass --ref %[2]s, or write !ref %[2]s in a site", suspect.setting.Key, suspect.key))
		}
	}

	return warnings, nil
}

// referenceChecker holds the state of one call of CheckReferences.
type referenceChecker struct {
	r      state.Reader
	orgID  string
	checks int // of cycles so far
}

func (c *referenceChecker) checkWritten(row *model.SettingRow) error {
	if slices.Contains(row.References, row.BaseKey()) {
		return model.Errorf(model.Invalid, "setting %q refers to its own key, which is a cycle: "+
			"store the value under another key, and refer to that", row.Name)
	}

	for _, key := range row.References {
		if !c.mayHaveValue(row.Owner, key) {
			return model.Errorf(model.Invalid, "setting %q refers to %q, which is not set anywhere that its hosts "+
				"inherit from: set that key first, for example on the organization or an environment", row.Name, key)
		}
	}

	// A cycle can span levels, but it must come back through a setting that refers to this one.
	chains := []resolve.Chain{resolve.ChainOf(c.r, row.Owner)}
	for _, other := range c.referringTo(row.BaseKey()) {
		if chain, ok := c.chainWithBoth(row.Owner, other.Owner); ok && c.checks < maxCycleChecks {
			c.checks++
			chains = append(chains, chain)
		}
	}

	for _, chain := range chains {
		if isMissing, problem := resolve.ReferenceProblem(c.r, chain, row.Name); problem != nil && !isMissing {
			return model.Errorf(model.Invalid, "%v", problem)
		}
	}

	return nil
}

// referringTo returns the settings that refer to a key.
func (c *referenceChecker) referringTo(key string) (rows []*model.SettingRow) {
	for _, row := range state.List[model.SettingRow](c.r, model.ReferencesOf(c.orgID)) {
		if slices.Contains(row.References, key) {
			rows = append(rows, row)
		}
	}

	return rows
}

// chainWithBoth returns a chain that has the settings of two owners, unless the first one inherits from the second, or
// no single chain stands for their common hosts.
func (c *referenceChecker) chainWithBoth(first, second model.Owner) (resolve.Chain, bool) {
	chain := resolve.ChainOf(c.r, second)
	if slices.Contains(chain.Owners, first) {
		return chain, first != second
	}

	if first.Level == model.LevelEnvironment {
		first, second = second, first
	}

	chain = resolve.ChainOf(c.r, second)
	chain.Owners = slices.Insert(chain.Owners, 0, first)
	return chain, first.Level == model.LevelRole && second.Level == model.LevelEnvironment
}

// mayHaveValue reports whether a key can have a value on a host that inherits the settings of an owner.
func (c *referenceChecker) mayHaveValue(owner model.Owner, key string) bool {
	isSetAt := func(ownerID string) bool {
		_, ok := state.Get[model.SettingRow](c.r, model.SettingKey(ownerID, key))
		return ok
	}

	if slices.ContainsFunc(resolve.ChainOf(c.r, owner).Owners, func(o model.Owner) bool { return isSetAt(o.ID) }) {
		return true
	}

	for _, object := range lookup.TemplatedFor(c.r, owner) {
		if param := model.ParameterFor(object, key); param != nil && (len(param.Value) > 0 || param.Generate != 0) {
			return true
		}
	}

	// Any host can join a role or a host group.
	isKey := func(row *model.SettingRow) bool { return row.BaseKey() == key }
	if slices.ContainsFunc(state.List[model.SettingRow](c.r, model.ApplicationSettingsOf(c.orgID)), isKey) ||
		slices.ContainsFunc(state.Keys[model.RoleRow](c.r, model.ObjectsOf(c.orgID)), isSetAt) ||
		slices.ContainsFunc(state.Keys[model.HostgroupRow](c.r, model.ObjectsOf(c.orgID)), isSetAt) {
		return true
	}

	to := resolve.DestinationOf(c.r, owner)
	environments := state.Keys[model.EnvironmentRow](c.r, model.ObjectsOf(c.orgID))
	if to.EnvID == "" && slices.ContainsFunc(environments, isSetAt) {
		return true
	}

	return slices.ContainsFunc(c.hostsOf(to), func(hostID string) bool {
		return isSetAt(hostID) ||
			slices.ContainsFunc(state.Keys[model.InstallationRow](c.r, model.InstallationsOf(hostID)), isSetAt)
	})
}

func (c *referenceChecker) hostsOf(to resolve.Destination) []string {
	switch {
	case to.HostID != "":
		return []string{to.HostID}
	case to.EnvID != "":
		return state.Keys[model.HostRow](c.r, model.ObjectsOf(to.EnvID))
	}

	return state.Keys[model.HostRow](c.r, model.HostsOfOrganization(c.orgID))
}

// checkDeleted returns a Conflict error if a reference has lost its value on some host because of a deletion.
func (c *referenceChecker) checkDeleted(tx *state.Tx, deleted model.SecretRef) error {
	// Whoever can deploy only to a part of the setting's hosts must not be able to block its deletion.
	from := resolve.DestinationOf(c.r, deleted.Owner)
	key := deleted.Owner.BaseKey(deleted.Key)
	referring := slices.DeleteFunc(c.referringTo(key), func(row *model.SettingRow) bool {
		to := resolve.DestinationOf(c.r, row.Owner)
		return to != from && to != (resolve.Destination{EnvID: from.EnvID}) && to != (resolve.Destination{})
	})
	if len(referring) == 0 {
		return nil
	}

	state.Admit(tx, c.orgID)
	for _, hostID := range c.hostsOf(from) {
		for _, installed := range state.List[model.InstallationRow](c.r, model.InstallationsOf(hostID)) {
			if row := c.brokenReference(tx.Before(), installed, key, referring); row != nil {
				return model.Errorf(model.Conflict, "the setting %q is still in use, because %s refers to it: "+
					"change that setting first", deleted.Key, strings.SplitN(lookup.Path(c.r, row), "/", 3)[2])
			}
		}
	}

	return nil
}

// brokenReference returns one of the referring settings that applies to an installation, if the installation has lost
// its value for a key. Otherwise it returns nil.
func (c *referenceChecker) brokenReference(
	before state.Reader, installed *model.InstallationRow, key string, referring []*model.SettingRow,
) *model.SettingRow {
	owner := lookup.OwnerOf(installed)
	chain := resolve.ChainOf(c.r, owner)
	if resolve.ActiveSetting(c.r, chain, key) != nil ||
		resolve.ActiveSetting(before, resolve.ChainOf(before, owner), key) == nil {
		return nil
	}

	if param := model.ParameterFor(chain.Templated, key); param != nil && (len(param.Value) > 0 || param.Generate != 0) {
		return nil
	}

	for _, row := range referring {
		isRow := func(applied *model.SettingRow) bool { return applied.Key() == row.Key() }
		applies := slices.ContainsFunc(chain.Stack(c.r, row.BaseKey()).Applied, isRow)
		if applies && plan.MayRead(c.r, installed, row.BaseKey()) {
			return row
		}
	}

	return nil
}
