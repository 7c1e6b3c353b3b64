package orchestrate

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// recordEdit stores what RevertEdit needs to undo a transaction. It returns nil unless the transaction edited one
// application without renaming it, settings of one owner, an application and its settings on one host, or the services
// of one application on a host.
func recordEdit(tx *state.Tx, orgID string) (*model.Edit, error) {
	for _, w := range tx.WritesByKind() {
		switch table, _, _ := strings.Cut(w.Kind, "."); table {
		case "organization", "environment", "host", "hostgroup", "role":
			return nil, nil
		}
	}

	e := &model.Edit{}
	apps := state.Changed[model.ApplicationRow](tx)
	settings := state.Changed[model.SettingRow](tx)
	contexts := state.Changed[model.ContextRow](tx)
	if len(apps) > 0 { // secrets that were generated for a new parameter stay
		settings = slices.DeleteFunc(settings, func(s state.RowChange[model.SettingRow]) bool {
			return s.Old == nil && s.New.Generated
		})
	}

	ofOneHost := len(settings) == 0 || cmp.Or(settings[0].New, settings[0].Old).Owner.Level == model.LevelContext
	switch {
	case len(contexts) == 1 && len(apps)+len(settings) == 0 && switchesServices(contexts[0]):
		e.ContextID = contexts[0].New.ID
		e.Owner = lookup.OwnerOf(contexts[0].New)
	case len(contexts) > 0:
		return nil, nil
	case len(apps) == 1 && ofOneHost && apps[0].Old != nil && apps[0].New != nil && apps[0].Old.Name == apps[0].New.Name:
		e.AppID = apps[0].New.ID
	case len(apps) > 0 || len(settings) == 0:
		return nil, nil
	}

	for i, s := range settings {
		row := cmp.Or(s.New, s.Old)
		if i > 0 && row.Owner != e.Owner {
			return nil, nil
		}

		e.Owner = row.Owner
		e.Keys = append(e.Keys, row.Name)
	}

	undo := state.Undo(tx, (*model.Change)(nil).Table(),
		(*model.ChangeCounter)(nil).Table(), (*model.AppliedRow)(nil).Table())
	var err error
	e.After = fingerprint(tx.Untracked(), tx.Before(), e)
	e.Undo, err = state.PutList(tx, orgID, undo)
	return e, err
}

func switchesServices(c state.RowChange[model.ContextRow]) bool {
	return c.Old != nil && c.New != nil && !bytes.Equal(model.ToJSON(c.Old.Services), model.ToJSON(c.New.Services))
}

// describeEdit returns a title for the rollout of an edit, such as "Change setting port of environment Prod" or "Edit
// application web". The title never contains values, which may be secret.
func describeEdit(tx *state.Tx, edit *model.Edit) string {
	const maxKeys = 3

	// An edit without an application changed settings.
	if edit.AppID == "" {
		text := "Change setting " + strings.Join(edit.Keys[:min(len(edit.Keys), maxKeys)], ", ")
		if len(edit.Keys) > maxKeys {
			text += fmt.Sprintf(" and %d more", len(edit.Keys)-maxKeys)
		}

		// Turn organizations/O/environments/Prod/hosts/web1 into " of host web1 of environment Prod".
		path := strings.Split(lookup.OwnerPath(tx.Untracked(), edit.Owner), "/")[2:]
		for _, pair := range slices.Backward(slices.Collect(slices.Chunk(path, 2))) {
			pair[0] = strings.TrimSuffix(pair[0], "s")
			text += " of " + strings.Join(pair, " ")
		}

		return text
	}

	app := state.Changed[model.ApplicationRow](tx)[0]
	var files []string
	for _, f := range app.New.Document.Files {
		if app.Old.Files[f.Name] != app.New.Files[f.Name] {
			files = append(files, f.Path)
		}
	}

	if len(files) == 1 {
		return "Edit file " + files[0] + " of application " + app.New.Name
	}

	return "Edit application " + app.New.Name
}

// fingerprint returns a digest of the current state of everything that an edit modified. RevertEdit uses it to detect
// later edits. It ignores version numbers, so it matches again once the later edits are reverted. r is the current
// state, and the reader named before is the state before the edit. The digest also covers the old values of the
// settings, masked according to the current parameters. If a parameter has stopped marking an old value as secret, the
// digest therefore changes, which blocks a revert that would reveal the value.
func fingerprint(r, before state.Reader, edit *model.Edit) string {
	var parts []any
	declared := sync.OnceValue(func() map[string]lookup.Declared { return lookup.ParameterSchemas(r, edit.Owner) })
	if app, ok := state.Get[model.ApplicationRow](r, edit.AppID); ok {
		doc := app.Document
		files := app.Files
		if len(app.FileIndexes) > 0 { // the digests in FileIndexes already cover the files, of which there may be thousands
			doc.Files = nil
			files = nil
		}

		parts = append(parts, doc, files, app.FileIndexes, app.Manifests)
	}

	if installed, ok := state.Get[model.ContextRow](r, edit.ContextID); ok {
		parts = append(parts, append([]model.ServiceSwitch{}, installed.Services...))
	}

	for _, key := range edit.Keys {
		if setting, ok := state.Get[model.SettingRow](r, model.SettingKey(edit.Owner.ID, key)); ok {
			parts = append(parts, key, setting.Value, setting.Link, setting.Property, setting.Schema, setting.Hosts)
		}

		if setting, ok := state.Get[model.SettingRow](before, model.SettingKey(edit.Owner.ID, key)); ok &&
			len(setting.Value) > 0 {
			parts = append(parts, declared()[key].Secrecy.Mask(setting.Value))
		}
	}

	return state.Digest(model.ToJSON(parts))
}

// RevertEdit restores the application or the settings as they were before an edit, and queues the differences. It can
// fail with a NotFound error, a Conflict error if the objects were edited again or are locked, or an Invalid error if
// an old value is no longer allowed.
func RevertEdit(tx *state.Tx, orgID string, edit *model.Edit) error {
	// The undo record has the rows as they were before the edit. Laying it over the current state yields a view of the old
	// one.
	undo, _ := state.Content(tx, orgID, edit.Undo)
	before, err := state.ViewWithUndo(tx.Before(), undo)
	if err != nil {
		return fmt.Errorf("read the desired state before the rollout: %w", err)
	}

	// edit.After is the fingerprint of the edited objects right after the edit, so a difference means a later edit.
	if fingerprint(tx, before, edit) != edit.After {
		return model.Errorf(model.Conflict,
			"what this rollout wrote was edited again: revert the later rollouts first, or edit it by hand")
	}

	// The edit enabled or disabled services of an application on one host.
	if old, ok := state.Get[model.ContextRow](before, edit.ContextID); ok {
		patch := model.ToJSON(map[string]any{"services": append([]model.ServiceSwitch{}, old.Services...)})
		_, err := UpdateContext(tx, orgID, old.HostID, lookup.ApplicationName(tx, old.AppID), patch, Trigger{Handlers: true})
		return err
	}

	// If the edit also changed an application, restore the settings without sending them. Replacing the application
	// then sends the files, rendered with the restored settings.
	old, hasApp := state.Get[model.ApplicationRow](before, edit.AppID)
	if err := restoreSettings(tx, before, edit, Trigger{Handlers: !hasApp}); err != nil || !hasApp {
		return err
	}

	return ReplaceApplication(tx, *old)
}

// restoreSettings resets the settings that an edit modified to their state in before, and deletes the ones that it
// created. It returns Conflict if the edit only updated the value of a host list (a setting that lists the hosts
// matching a selector), which would be recomputed immediately.
func restoreSettings(tx *state.Tx, before state.Reader, edit *model.Edit, trigger Trigger) error {
	if len(edit.Keys) == 0 {
		return nil
	}

	if err := checkOwner(tx, edit.Owner); err != nil {
		return err
	}

	return withHandlers(tx, edit.Owner, edit.Keys, trigger, func() error {
		writer := newSettingWriter(tx, edit.Owner)
		var docs []model.Setting
		for _, name := range edit.Keys {
			key := model.SettingKey(edit.Owner.ID, name)
			old, existed := state.Get[model.SettingRow](before, key)
			if !existed {
				state.Delete[model.SettingRow](tx, key)
				continue
			}

			// current is nil if the edit deleted the setting.
			current, _ := state.Get[model.SettingRow](tx, key)
			if len(edit.Keys) == 1 && current != nil && old.Hosts != "" && old.Hosts == current.Hosts {
				return model.Errorf(model.Conflict,
					"the setting %q follows the hosts that it selects: change these, or give it a value", name)
			}

			docs = append(docs, lookup.SettingDoc(old))
			if _, err := writer.put(tx, lookup.SettingDoc(old), current); err != nil {
				return err
			}
		}

		return checkLinkCycles(tx, edit.Owner, docs)
	})
}

// ReplaceApplication stores an earlier or modified copy of an application's row as its next version, and queues the
// differences on its hosts. The current row's lock and picture are retained. It can fail with a NotFound or Invalid
// error, or a Conflict error if it is locked.
func ReplaceApplication(tx *state.Tx, old model.ApplicationRow) error {
	current, err := editApplication(tx, old.OrgID, old.ID)
	if err != nil {
		return err
	}

	old.Object = current.Object
	old.Lock = current.Lock
	old.Thumb = current.Thumb
	old.LastFile = current.LastFile
	return applyEdit(tx, old.OrgID, old.ID, false, func() error { return putTemplated(tx, &old) })
}
