package document

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/exactjson"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
	"github.com/muster-hq/muster/internal/textdiff"
)

// Limits on how much of one revision is shown.
const (
	maxRevisionObjects = 500
	maxComparedBytes   = 512 << 10 // of one version of an object or file
	maxRevisionBytes   = 4 << 20   // of all compared versions together
	maxLoadedBytes     = 64 << 20  // of all files, including the ones that turn out to be too large to compare
)

const secretNote = "secret values are never shown"

// RevisionChanges describes what a revision changes, for one caller.
//
// History outlives the permissions and schemas under which it was written, so secrets are masked for every caller. A
// value is masked completely if any part of it is secret before the revision, after it, in a later revision, or in any
// current version of the desired state. No digest of a value is shown, and a diff does not depend on whether two
// secrets are equal.
type RevisionChanges struct {
	latest, before, after state.Reader
	row                   *model.RevisionRow
	diff                  revision.Diff
	see                   resolve.See

	// Only diffs need the remaining fields.
	secretKeys     map[string]bool        // keys that a parameter or a driver declares secret
	secretSettings map[state.RowName]bool // settings that are secret in any version
	remainingBytes int                    // how much more may be compared
	loadedBytes    int                    // of the files that were read
}

// NewRevisionChanges loads the rows of a revision. see decides which objects and hosts are described.
func NewRevisionChanges(r state.Reader, row *model.RevisionRow, see resolve.See) *RevisionChanges {
	c := &RevisionChanges{latest: r, row: row, see: see}

	// An action on a selection records no rows.
	c.diff = revision.Diff{OrgID: row.OrgID, Before: &state.RowSet{}, After: &state.RowSet{}}
	if row.Before != "" {
		c.diff = revision.LoadDiff(r, row.OrgID, row.Before, row.After)
	}

	c.before, c.after = c.diff.States(r)
	return c
}

// NewPromotionChanges is like NewRevisionChanges for a promotion that has not happened yet.
func NewPromotionChanges(
	r state.Reader, track *model.TrackRow, p revision.Promotion, see resolve.See,
) *RevisionChanges {
	// The search for values that were marked as secret goes back to the revision with this ID.
	row := &model.RevisionRow{ID: track.Since, OrgID: track.OrgID, Kind: model.RevisionPromotion}
	if len(p.Waiting) > 0 {
		row.ID = p.Waiting[0].ID
	}

	row.Edit = revision.EditOfTrack(track.OrgID, track.ID)
	c := &RevisionChanges{latest: r, row: row, diff: p.Diff, see: see}
	c.before, c.after = c.diff.States(r)
	return c
}

// findSecrets fills secretKeys and secretSettings.
func (c *RevisionChanges) findSecrets() {
	c.secretKeys = map[string]bool{}
	c.secretSettings = map[state.RowName]bool{}
	names := c.diff.Names()
	for _, version := range append(revision.Versions(c.latest, c.row.OrgID), c.before, c.after) {
		state.Admit(c.latest, c.row.OrgID)
		c.addSecretParameters(version)
		for _, name := range names {
			row, _ := state.GetRow(version, name.Table, name.Key)
			c.addSecrets(row)
		}
	}

	// A password may have been stored in the clear by mistake, marked as secret, and later deleted. Then only the
	// revisions in between know that it is a secret.
	for _, later := range revision.Newest(c.latest, c.row.OrgID, 0) {
		if later.Before != "" && mayShareRows(later, c.row) {
			state.Admit(c.latest, c.row.OrgID)
			c.addSecretsOf(revision.PeekDiff(c.latest, later), names)
		}

		if later.ID == c.row.ID {
			break
		}
	}
}

func (c *RevisionChanges) addSecretParameters(r state.Reader) {
	for key := range lookup.SecretParameters(r, c.row.OrgID) {
		c.secretKeys[key] = true
	}
}

func mayShareRows(a, b *model.RevisionRow) bool {
	// The Edit of a promotion or a hotfix names only its environment.
	return a.EditsTrack() || b.EditsTrack() || (a.Edit.Applications && b.Edit.Applications) ||
		slices.ContainsFunc(a.Edit.Owners, func(owner model.Owner) bool { return slices.Contains(b.Edit.Owners, owner) })
}

// addSecretsOf calls addSecrets for both versions of the named rows, as far as a diff has them.
func (c *RevisionChanges) addSecretsOf(diff revision.Diff, names []state.RowName) {
	for _, name := range names {
		c.addSecrets(diff.Before.Row(c.latest, name))
		c.addSecrets(diff.After.Row(c.latest, name))
	}
}

// addSecrets records what one version of a row marks as secret. row may be nil.
func (c *RevisionChanges) addSecrets(row state.Row) {
	switch row := row.(type) {
	case *model.SettingRow:
		if len(row.WasSecret) > 0 || row.Generated || row.Sealed != "" || model.ParseSecrecy(row.Schema) != nil {
			c.secretSettings[state.NameOf(row)] = true
		}
	case *model.ApplicationRow:
		for _, param := range row.Document.Parameters {
			if model.ParseSecrecy(param.SettingSchema()) != nil {
				c.secretKeys[param.Key] = true
			}
		}
	}
}

// Objects returns the first changed objects that the caller may read, and the number of remaining ones. With diffs,
// each changed file of an application is an object of its own.
func (c *RevisionChanges) Objects(withDiffs bool) (objects []model.RevisionObject, more int) {
	objects = []model.RevisionObject{}
	if withDiffs {
		c.remainingBytes = maxRevisionBytes
		c.findSecrets()
	}

	for _, name := range c.diff.Names() {
		old, current := c.versions(name)
		switch {
		case !c.isVisible(name, false):
		case len(objects) >= maxRevisionObjects:
			more++
		case withDiffs:
			state.Admit(c.latest, c.row.OrgID)
			objects = append(objects, c.compareRows(c.diff.Describe(c.latest, name), old, current)...)
		default:
			objects = append(objects, model.RevisionObject{
				Name:   c.diff.Describe(c.latest, name),
				Action: actionBetween(old != nil, current != nil),
			})
		}
	}

	listed := min(len(objects), maxRevisionObjects)
	return objects[:listed], more + len(objects) - listed
}

// ExposedByRevert names an object in which restoring the earlier version would show the caller a value that is secret
// now. It returns "" if there is none. Marking a value as secret does not change it, so the earlier version may have
// the same value without the mark.
func (c *RevisionChanges) ExposedByRevert() string {
	for _, name := range c.diff.Names() {
		if old, current := c.versions(name); losesSecrecy(current, old) && !c.isVisible(name, true) {
			return c.diff.Describe(c.latest, name)
		}
	}

	return ""
}

// losesSecrecy reports whether a value that one version of a row marks as secret has a weaker mark in the next one.
func losesSecrecy(from, to state.Row) bool {
	switch from := from.(type) {
	case *model.SettingRow:
		to, ok := to.(*model.SettingRow)
		return ok && len(to.Value) > 0 &&
			!model.ParseSecrecy(to.Schema).Or(model.ParseSecrecy(to.WasSecret)).Covers(model.ParseSecrecy(from.Schema))
	case *model.ApplicationRow:
		to, ok := to.(*model.ApplicationRow)
		return ok && slices.ContainsFunc(from.Document.Parameters, func(param model.Parameter) bool {
			next := to.Document.Parameter(param.Key)
			return next != nil && len(next.Value) > 0 &&
				!model.ParseSecrecy(next.Schema).Covers(model.ParseSecrecy(param.Schema))
		})
	}

	return false
}

func (c *RevisionChanges) versions(name state.RowName) (old, current state.Row) {
	return c.diff.Before.Row(c.latest, name), c.diff.After.Row(c.latest, name)
}

// isVisible reports whether the caller may see the values of a row, or with secret, its secret values.
func (c *RevisionChanges) isVisible(name state.RowName, secret bool) bool {
	if hostID := c.diff.HostOf(c.latest, name); hostID != "" {
		return c.see(model.Owner{Level: model.LevelHost, OrgID: c.row.OrgID, ID: hostID}, secret)
	}

	setting, ok := cmp.Or(c.versions(name)).(*model.SettingRow)
	switch {
	case !ok:
		return c.see(lookup.OwnerOfOrganizationID(c.row.OrgID), secret)
	case setting.Owner.Level != model.LevelContext:
		return c.see(setting.Owner, secret)
	}

	// The installation is gone, so the setting could belong to any host of the revision.
	return !slices.ContainsFunc(c.row.Edit.Owners, func(owner model.Owner) bool { return !c.see(owner, secret) })
}

func actionBetween(existed, exists bool) string {
	switch {
	case !existed:
		return "created"
	case !exists:
		return "deleted"
	}

	return "updated"
}

// compareRows returns the diff of two versions of a row, followed by the diffs of an application's files. Either
// version may be nil.
func (c *RevisionChanges) compareRows(name string, old, current state.Row) []model.RevisionObject {
	object := model.RevisionObject{Name: name, Action: actionBetween(old != nil, current != nil)}
	oldText := ToYAML(c.fields(c.before, old, current))
	text := ToYAML(c.fields(c.after, current, old))
	c.compareTexts(&object, oldText, text)
	isSame := object.Diff == "" && object.Note == ""
	if object.Note == "" && bytes.Contains(slices.Concat(oldText, text), []byte(model.MaskText)) {
		object.Note = secretNote
	}

	oldApp, _ := old.(*model.ApplicationRow)
	app, _ := current.(*model.ApplicationRow)
	files := c.compareFiles(name, c.contentsOf(oldApp), c.contentsOf(app))
	if len(files) > 0 && isSame {
		return files
	}

	return append([]model.RevisionObject{object}, files...)
}

// compareTexts sets the diff of an object, or a note that says why there is none.
func (c *RevisionChanges) compareTexts(object *model.RevisionObject, old, current []byte) {
	switch size := len(old) + len(current); {
	case max(len(old), len(current)) > maxComparedBytes || size > c.remainingBytes:
		object.Note = "too large to compare"
	case !plan.IsText(old) || !plan.IsText(current):
		object.Note = "not a text file"
	default:
		c.remainingBytes -= size

		var err error
		if object.Diff, err = textdiff.Unified("before", "after", string(old), string(current)); err != nil {
			object.Note = err.Error()
		}
	}
}

// fileContent identifies the content of a file in an application.
type fileContent struct{ path, digest string }

// contentsOf returns the files of an application, including the files in its trees. app may be nil. Several files can
// have the same path, so the keys are based on names.
func (c *RevisionChanges) contentsOf(app *model.ApplicationRow) map[string]fileContent {
	if app == nil {
		return nil
	}

	files := map[string]fileContent{}
	for _, file := range app.Document.Files {
		files["file/"+file.Name] = fileContent{file.Path, app.Files[file.Name].Content}
	}

	for _, tree := range app.Document.Trees {
		manifest, _ := state.Content(c.latest, app.OrgID, app.Manifests[tree.Name].Content)
		var entries []model.TreeEntry
		_ = json.Unmarshal(manifest, &entries) // a tree that was never uploaded has no entries
		for _, entry := range entries {
			if entry.IsFile() {
				files["tree/"+tree.Name+"/"+entry.Path] = fileContent{tree.Path + "/" + entry.Path, entry.Digest}
			}
		}
	}

	return files
}

// compareFiles returns the diffs of the files whose content differs between two versions of an application.
func (c *RevisionChanges) compareFiles(appName string, old, current map[string]fileContent) []model.RevisionObject {
	var objects []model.RevisionObject
	for _, key := range model.Union(slices.Collect(maps.Keys(old)), slices.Collect(maps.Keys(current))) {
		oldFile, existed := old[key]
		file, exists := current[key]
		if oldFile.digest == file.digest {
			continue
		}

		object := model.RevisionObject{
			Name:   "file " + cmp.Or(file.path, oldFile.path) + " of " + appName,
			Action: actionBetween(existed, exists),
		}

		if len(objects) < maxRevisionObjects {
			c.compareContents(&object, oldFile.digest, file.digest)
		}

		objects = append(objects, object)
	}

	return objects
}

// compareContents is compareTexts for stored contents. An empty digest stands for an empty file.
func (c *RevisionChanges) compareContents(object *model.RevisionObject, oldDigest, digest string) {
	if c.loadedBytes > maxLoadedBytes {
		object.Note = fmt.Sprintf("not compared, because the changed files have more than %d MiB", maxLoadedBytes>>20)
		return
	}

	old, hasOld := state.Content(c.latest, c.row.OrgID, oldDigest)
	current, hasCurrent := state.Content(c.latest, c.row.OrgID, digest)
	c.loadedBytes += len(old) + len(current)
	if (!hasOld && oldDigest != "") || (!hasCurrent && digest != "") {
		object.Note = "the content is no longer stored"
		return
	}

	c.compareTexts(object, resourcetype.HideCiphertexts(old), resourcetype.HideCiphertexts(current))
}

// fields returns what a diff shows of a row in the state r, or nil if row is nil. other is the version with which it is
// compared, and may be nil too.
func (c *RevisionChanges) fields(r state.Reader, row, other state.Row) map[string]any {
	switch row := row.(type) {
	case *model.SettingRow:
		return c.settingFields(row)
	case *model.ApplicationRow:
		return c.applicationFields(row, other)
	case *model.HostRow:
		return map[string]any{"labels": row.Labels}
	case *model.InstallationRow:
		return map[string]any{"byRole": row.ByRole, "enabled": row.Enabled, "services": row.Services}
	case *model.HostgroupRow:
		return map[string]any{"name": row.Name, "description": row.Description, "hosts": c.hostNames(row.Hosts)}
	case *model.RoleRow:
		apps := slicesx.Map(row.AppIDs, func(id string) string { return cmp.Or(lookup.ApplicationName(r, id), "(deleted)") })

		fields := map[string]any{
			"name":         row.Name,
			"description":  row.Description,
			"hosts":        row.Selector,
			"applications": apps,
			"after":        row.After,
		}

		if row.Priority != 0 {
			fields["priority"] = row.Priority
		}

		return fields
	}

	return nil
}

// hostNames returns the existing hosts that the caller may read, as ENVIRONMENT/HOST.
func (c *RevisionChanges) hostNames(ids []string) (names []string) {
	for _, id := range ids {
		if host, ok := state.Get[model.HostRow](c.latest, id); ok && c.see(lookup.OwnerOf(host), false) {
			_, env, name := placeOf(c.latest, id)
			names = append(names, env+"/"+name)
		}
	}

	return names
}

func (c *RevisionChanges) settingFields(setting *model.SettingRow) map[string]any {
	fields := map[string]any{
		"link":      setting.Link,
		"property":  setting.Property,
		"hosts":     setting.Hosts,
		"publicKey": setting.PublicKey,
		"schema":    setting.Schema,
	}

	if setting.Add {
		fields["add"] = true
	}

	switch {
	case setting.Hosts != "" || len(setting.Value) == 0:
		// The members of a host list are not versioned, and the caller may not be allowed to read all of them.
	case c.secretKeys[setting.BaseKey()] || c.secretSettings[state.NameOf(setting)]:
		fields["value"] = model.MaskText
	default:
		fields["value"] = setting.Value
	}

	return fields
}

// applicationFields returns the definition of an application with its secrets masked. An application can have thousands
// of files, so it omits the ones that other defines in the same way.
func (c *RevisionChanges) applicationFields(app *model.ApplicationRow, other state.Row) map[string]any {
	unchanged := map[string]bool{}
	if other, ok := other.(*model.ApplicationRow); ok {
		for _, file := range other.Document.Files {
			unchanged[string(model.ToJSON(file))] = true
		}
	}

	doc := app.Document
	doc.Name = app.Name
	doc.Files = slices.DeleteFunc(slices.Clone(doc.Files), func(file model.File) bool {
		return unchanged[string(model.ToJSON(file))]
	})
	c.maskApplication(&doc)

	fields, _ := resourcetype.ParseObject(model.ToJSON(doc)) // it is an object

	// copyOf ends with a digest of the definition. The other fields are the server's.
	for _, name := range strings.Fields("uuid version organization locked canPull canPush purchasedAs copyOf behavior") {
		delete(fields, name)
	}

	appformat.Show(fields)

	for _, list := range fields {
		items, _ := list.([]any)
		for _, item := range items {
			part, _ := item.(map[string]any)
			maps.DeleteFunc(part, func(name string, value any) bool {
				// An empty list can have an effect, as "groups: []" does.
				isUnset := name != "value" && (value == nil || value == "")
				return name == "uuid" || (name == "version" && isNumber(value)) || isUnset
			})
		}
	}

	return fields
}

// maskApplication masks the secrets in a copy of a shared document.
func (c *RevisionChanges) maskApplication(doc *model.Application) {
	doc.Parameters = slices.Clone(doc.Parameters)
	for i, param := range doc.Parameters {
		if len(param.Value) > 0 && c.secretKeys[param.Key] {
			doc.Parameters[i].Value = []byte(lookup.Mask)
		}
	}

	doc.Users = slices.Clone(doc.Users)
	for i, user := range doc.Users {
		if user.Password != "" {
			doc.Users[i].Password = model.MaskText
		}
	}

	doc.Entries = slices.Clone(doc.Entries)
	for i, entry := range doc.Entries {
		definition, _ := resourcetype.Get(entry.Type)
		_, attributes := entry.Apply()
		for name := range attributes {
			if definition.IsSecret(name) {
				attributes[name] = model.MaskText
			}
		}

		doc.Entries[i].Attributes = model.ToJSON(attributes)
	}
}

func isNumber(value any) bool {
	switch value.(type) {
	case json.Number, float64:
		return true
	}

	return false
}

// isEmpty reports whether a decoded JSON value means the same as an omitted field.
func isEmpty(value any) bool {
	switch value := value.(type) {
	case []any:
		return len(value) == 0
	case map[string]any:
		return len(value) == 0
	}

	return value == nil || value == ""
}

// ToYAML returns fields as YAML with sorted keys. It omits empty fields, except for a setting's value.
func ToYAML(fields map[string]any) []byte {
	// The YAML decoder could read this too, but it compares each key of an object with all the others.
	var decoded map[string]any
	if err := exactjson.Decode(model.ToJSON(fields), &decoded); err != nil {
		return append(model.ToJSON(fields), '\n')
	}

	maps.DeleteFunc(decoded, func(name string, value any) bool { return name != "value" && isEmpty(value) })
	if len(decoded) == 0 {
		return nil
	}

	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	_ = encoder.Encode(yamlValue(decoded, 0)) // it has only the types of JSON
	return out.Bytes()
}

// yamlValue prepares decoded JSON for the YAML encoder, in place. Numbers keep their spelling. A deeply nested value
// becomes a line of JSON, because indentation would multiply its size.
func yamlValue(value any, depth int) any {
	const maxDepth = 16
	if depth > maxDepth {
		return string(model.ToJSON(value))
	}

	switch value := value.(type) {
	case json.Number:
		return ordered.NumberToYAML(value)
	case []any:
		for i, item := range value {
			value[i] = yamlValue(item, depth+1)
		}
	case map[string]any:
		for key, item := range value {
			value[key] = yamlValue(item, depth+1)
		}
	}

	return value
}
