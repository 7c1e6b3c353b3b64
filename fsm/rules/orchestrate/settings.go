package orchestrate

import (
	"bytes"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/jsonschema"
)

// createSettings stores the embedded settings of a new owner. No handlers run, since nothing is below it yet.
func createSettings(tx *state.Tx, o model.Owner, docs []model.Setting) error {
	seen := map[string]bool{}
	at := newSettingWriter(tx, o)
	for _, doc := range docs {
		if seen[doc.Key] {
			return model.Errorf(model.Invalid, "setting %q is given twice: keep one", doc.Key)
		}

		seen[doc.Key] = true
		if _, err := at.put(tx, doc, nil); err != nil {
			return err
		}
	}

	return checkLinkCycles(tx, o, docs)
}

// settingWriter validates and stores settings of one owner. It is valid in a transaction as long as only settings are
// written.
type settingWriter struct {
	owner     model.Owner
	chain     plan.Chain
	templated func() []model.TemplatedRow // loaded when the first value is checked
	checker   jsonschema.Checker
	above     map[string][]string // sorted setting keys of the owners above, by their ids; nil: look up single settings
}

// manySettings is the number of settings from which on the keys of each owner above are read at once: that is one read
// to verify instead of one per setting, but the write is repeated if any setting there is added or deleted at the same
// time.
const manySettings = 8

func newSettingWriter(r state.Reader, o model.Owner) settingWriter {
	return settingWriter{
		owner:     o,
		chain:     plan.ChainOf(r, o),
		templated: sync.OnceValue(func() []model.TemplatedRow { return lookup.TemplatedFor(r, o) }),
	}
}

// readAbove loads the setting keys of the owners above.
func (p *settingWriter) readAbove(r state.Reader) {
	p.above = map[string][]string{}
	for _, above := range p.chain.Owners {
		if above.ID != p.owner.ID {
			p.above[above.ID] = state.Keys[model.SettingRow](r, model.SettingsOf(above.ID))
		}
	}
}

// put creates a setting, or replaces old, and returns the row.
func (p *settingWriter) put(tx *state.Tx, doc model.Setting, old *model.SettingRow) (*model.SettingRow, error) {
	if err := doc.Validate(); err != nil {
		return nil, err
	}

	kept, err := p.fillValue(tx, &doc, old)
	if err != nil {
		return nil, err
	}

	if err := p.checkNotFinal(tx, doc.Key); err != nil {
		return nil, err
	}

	if err := p.checkValue(tx, &doc, kept); err != nil {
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
		Hosts:     doc.Hosts,
		Sealed:    doc.Sealed,
		Generated: kept && old != nil && old.Generated && bytes.Equal(old.Value, doc.Value),
	}

	if string(row.Schema) == "null" {
		row.Schema = nil
	}

	if old != nil {
		row.ID = old.ID
		row.Version = old.Version + 1
	} else {
		row.ID = model.NewID()
	}

	return row, state.Put(tx, row)
}

// fillValue sets the value that hosts, generate, sealed or masks stand for. It reports whether no schema may be checked
// against it: the sender may not know it, or it will change.
func (p *settingWriter) fillValue(tx *state.Tx, doc *model.Setting, old *model.SettingRow) (unchecked bool, err error) {
	if err := p.checkValueBesideSource(tx, doc, old); err != nil {
		return false, err
	}

	// comparing them would let anybody test a guess
	if doc.Sealed != "" && len(doc.Value) > 0 && string(doc.Value) != lookup.Mask {
		doc.Sealed = ""
	}

	switch {
	case doc.Hosts != "":
		return true, p.fillHostList(tx, doc, old)
	case doc.Generate > 0:
		doc.Value = generateSecret(tx, doc.Key, doc.Generate)
		doc.Schema = model.SecretSchema(doc.Schema)
	case doc.Sealed != "":
		doc.Schema = model.SecretSchema(doc.Schema)
		if old != nil && old.Sealed == doc.Sealed { // its owner may have been renamed since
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

// checkValueBesideSource returns Invalid if a sender states a value and hosts or sealed, since one of them would be
// lost. Responses have both, so it accepts a half that is unchanged, and the copy of another setting or version.
func (p *settingWriter) checkValueBesideSource(tx *state.Tx, doc *model.Setting, old *model.SettingRow) error {
	if old == nil {
		old = &model.SettingRow{}
	}

	switch {
	case doc.Hosts+doc.Sealed == "", len(doc.Value) == 0, string(doc.Value) == lookup.Mask:
	case doc.Version != 0 && (doc.Version != old.Version || (doc.UUID != "" && doc.UUID != old.ID)),
		isImporting(tx.Untracked(), p.owner.OrgID):
	case doc.Sealed != "" && doc.Sealed != old.Sealed:
		return model.Errorf(model.Invalid, "setting %q has sealed and value: keep one", doc.Key)
	case doc.Hosts != "" && (old.Hosts == "" || !sameJSON(doc.Value, old.Value)):
		// An old value that is no list may be a secret to guess.
		return model.Errorf(model.Invalid,
			"setting %q gets its value from hosts: leave out value, or to write one, leave out hosts", doc.Key)
	}

	return nil
}

// keepSecret puts back the secrets for which the value has masks, and reports whether there were any. They stay secret,
// since their sender may not be allowed to see them. Error: Invalid.
func (p *settingWriter) keepSecret(r state.Reader, doc *model.Setting, old *model.SettingRow) (bool, error) {
	if !bytes.Contains(doc.Value, []byte(lookup.MaskText)) {
		return false, nil
	}

	declared := lookup.ParameterSchema(r, p.owner, old.Name).Secrecy
	previous := declared.Or(model.ParseSecrecy(old.Schema))
	value, kept, err := previous.Unmask(doc.Value, old.Value)
	if err != nil {
		return false, model.Errorf(model.Invalid, "setting %q: %v", doc.Key, err)
	}

	if !kept {
		return false, nil
	}

	if len(doc.Schema) == 0 {
		doc.Schema = old.Schema
	}

	if !declared.Or(model.ParseSecrecy(doc.Schema)).Covers(previous) {
		return false, model.Errorf(model.Invalid, "setting %q is secret: to make it public, send a value with the new schema",
			doc.Key)
	}

	doc.Value = value
	return true, nil
}

// replaceSetting stores a setting, runs the handlers, and returns the new document.
func replaceSetting(
	tx *state.Tx, o model.Owner, doc model.Setting, old *model.SettingRow, t Trigger,
) (model.Setting, error) {
	var row *model.SettingRow
	err := withHandlers(tx, o, []string{doc.Key}, t, func() (err error) {
		at := newSettingWriter(tx, o)
		if row, err = at.put(tx, doc, old); err != nil {
			return err
		}

		return checkLinkCycle(tx, row)
	})
	if err != nil {
		return model.Setting{}, err
	}

	// No masking: the caller sent the value.
	made, _ := lookup.ShowSetting(row, lookup.ParameterSchema(tx, o, row.Name), lookup.Show{})
	return made, nil
}

// checkNotFinal returns Conflict if a setting above cannot be overridden (contract section 4.3).
func (p *settingWriter) checkNotFinal(r state.Reader, key string) error {
	for _, above := range p.chain.Owners {
		if above.ID == p.owner.ID {
			continue
		}

		at := model.SettingKey(above.ID, key)
		if p.above != nil {
			if _, there := slices.BinarySearch(p.above[above.ID], at); !there {
				continue
			}
		}

		row, ok := state.Get[model.SettingRow](r, at)
		if !ok {
			continue
		}

		if plan.IsFinal(row, p.chain.Templated) {
			return model.Errorf(model.Conflict, "setting %q is final at %s: it cannot be overridden below",
				key, lookup.OwnerPath(r, above))
		}
	}

	return nil
}

// CreateSetting creates a setting and runs the handlers for its key. Errors: NotFound (the owner), Invalid, Conflict
// (it exists, one above is final, the owner is locked).
func CreateSetting(tx *state.Tx, o model.Owner, doc model.Setting, t Trigger) (model.Setting, error) {
	if err := checkOwner(tx, o); err != nil {
		return model.Setting{}, err
	}

	if _, ok := state.Get[model.SettingRow](tx, model.SettingKey(o.ID, doc.Key)); ok {
		return model.Setting{}, model.Errorf(model.Conflict, "there is a setting %q already: update it instead", doc.Key)
	}

	return replaceSetting(tx, o, doc, nil, t)
}

// UpdateSetting changes a setting and runs the handlers for its key, which cannot change. A masked secret keeps its
// value. Errors: NotFound, Invalid, Conflict (one above is final, the owner is locked).
func UpdateSetting(tx *state.Tx, o model.Owner, key string, patch []byte, t Trigger) (model.Setting, error) {
	if err := checkOwner(tx, o); err != nil {
		return model.Setting{}, err
	}

	old, ok := state.Get[model.SettingRow](tx, model.SettingKey(o.ID, key))
	if !ok {
		return model.Setting{}, model.Errorf(model.NotFound, "setting %q not found", key)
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
		doc.Value = lookup.ParameterSchema(tx, o, key).Secrecy.Or(model.ParseSecrecy(old.Schema)).Mask(old.Value)
	}

	replaceSource(&doc, sent)
	if doc.Key != key {
		return model.Setting{}, model.Errorf(model.Invalid, "the key of a setting cannot change: delete %q and create %q",
			key, doc.Key)
	}

	return replaceSetting(tx, o, doc, old, t)
}

// replaceSource removes from a merged document the old source of its value, if another one was sent.
func replaceSource(doc *model.Setting, sent model.Setting) {
	supplied := sent.Hosts != "" || sent.Sealed != "" || sent.Generate != 0
	if supplied {
		doc.Value = sent.Value
		doc.Link = sent.Link
		doc.Property = sent.Property
		doc.Version = sent.Version
	}

	if supplied || (len(sent.Value) > 0 && string(sent.Value) != lookup.Mask) || sent.Link != "" || sent.Property != "" {
		doc.Hosts = sent.Hosts
		doc.Sealed = sent.Sealed
	}
}

// DeleteSetting deletes a setting and runs the handlers for its key. Errors: NotFound, Conflict (the owner is locked).
func DeleteSetting(tx *state.Tx, o model.Owner, key string, t Trigger) error {
	if err := checkOwner(tx, o); err != nil {
		return err
	}

	if _, ok := state.Get[model.SettingRow](tx, model.SettingKey(o.ID, key)); !ok {
		return model.Errorf(model.NotFound, "setting %q not found", key)
	}

	return withHandlers(tx, o, []string{key}, t, func() error {
		state.Delete[model.SettingRow](tx, model.SettingKey(o.ID, key))
		return nil
	})
}

// BulkSettings creates and updates the listed settings, and deletes the others unless noDelete. A handler for several
// keys runs once. Masked secrets keep their values. Errors: NotFound (the owner), Invalid, Conflict (one above is
// final, the owner is locked).
func BulkSettings(tx *state.Tx, o model.Owner, docs []model.Setting, noDelete bool, t Trigger) error {
	if err := checkOwner(tx, o); err != nil {
		return err
	}

	keys := make([]string, 0, len(docs))
	listed := make(map[string]struct{}, len(docs))
	for _, doc := range docs {
		if _, twice := listed[doc.Key]; twice {
			return model.Errorf(model.Invalid, "setting %q is given twice: keep one", doc.Key)
		}

		keys = append(keys, doc.Key)
		listed[doc.Key] = struct{}{}
	}

	var deleted []string
	if !noDelete { // otherwise concurrent writes of other keys do not conflict
		for _, at := range state.Keys[model.SettingRow](tx, model.SettingsOf(o.ID)) {
			key := strings.TrimPrefix(at, model.SettingKey(o.ID, ""))
			if _, stays := listed[key]; !stays {
				deleted = append(deleted, key)
			}
		}
	}

	return withHandlers(tx, o, append(slices.Clone(keys), deleted...), t, func() error {
		for _, key := range deleted {
			state.Delete[model.SettingRow](tx, model.SettingKey(o.ID, key))
		}

		at := newSettingWriter(tx, o)
		if len(docs) >= manySettings {
			at.readAbove(tx)
		}

		for _, doc := range docs {
			old, _ := state.Get[model.SettingRow](tx, model.SettingKey(o.ID, doc.Key))
			if _, err := at.put(tx, doc, old); err != nil {
				return err
			}
		}

		return checkLinkCycles(tx, o, docs)
	})
}

// moveLinks rewrites the links of an organization, and the inputs of its jobs, that contain a path that changes.
func moveLinks(tx *state.Tx, orgID, was, is string) error {
	if err := moveJobInputs(tx, orgID, was, is); err != nil {
		return err
	}

	for _, key := range state.Keys[model.SettingRow](tx, model.LinksOf(orgID)) {
		row, ok := state.Edit[model.SettingRow](tx, key)
		if !ok || !strings.HasPrefix(row.Link, was+"/") {
			continue
		}

		row.Link = is + strings.TrimPrefix(row.Link, was)
		row.Version++
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// pointLinksIntoCopy changes the links that the transaction created: those that lead to or below the original lead into
// its copy.
func pointLinksIntoCopy(tx *state.Tx, original, copied state.Row) error {
	old := lookup.Path(tx, original)
	is := lookup.Path(tx, copied)
	for _, l := range AddedLinks(tx) {
		if !strings.HasPrefix(l.New.Link, old+"/") {
			continue
		}

		row, _ := state.Edit[model.SettingRow](tx, l.New.Key())
		row.Link = is + strings.TrimPrefix(row.Link, old)
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// checkOwner checks that the settings of an owner can be changed. Errors: NotFound, Conflict (a locked distribution).
func checkOwner(r state.Reader, o model.Owner) error {
	if err := lookup.OwnerExists(r, o); err != nil {
		return err
	}

	if d, ok := state.Get[model.DistributionRow](r, o.ID); ok && o.Level == model.LevelDistribution {
		return checkUnlocked(d)
	}

	return nil
}
