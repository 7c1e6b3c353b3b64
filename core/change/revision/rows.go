package revision

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// The tables that revisions cover. In a host's row, they cover only the labels.
const (
	tableApplication = "application"
	tableRole        = string(model.LevelRole)
	tableHostgroup   = string(model.LevelHostgroup)
	tableContext     = string(model.LevelContext)
	tableHost        = string(model.LevelHost)
	tableSetting     = "setting"
)

// Diff is a set of versioned rows, before and after one or more revisions. Both sets have the same names, apart from
// the belongings of applications.
type Diff struct {
	OrgID         string
	Before, After *state.RowSet
}

// DiffOf returns the named rows whose versioned parts differ between two states. Other rows are ignored.
func DiffOf(before, after state.Reader, orgID string, names []state.RowName) Diff {
	diff := Diff{OrgID: orgID, Before: &state.RowSet{}, After: &state.RowSet{}}
	for _, name := range names {
		old, _ := state.GetRow(before, name.Table, name.Key)
		current, _ := state.GetRow(after, name.Table, name.Key)
		old = anchored(before, old)
		if isVersioned(before, after, old, current) && !IsSame(after, withLiveParts(after, name, old), current) {
			capture(diff.Before, before, name)
			capture(diff.After, after, name)
		}

		switch {
		case name.Table != tableApplication:
		case old != nil && current == nil:
			captureBelongings(diff.Before, before, name.Key)
		case old == nil && current != nil:
			captureBelongings(diff.After, after, name.Key)
		}
	}

	return diff
}

// LoadDiff returns the diff whose row sets are stored under two digests.
func LoadDiff(r state.Reader, orgID, before, after string) Diff {
	return Diff{OrgID: orgID, Before: state.MustRowSet(r, orgID, before), After: state.MustRowSet(r, orgID, after)}
}

// PeekDiff returns the diff of a revision, for a loop over many revisions. With LoadDiff, a transaction would keep the
// applications of all of them in memory.
func PeekDiff(r state.Reader, row *model.RevisionRow) Diff {
	return Diff{OrgID: row.OrgID, Before: PeekRows(r, row.OrgID, row.Before), After: PeekRows(r, row.OrgID, row.After)}
}

// WrittenBy returns a function that reports whether a revision has written a row. Like PeekDiff, it is meant for a loop
// over many revisions.
func WrittenBy(r state.Reader, row *model.RevisionRow) func(state.RowName) bool {
	return state.MustDecode[state.RowSet](r, row.OrgID, row.Before).Has
}

// PeekRows is like state.MustRowSet, but a transaction doesn't keep the rows that are read from the result.
func PeekRows(r state.Reader, orgID, digest string) *state.RowSet {
	if committed := state.Committed(r); state.HasContent(committed, orgID, digest) {
		r = committed
	}

	return privateCopy(r, state.MustRowSet(r, orgID, digest))
}

// privateCopy returns a copy of a stored set. A set keeps every row that is read from it, and a stored set is shared
// until the last transaction that has loaded it ends.
func privateCopy(r state.Reader, rows *state.RowSet) *state.RowSet {
	return subset(r, rows, func(state.RowName) bool { return true })
}

// Names returns the sorted names of the versioned rows.
func (d Diff) Names() []state.RowName { return slices.DeleteFunc(d.Before.Names(), isBelonging) }

// IsEmpty reports whether the diff has no rows.
func (d Diff) IsEmpty() bool { return len(d.Names()) == 0 }

// States returns r as it would be with the rows before and after the diff.
func (d Diff) States(r state.Reader) (before, after state.Reader) {
	return state.Overlay(r, withLiveParts, d.Before), state.Overlay(r, withLiveParts, d.After)
}

// Only returns the part of the diff for whose rows keep returns true. It retains all belongings.
func (d Diff) Only(r state.Reader, keep func(state.RowName) bool) Diff {
	before := subset(r, d.Before, func(name state.RowName) bool { return isBelonging(name) || keep(name) })
	after := subset(r, d.After, func(name state.RowName) bool { return isBelonging(name) || before.Has(name) })
	return Diff{OrgID: d.OrgID, Before: before, After: after}
}

// Inverse returns the diff that undoes d.
func (d Diff) Inverse() Diff { return Diff{OrgID: d.OrgID, Before: d.After, After: d.Before} }

// Then returns the diff that d and a later one make together.
func (d Diff) Then(later Diff) Diff {
	both := Diff{OrgID: d.OrgID, Before: &state.RowSet{}, After: &state.RowSet{}}
	both.Before.Merge(d.Before)
	both.Before.Merge(later.Before)
	both.After.Merge(later.After)
	both.After.Merge(d.After)
	return both
}

// row returns the later version of a row, or the earlier one if the diff deletes it. It returns nil if the diff both
// creates and deletes the row.
func (d Diff) row(r state.Reader, name state.RowName) state.Row {
	if row := d.After.Row(r, name); row != nil {
		return row
	}

	return d.Before.Row(r, name)
}

// HostOf returns the ID of the host that a row of the diff belongs to, or "" if the row is shared between hosts.
func (d Diff) HostOf(r state.Reader, name state.RowName) string {
	if name.Table == tableApplication { // reading the row would expand it
		return ""
	}

	switch row := d.row(r, name).(type) {
	case *model.HostRow:
		return row.ID
	case *model.InstallationRow:
		return row.HostID
	case *model.SettingRow:
		before, after := d.States(r)
		return hostOfOwner(row.Owner, before, after)
	}

	return ""
}

// hostOfOwner returns the ID of the host that is or has the owner in any of the states, or "".
func hostOfOwner(owner model.Owner, states ...state.Reader) string {
	if owner.Level == model.LevelHost {
		return owner.ID
	}

	for _, r := range states {
		if installed, ok := state.Get[model.InstallationRow](r, owner.ID); ok {
			return installed.HostID
		}
	}

	return ""
}

// store stores both row sets as contents, and returns their digests.
func (d Diff) store(tx *state.Tx) (before, after string, err error) {
	if before, err = state.PutList(tx, d.OrgID, d.Before.Encode()); err != nil {
		return "", "", err
	}

	after, err = state.PutList(tx, d.OrgID, d.After.Encode())
	return before, after, err
}

// capture adds a row of r to a set, with anchors if it needs any.
func capture(set *state.RowSet, r state.Reader, name state.RowName) {
	row, _ := state.GetRow(r, name.Table, name.Key)
	if completed := withSecrecy(r, anchored(r, row)); completed != row {
		set.Put(completed)
		return
	}

	set.Capture(r, name)
}

// withSecrecy returns a copy of a setting with WasSecret set, if parameters mark more of it as secret in r than its own
// schema does. It returns any other row unchanged.
func withSecrecy(r state.Reader, row state.Row) state.Row {
	setting, ok := row.(*model.SettingRow)
	if !ok {
		return row
	}

	own := model.ParseSecrecy(setting.Schema)
	if own.Whole() {
		return row
	}

	declared := declaredSecrecy(r, setting)
	if own.Covers(declared) {
		return row
	}

	marked := *setting
	marked.WasSecret = declared.Or(model.ParseSecrecy(setting.WasSecret)).Schema()
	return &marked
}

func declaredSecrecy(r state.Reader, setting *model.SettingRow) *model.Secrecy {
	return lookup.ParameterSchema(r, setting.Owner, setting.Name).Secrecy
}

// isVersioned reports whether the change of a row from old to current belongs in a revision. Either may be nil.
func isVersioned(before, r state.Reader, old, current state.Row) bool {
	row := cmp.Or(current, old)

	switch row := row.(type) {
	case *model.ApplicationRow, *model.RoleRow, *model.HostgroupRow:
		return true
	case *model.HostRow:
		return old != nil && current != nil // whether a host exists is live
	case *model.InstallationRow:
		return exists(r, tableHost, row.HostID)
	case *model.SettingRow:
		isGenerated := old == nil && row.Generated
		if hostID := hostOfOwner(row.Owner, before, r); hostID != "" && !exists(r, tableHost, hostID) {
			return false
		}

		return !isGenerated && hasVersionedSettings(r, row.Owner)
	}

	return false
}

// hasVersionedSettings reports whether revisions cover the settings of an owner. They don't if the owner is a platform
// or a distribution, or if it was deleted together with a host or an environment.
func hasVersionedSettings(r state.Reader, owner model.Owner) bool {
	switch owner.Level {
	case model.LevelOrganization, model.LevelEnvironment, model.LevelHost:
		return lookup.CheckOwnerExists(r, owner) == nil
	case model.LevelRole, model.LevelHostgroup, model.LevelContext:
		return true
	}

	return false
}

func exists(r state.Reader, table, key string) bool {
	_, ok := state.GetRow(r, table, key)
	return ok
}

// IsSame reports whether two versions of a row agree in everything that revisions cover. Either may be nil.
func IsSame(r state.Reader, a, b state.Row) bool {
	if hasOtherValue(a, b) {
		return false
	}

	return bytes.Equal(model.ToJSON(versionedPart(r, a)), model.ToJSON(versionedPart(r, b)))
}

// hasOtherValue reports whether a and b are settings with different versioned values. That is the most common change,
// and a value may be large. Stored values are compact JSON, so comparing their bytes is enough.
func hasOtherValue(a, b state.Row) bool {
	hasValue := func(setting *model.SettingRow) bool {
		return setting != nil && setting.Hosts == "" && len(setting.Value) > 0
	}

	x, _ := a.(*model.SettingRow)
	y, _ := b.(*model.SettingRow)
	return hasValue(x) && hasValue(y) && !bytes.Equal(x.Value, y.Value)
}

// DigestOf returns a digest of a row's key and of the fields that revisions cover. It depends on secret values, so
// never show it.
func DigestOf(r state.Reader, row state.Row) string {
	return state.Digest(model.ToJSON([]any{row.Key(), versionedPart(r, row)}))
}

// versionedPart returns the fields of a row that revisions cover, or nil if the row is as good as absent.
func versionedPart(r state.Reader, row state.Row) any {
	switch row := row.(type) {
	case *model.ApplicationRow:
		// The digests in FileIndexes cover the files, of which there may be thousands.
		doc := row.Document
		contents := map[string]string{}
		if len(row.FileIndexes) > 0 {
			doc.Files = nil
		}

		for _, file := range doc.Files {
			contents[file.Name] = row.Files[file.Name].Content
		}

		return []any{row.Name, doc, contents, row.FileIndexes, row.Manifests, row.Stamp}
	case *model.RoleRow:
		return []any{row.Name, row.Description, row.Selector, row.AppIDs, row.After, row.Assigned, row.Priority}
	case *model.HostgroupRow:
		return []any{row.Name, row.Description, existingHosts(r, row.Hosts)}
	case *model.HostRow:
		return maps.Collect(maps.All(row.Labels))
	case *model.InstallationRow:
		if row.ByRole && len(row.Enabled)+len(row.Services) == 0 {
			return nil // roles decide whether it exists
		}

		return []any{row.ByRole, row.Enabled, append([]model.ServiceSwitch{}, row.Services...)}
	case *model.SettingRow:
		if row.Hosts != "" {
			return []any{row.ListSource(), row.Schema} // the members of a host list are live
		}

		return []any{row.Value, row.Link, row.Property, row.Schema, row.Sealed, row.Generated, row.Stamp, row.Add}
	}

	return nil
}

func existingHosts(r state.Reader, ids []string) []string {
	return slices.DeleteFunc(append([]string{}, ids...), func(id string) bool { return !exists(r, tableHost, id) })
}

// withLiveParts is a state.Adapter that completes an older row with everything that is not versioned: current names,
// the members of host lists, and the installations that roles assign.
func withLiveParts(latest state.Reader, name state.RowName, old state.Row) state.Row {
	if name.Table == tableContext {
		installed, _ := old.(*model.InstallationRow)
		return installationInView(latest, name.Key, installed)
	}

	switch old := old.(type) {
	case *model.HostRow:
		current, ok := state.Get[model.HostRow](latest, old.ID)
		if !ok {
			return nil
		}

		host := *current
		host.Labels = old.Labels
		return &host
	case *model.RoleRow:
		selector := renamedSelector(latest, old.OrgID, old.Selector, old.Anchors)
		if selector == old.Selector {
			return old
		}

		role := *old
		role.Selector = selector
		return &role
	case *model.SettingRow:
		return settingInView(latest, old)
	}

	return old
}

// installationInView returns the installation with an ID as a view shows it. old is its versioned state, or nil. An
// installation that was not made by hand exists if the host's roles assign it, and memberships always follow the view.
func installationInView(latest state.Reader, id string, old *model.InstallationRow) state.Row {
	if old != nil && !old.ByRole {
		if !exists(latest, tableHost, old.HostID) {
			return nil
		}

		return old
	}

	var installed model.InstallationRow
	switch current, ok := state.Get[model.InstallationRow](latest, id); {
	case ok:
		installed = *current
	case old != nil && exists(latest, tableHost, old.HostID):
		installed = *old
	default:
		return nil
	}

	installed.ByRole = true
	installed.Dormant = !slices.Contains(lookup.Membership(latest, installed.HostID).AppIDs, installed.AppID)
	installed.Enabled = nil
	installed.Services = nil
	if old != nil {
		installed.Enabled = old.Enabled
		installed.Services = old.Services
	}

	return &installed
}

// settingInView returns an older setting with the current names in its link or selector, and with the current members
// if it is a host list.
func settingInView(latest state.Reader, old *model.SettingRow) *model.SettingRow {
	wasSecret := model.ParseSecrecy(old.WasSecret)
	if old.Link == "" && old.Hosts == "" && wasSecret == nil {
		return old
	}

	setting := *old
	if wasSecret != nil && !declaredSecrecy(latest, old).Or(model.ParseSecrecy(old.Schema)).Covers(wasSecret) {
		setting.Schema = model.SecretSchema(setting.Schema)
	}

	setting.Link = renamedLink(latest, old.Link, liveAnchors(old.Anchors))
	setting.Hosts = renamedSelector(latest, old.Owner.OrgID, old.Hosts, old.Anchors)
	if setting.Hosts == "" {
		return &setting
	}

	source := setting.ListSource()
	if current, ok := state.Get[model.SettingRow](latest, old.Key()); ok && current.ListSource() == source {
		setting.Value = current.Value
	} else if list, ok := state.Get[model.HostListRow](latest, model.HostListKey(old.Owner.OrgID, source)); ok {
		setting.Value = list.Members
	}

	return &setting
}

// anchored returns a copy of a role or setting with anchors for the objects that it names in r. It returns any other
// row, or one that names nothing, unchanged.
func anchored(r state.Reader, row state.Row) state.Row {
	switch row := row.(type) {
	case *model.RoleRow:
		role := *row
		if role.Anchors = selectorAnchors(r, role.OrgID, role.Selector); len(role.Anchors) > 0 {
			return &role
		}
	case *model.SettingRow:
		setting := *row
		setting.Anchors = selectorAnchors(r, row.Owner.OrgID, row.Hosts)
		if row.Link != "" {
			setting.Anchors = linkAnchors(r, row.Link)
		}

		if len(setting.Anchors) > 0 {
			return &setting
		}
	}

	return row
}

func anchorKey(row state.Row) string { return row.Table() + "/" + row.Key() }

func selectorAnchors(r state.Reader, orgID, text string) model.Anchors {
	if text == "" {
		return nil
	}

	anchors := model.Anchors{}
	for _, env := range lookup.All[model.EnvironmentRow](r, orgID) {
		if RenameEnvironment(text, env.Name, env.ID) != text {
			anchors[anchorKey(env)] = env.Name
		}
	}

	return anchors
}

func linkAnchors(r state.Reader, link string) model.Anchors {
	target, err := model.ParseLink(link)
	if err != nil {
		return nil
	}

	org, err := lookup.OrganizationByName(r, target.Organization)
	if err != nil {
		return nil
	}

	anchors := model.Anchors{anchorKey(org): org.Name}
	for table, name := range map[string]string{
		tableApplication:                target.Application,
		tableHostgroup:                  target.Hostgroup,
		string(model.LevelPlatform):     target.Platform,
		string(model.LevelDistribution): target.Distribution,
	} {
		if name == "" {
			continue
		}

		for _, id := range state.RowKeys(r, table, model.ObjectNamed(org.ID, name)) {
			anchors[table+"/"+id] = name
		}
	}

	env, ok := state.Find[model.EnvironmentRow](r, model.ObjectNamed(org.ID, target.Environment))
	if !ok {
		return anchors
	}

	anchors[anchorKey(env)] = env.Name
	if host, ok := state.Find[model.HostRow](r, model.ObjectNamed(env.ID, target.Host)); ok {
		anchors[anchorKey(host)] = host.Name
	}

	return anchors
}

// liveAnchors omits the anchors of applications and host groups. Their names are versioned, so a view has the names
// that its links were written for.
func liveAnchors(anchors model.Anchors) model.Anchors {
	live := maps.Clone(anchors)
	maps.DeleteFunc(live, func(key, _ string) bool {
		table, _, _ := strings.Cut(key, "/")
		return table == tableApplication || table == tableHostgroup
	})

	return live
}

// RenameEnvironment returns a selector in which the env: terms name an environment by its new name.
func RenameEnvironment(text, oldName, newName string) string {
	return renameEnvironments(text, map[string]string{strings.ToLower(oldName): model.QuoteWord(newName)})
}

// renameEnvironments replaces names in the env: terms of a selector. renames maps the old names in lower case to values
// in the syntax of selectors.
func renameEnvironments(text string, renames map[string]string) string {
	return selector.ReplaceValues(text, func(key, value string) (string, bool) {
		name, ok := renames[strings.ToLower(value)]
		return name, ok && isEnvironmentKey(key)
	})
}

func isEnvironmentKey(key string) bool {
	return strings.EqualFold(key, "env") || strings.EqualFold(key, "environment")
}

// deletedEnvironment takes the place of a deleted environment in an older selector. An unknown name would make the
// whole selector invalid, whereas a pattern merely matches nothing.
const deletedEnvironment = "deleted-environment*"

// renamedSelector returns a selector with the current names of its anchored environments.
func renamedSelector(r state.Reader, orgID, text string, anchors model.Anchors) string {
	if text == "" {
		return text
	}

	renames := map[string]string{}
	for key, name := range anchors {
		_, id, _ := strings.Cut(key, "/")
		env, ok := state.Get[model.EnvironmentRow](r, id)
		if !ok || env.BeingDeleted() { // it may have been created again
			env, ok = state.Find[model.EnvironmentRow](r, model.ObjectNamed(orgID, name))
		}

		switch {
		case !ok:
			renames[strings.ToLower(name)] = deletedEnvironment
		case env.Name != name:
			renames[strings.ToLower(name)] = model.QuoteWord(env.Name)
		}
	}

	if len(renames) == 0 {
		return text
	}

	return renameEnvironments(text, renames)
}

// renamedLink returns a link with the current names of its anchored objects.
func renamedLink(r state.Reader, link string, anchors model.Anchors) string {
	target, err := model.ParseLink(link)
	if err != nil {
		return link
	}

	renamed := target

	// The keys sort environments before hosts, so a host that has moved decides the environment.
	for _, key := range slices.Sorted(maps.Keys(anchors)) {
		table, id, _ := strings.Cut(key, "/")
		row, _ := state.GetRow(r, table, id)
		switch row := row.(type) {
		case *model.OrganizationRow:
			renamed.Organization = row.Name
		case *model.EnvironmentRow:
			renamed.Environment = row.Name
		case *model.ApplicationRow:
			renamed.Application = row.Name
		case *model.HostgroupRow:
			renamed.Hostgroup = row.Name
		case *model.PlatformRow:
			renamed.Platform = row.Name
		case *model.DistributionRow:
			renamed.Distribution = row.Name
		case *model.HostRow:
			renamed.Host = row.Name
			if env, ok := state.Get[model.EnvironmentRow](r, row.EnvID()); ok {
				renamed.Environment = env.Name
			}
		}
	}

	if renamed == target {
		return link
	}

	return renamed.String()
}
