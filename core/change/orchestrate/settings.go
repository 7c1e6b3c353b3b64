package orchestrate

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/jsonschema"
)

// createSettings stores the settings that came with a new owner's document.
func createSettings(tx *state.Tx, o model.Owner, docs []model.Setting) error {
	seen := map[string]bool{}
	writer := newSettingWriter(tx, o)
	for _, doc := range docs {
		if seen[doc.Key] {
			return model.Errorf(model.Invalid, "setting %q is given twice: keep one", doc.Key)
		}

		seen[doc.Key] = true
		if _, err := writer.put(tx, doc, nil); err != nil {
			return err
		}
	}

	return checkLinkCycles(tx, o, docs)
}

// settingWriter validates and stores the settings of one owner. It caches what it reads, so use it only while the
// transaction writes nothing but settings.
type settingWriter struct {
	owner     model.Owner
	chain     resolve.Chain
	templated func() []model.TemplatedRow // loaded when the first value is checked
	checker   *jsonschema.Checker
	above     map[string][]string // sorted setting keys of the owners above, by their ids; nil: look up single settings
}

// manySettings is the number of settings from which BulkSettings reads all keys of each parent owner up front. The
// commit then has one read to verify per parent instead of one per setting, but it conflicts with any setting that is
// added to or deleted from a parent at the same time.
const manySettings = 8

func newSettingWriter(r state.Reader, o model.Owner) settingWriter {
	return settingWriter{
		owner:     o,
		chain:     resolve.ChainOf(r, o),
		checker:   schemaChecker(r, o.OrgID),
		templated: sync.OnceValue(func() []model.TemplatedRow { return lookup.TemplatedFor(r, o) }),
	}
}

// readAbove loads the setting keys of the owners that p.owner inherits from.
func (p *settingWriter) readAbove(r state.Reader) {
	p.above = map[string][]string{}
	for _, above := range p.chain.Owners {
		if above.ID != p.owner.ID {
			p.above[above.ID] = state.Keys[model.SettingRow](r, model.SettingsOf(above.ID))
		}
	}
}

// put validates and stores a setting, and returns the stored row. old is the row that it replaces, or nil. It does not
// check for link cycles. It can fail with an Invalid error, or a Conflict error if an inherited setting with this key
// is final.
func (p *settingWriter) put(tx *state.Tx, doc model.Setting, old *model.SettingRow) (*model.SettingRow, error) {
	// The client may not know that an update keeps the field.
	if old != nil && old.Add && doc.IsAddition() && model.CollectionKind(doc.Value) == "" {
		return nil, model.Errorf(model.Invalid, "setting %q is an addition, which requires a list or a map: "+
			"to store another value, pass --add=false or delete the setting first", doc.Key)
	}

	if err := doc.Validate(); err != nil {
		return nil, err
	}

	checker, err := p.forKey(tx, doc.Key)
	if err != nil {
		return nil, err
	}

	stamp := stampOfSetting(tx, p.owner, &doc, old)
	if former := returningSecret(tx, &doc); former != nil {
		stamp = former.Stamp // so that nothing changes for a host that has missed the removal
	}

	p.noteTemplateLike(tx, &doc)

	// unchecked is true for a value that the client did not send literally, such as a masked secret that was restored.
	unchecked, err := p.fillValue(tx, &doc, old)
	if err != nil {
		return nil, err
	}

	if err := p.checkNotFinal(tx, p.owner.BaseKey(doc.Key)); err != nil {
		return nil, err
	}

	if err := checker.checkValue(tx, &doc, unchecked); err != nil {
		return nil, err
	}

	row := &model.SettingRow{
		Owner:     p.owner,
		Name:      doc.Key,
		Version:   1,
		Value:     doc.Value,
		Link:      doc.Link,
		Property:  doc.Property,
		Schema:    doc.Schema,
		Add:       doc.IsAddition(),
		Hosts:     doc.Hosts,
		PublicKey: doc.PublicKey,
		Sealed:    doc.Sealed,
		Stamp:     stamp,
		AppID:     p.generatedFor(tx, &doc, old),
	}

	if err := p.noteReferences(tx, row, old); err != nil {
		return nil, err
	}

	if unchecked && old != nil && old.Stamp == stamp {
		row.Generated = old.Generated && bytes.Equal(old.Value, doc.Value)
	}

	if string(row.Schema) == "null" {
		row.Schema = nil
	}

	// No parameter has the key APPLICATION:KEY, so only the row's own schema keeps it secret.
	if row.AppID != "" {
		row.Schema = model.SecretSchema(row.Schema)
	}

	if old != nil {
		row.ID = old.ID
		row.Version = old.Version + 1
	} else {
		row.ID = model.NewID()
	}

	if row.Link != "" {
		tx.Note(writtenLink(row.Key()))
	}

	forgetFormerSecret(tx, old)
	return row, state.Put(tx, row)
}

// fillValue sets doc.Value if the client did not send it literally: it evaluates a host selector, generates a secret,
// decrypts a sealed value (one that the client encrypted with the organization's public key), or restores masked
// secrets from old. It reports whether the value must not be checked against a schema, because the client may not know
// the value or because it will change later.
func (p *settingWriter) fillValue(tx *state.Tx, doc *model.Setting, old *model.SettingRow) (unchecked bool, err error) {
	if err := checkValueBesideSource(doc, old); err != nil {
		return false, err
	}

	// A literal value replaces a sealed one. Comparing the two would let anyone test a guess.
	if doc.Sealed != "" && len(doc.Value) > 0 && string(doc.Value) != lookup.Mask {
		doc.Sealed = ""
	}

	switch former := returningSecret(tx, doc); {
	case former != nil:
		doc.Value = former.Value
		doc.Schema = model.SecretSchema(doc.Schema)
		return true, nil
	case doc.Hosts != "":
		return true, delivery.FillHostList(tx, p.owner, doc, old)
	case doc.Generate > 0:
		doc.Value = delivery.GenerateSecret(tx, doc.Key, model.Generator(doc.Generate))
		doc.Schema = model.SecretSchema(doc.Schema)
	case doc.Sealed != "":
		// If the ciphertext is unchanged, the stored value is its result.
		doc.Schema = model.SecretSchema(doc.Schema)
		if old != nil && old.Sealed == doc.Sealed {
			doc.Value = old.Value
			return true, nil
		}

		doc.Value, err = openSealed(tx, p.owner, doc.Key, doc.Sealed)
		return true, err
	case old != nil && len(doc.Value) > 0:
		return p.keepSecret(tx, doc, old)
	}

	return false, nil
}

// checkValueBesideSource returns Invalid if a client sends a value together with hosts or sealed, because one of them
// would be lost. API responses contain both, however, and clients send those back. So it accepts a document in which
// one of the two is unchanged, and a copy of another setting or version.
func checkValueBesideSource(doc *model.Setting, old *model.SettingRow) error {
	old = cmp.Or(old, &model.SettingRow{})

	isCopy := doc.Version != 0 && (doc.Version != old.Version || (doc.UUID != "" && doc.UUID != old.ID))
	switch {
	case doc.Hosts+doc.Sealed == "", len(doc.Value) == 0, string(doc.Value) == lookup.Mask:
		return nil
	case isCopy:
		return nil
	case doc.Sealed != "" && doc.Sealed != old.Sealed:
		return model.Errorf(model.Invalid, "setting %q has sealed and value: keep one", doc.Key)
	case doc.Hosts != "" && (old.Hosts == "" || !model.IsSameJSON(doc.Value, old.Value)):
		// Compare the values only if the old one is a host list. Any other value may be a secret that the client is guessing.
		return model.Errorf(model.Invalid,
			"setting %q gets its value from hosts: leave out value, or to write one, leave out hosts", doc.Key)
	}

	return nil
}

// keepSecret replaces the masks in doc.Value with the secrets in old, and reports whether there were any. Clients send
// masks back because the API shows them in place of secrets. The restored parts must remain secret under the new
// schema, because the client may not be allowed to see them. It can fail with an Invalid error.
func (p *settingWriter) keepSecret(tx *state.Tx, doc *model.Setting, old *model.SettingRow) (bool, error) {
	if !bytes.Contains(doc.Value, []byte(lookup.MaskText)) {
		return false, nil
	}

	// Parts of a value can be marked as secret by a parameter with the same key, or by the setting's own schema.
	declared := lookup.ParameterSchema(tx, p.owner, old.Name).Secrecy
	wasSecret := declared.Or(model.ParseSecrecy(old.Schema))
	value, restored, err := wasSecret.Unmask(doc.Value, old.Value)
	if err != nil {
		return false, model.Errorf(model.Invalid, "setting %q: %v", doc.Key, err)
	}

	if !restored {
		return false, nil
	}

	if len(doc.Schema) == 0 {
		doc.Schema = old.Schema
	}

	// Only a committed parameter can take the place of the setting's own mark. ExposedSettings wouldn't notice the loss
	// of one that a site creates and deletes again.
	own := model.ParseSecrecy(doc.Schema)
	committed := lookup.ParameterSchema(tx.Before(), p.owner, old.Name).Secrecy
	if !declared.Or(own).Covers(wasSecret) || !committed.Or(own).Covers(model.ParseSecrecy(old.Schema)) {
		return false, model.Errorf(model.Invalid, "setting %q is secret: to make it public, send a value with the new schema",
			doc.Key)
	}

	doc.Value = value
	return true, nil
}

// writeSettings runs write, which modifies the given keys of an owner, and records the request's options for them. If
// t.Handlers is false, hosts get no tasks, and the files that now render differently are marked as not applied
// (contract section 4.2).
func writeSettings(tx *state.Tx, o model.Owner, keys []string, t delivery.Trigger, write func() error) error {
	if err := write(); err != nil || len(keys) == 0 {
		return err
	}

	delivery.NoteSettings(tx, o, keys, t)
	if o.Level != model.LevelRole {
		return nil
	}

	return followRoleSettings(tx, o.ID)
}

// replaceSetting stores a setting, and returns the new document.
func replaceSetting(
	tx *state.Tx, o model.Owner, doc model.Setting, old *model.SettingRow, t delivery.Trigger,
) (model.Setting, error) {
	var row *model.SettingRow
	err := writeSettings(tx, o, []string{doc.Key}, t, func() (err error) {
		writer := newSettingWriter(tx, o)
		if row, err = writer.put(tx, doc, old); err != nil {
			return err
		}

		return checkLinkCycle(tx, row)
	})
	if err != nil {
		return model.Setting{}, err
	}

	// No masking: the caller sent the value.
	stored, _ := lookup.ShowSetting(row, lookup.ParameterSchema(tx, o, row.Name), lookup.Show{})
	return stored, nil
}

// checkNotFinal returns Conflict if p.owner inherits a setting with this key that is final, which means that it cannot
// be overridden (contract section 4.3).
func (p *settingWriter) checkNotFinal(r state.Reader, key string) error {
	if p.checkNotFinalIn(r, key) == nil {
		return nil
	}

	// An edit that waits for promotion must not stop an environment's deployers from changing its settings.
	promoted := revision.Head(r, revision.TrackOf(r, resolve.DestinationOf(r, p.owner).EnvID))
	writer := newSettingWriter(promoted, p.owner)
	return writer.checkNotFinalIn(promoted, key)
}

// checkNotFinalIn is checkNotFinal for one version of the desired state.
func (p *settingWriter) checkNotFinalIn(r state.Reader, key string) error {
	for _, above := range p.chain.Owners {
		if above.ID == p.owner.ID {
			continue
		}

		rowKey := model.SettingKey(above.ID, key)

		// Every read is recorded in the commit, even if the row is missing. If p.above is set, it already has the sorted keys
		// of each inherited owner's settings, so skip the read if the key is not among them.
		if p.above != nil {
			if _, exists := slices.BinarySearch(p.above[above.ID], rowKey); !exists {
				continue
			}
		}

		row, ok := state.Get[model.SettingRow](r, rowKey)
		if !ok {
			continue
		}

		if resolve.IsFinal(r, row, p.chain.Templated) {
			return model.Errorf(model.Conflict, "setting %q is final at %s: it cannot be overridden below",
				key, lookup.OwnerPath(r, above))
		}
	}

	return nil
}

// CreateSetting creates a setting. The trigger decides what delivery sends to hosts. It can fail with an Invalid error,
// a NotFound error if the owner does not exist, or a Conflict error if the setting exists, an inherited one is final,
// or the owner is locked.
func CreateSetting(tx *state.Tx, o model.Owner, doc model.Setting, t delivery.Trigger) (model.Setting, error) {
	if err := checkOwner(tx, o); err != nil {
		return model.Setting{}, err
	}

	if _, ok := state.Get[model.SettingRow](tx, model.SettingKey(o.ID, doc.Key)); ok {
		return model.Setting{}, model.Errorf(model.Conflict, "there is a setting %q already: update it instead", doc.Key)
	}

	return replaceSetting(tx, o, doc, nil, t)
}

// UpdateSetting applies a JSON patch to a setting. The key cannot change. A secret that is omitted or sent masked keeps
// its value. It can fail with a NotFound or Invalid error, or a Conflict error if an inherited setting is final, or the
// owner is locked.
func UpdateSetting(
	tx *state.Tx, owner model.Owner, key string, patch []byte, trigger delivery.Trigger,
) (model.Setting, error) {
	if err := checkOwner(tx, owner); err != nil {
		return model.Setting{}, err
	}

	old, ok := state.Get[model.SettingRow](tx, model.SettingKey(owner.ID, key))
	if !ok {
		return model.Setting{}, model.SettingNotFound(key)
	}

	sent, err := model.Decode[model.Setting](patch)
	if err != nil {
		return model.Setting{}, err
	}

	doc := lookup.SettingDoc(old)
	doc.Value = nil // it may be large, and Merge would copy it
	if doc, err = model.Merge(doc, patch); err != nil {
		return model.Setting{}, err
	}

	if len(old.Value) > 0 && len(sent.Value) == 0 { // a secret that is not sent is treated like a masked one
		doc.Value = lookup.ParameterSchema(tx, owner, key).Secrecy.Or(model.ParseSecrecy(old.Schema)).Mask(old.Value)
	}

	// A value can come from a literal, a link, a property, a selector and so on. Drop the old source if the patch sent
	// a new one.
	replaceSource(&doc, sent)
	if doc.Key != key {
		return model.Setting{}, model.Errorf(model.Invalid, "the key of a setting cannot change: delete %q and create %q",
			key, doc.Key)
	}

	return replaceSetting(tx, owner, doc, old, trigger)
}

// replaceSource resolves which source a merged document takes its value from. If the patch sent a new source, the
// stored one is removed, so that the document does not end up with two.
func replaceSource(doc *model.Setting, sent model.Setting) {
	computed := sent.Hosts != "" || sent.Sealed != "" || sent.Generate != 0
	if computed {
		doc.Value = sent.Value
		doc.Link = sent.Link
		doc.Property = sent.Property
		doc.Version = sent.Version
	}

	hasValue := len(sent.Value) > 0 && string(sent.Value) != lookup.Mask
	if computed || hasValue || sent.Link != "" || sent.Property != "" {
		doc.Hosts = sent.Hosts
		doc.PublicKey = sent.PublicKey
		doc.Sealed = sent.Sealed
	}
}

// DeleteSetting deletes a setting. It can fail with a NotFound error, or a Conflict error if the owner is locked.
func DeleteSetting(tx *state.Tx, o model.Owner, key string, t delivery.Trigger) error {
	if err := checkOwner(tx, o); err != nil {
		return err
	}

	if _, ok := state.Get[model.SettingRow](tx, model.SettingKey(o.ID, key)); !ok {
		return model.SettingNotFound(key)
	}

	return writeSettings(tx, o, []string{key}, t, func() error {
		deleteSetting(tx, o, key)
		return nil
	})
}

func deleteSetting(tx *state.Tx, owner model.Owner, key string) {
	old, _ := state.Get[model.SettingRow](tx, model.SettingKey(owner.ID, key))
	forgetFormerSecret(tx, old)

	tx.Note(deletedSetting{Owner: owner, Key: key})
	state.Delete[model.SettingRow](tx, model.SettingKey(owner.ID, key))
}

// BulkSettings creates or replaces the listed settings of an owner. Unless noDelete is set, it also deletes the owner's
// other settings. A handler for several of the keys runs only once, and masked secrets keep their values. It can fail
// with an Invalid error, a NotFound error if the owner does not exist, or a Conflict error if an inherited setting is
// final, or the owner is locked.
func BulkSettings(
	tx *state.Tx, owner model.Owner, docs []model.Setting, noDelete bool, trigger delivery.Trigger,
) error {
	if err := checkOwner(tx, owner); err != nil {
		return err
	}

	keys := make([]string, 0, len(docs))
	listed := make(map[string]bool, len(docs))
	for _, doc := range docs {
		if listed[doc.Key] {
			return model.Errorf(model.Invalid, "setting %q is given twice: keep one", doc.Key)
		}

		keys = append(keys, doc.Key)
		listed[doc.Key] = true
	}

	// List the owner's settings only if necessary, because that conflicts with concurrent writes to other keys.
	var deleted []string
	if !noDelete {
		deleted = unlistedKeys(tx, owner.ID, listed)
	}

	return writeSettings(tx, owner, append(keys, deleted...), trigger, func() error {
		for _, key := range deleted {
			deleteSetting(tx, owner, key)
		}

		return putSettings(tx, owner, docs)
	})
}

// unlistedKeys returns the keys of an owner's settings that are not in listed.
func unlistedKeys(r state.Reader, ownerID string, listed map[string]bool) (keys []string) {
	for _, rowKey := range state.Keys[model.SettingRow](r, model.SettingsOf(ownerID)) {
		if key := strings.TrimPrefix(rowKey, model.SettingKey(ownerID, "")); !listed[key] {
			keys = append(keys, key)
		}
	}

	return keys
}

// putSettings creates or replaces settings of an owner.
func putSettings(tx *state.Tx, o model.Owner, docs []model.Setting) error {
	writer := newSettingWriter(tx, o)
	if len(docs) >= manySettings {
		writer.readAbove(tx)
	}

	for _, doc := range docs {
		old, _ := state.Get[model.SettingRow](tx, model.SettingKey(o.ID, doc.Key))
		if _, err := writer.put(tx, doc, old); err != nil {
			return err
		}
	}

	return checkLinkCycles(tx, o, docs)
}

// moveLinks updates an organization's link settings and workflows after an object has moved from oldPath to newPath.
func moveLinks(tx *state.Tx, orgID, oldPath, newPath string) error {
	if err := moveActionHosts(tx, orgID, oldPath, newPath); err != nil {
		return err
	}

	for _, key := range state.Keys[model.SettingRow](tx, model.LinksOf(orgID)) {
		row, ok := state.Edit[model.SettingRow](tx, key)
		if !ok || !strings.HasPrefix(row.Link, oldPath+"/") {
			continue
		}

		moved := movedLink{key: key, from: row.Link, to: newPath + strings.TrimPrefix(row.Link, oldPath)}
		tx.Note(moved)
		row.Link = moved.to
		row.Version++
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// pointLinksIntoCopy completes a clone. Any link that the transaction created and that points into the original is
// redirected to the same place in the copy.
func pointLinksIntoCopy(tx *state.Tx, original, copied state.Row) error {
	tx.Note(Clone{Original: lookup.OwnerOf(original), Copy: lookup.OwnerOf(copied)})
	old := lookup.Path(tx, original)
	copyPath := lookup.Path(tx, copied)
	for _, l := range AddedLinks(tx) {
		if !strings.HasPrefix(l.New.Link, old+"/") {
			continue
		}

		row, _ := state.Edit[model.SettingRow](tx, l.New.Key())
		row.Link = copyPath + strings.TrimPrefix(row.Link, old)
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// checkOwner checks that the settings of an owner can be changed. It can fail with a NotFound error, or a Conflict
// error if the owner is a locked distribution.
func checkOwner(r state.Reader, o model.Owner) error {
	if err := lookup.CheckOwnerExists(r, o); err != nil {
		return err
	}

	if d, ok := state.Get[model.DistributionRow](r, o.ID); ok && o.Level == model.LevelDistribution {
		return checkUnlocked(d)
	}

	return nil
}
