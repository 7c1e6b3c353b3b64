package transfer

import (
	"context"
	"encoding/json"
	"path"
	"slices"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/revision"
	"github.com/muster-hq/muster/fsm/state"
)

// An archive describes the released state of the main track. For each environment with promoteFrom whose released state
// differs, a directory at the end says how: first what to remove, and then what to create instead, in the ordinary
// layout. A document there that describes an existing object only adds its settings, and a host's labels.
//
// The import runs these steps like a hotfix, in one transaction, so that they change the environment's track alone.

// trackFile is the document in archive.TrackFile.
type trackFile struct {
	Environment string `json:"environment"`
	// Objects has the directories of the objects that the environment lacks, or has in another version.
	Objects []string `json:"objects,omitempty"`
	// Settings is the same for settings. It has their keys by the directory of their owner.
	Settings map[string][]string `json:"settings,omitempty"`
}

// trackDifference is what differs between the released states of a track and of the main track.
type trackDifference struct {
	environment string
	released    state.Reader
	objects     map[string]bool     // IDs of the objects that differ
	settings    map[string][]string // keys of the settings that differ, by the ID of their owner
	visited     map[string]bool     // IDs of those objects and owners, and of the objects that contain them
}

// CheckExport returns a Conflict error if an archive cannot describe an organization's released state.
func CheckExport(r state.Reader, orgID string) error {
	_, err := trackDifferences(r, orgID)
	return err
}

// trackDifferences returns the differences of the tracks that have any. It returns a Conflict error if a track has
// another name for an object, because an archive identifies objects by name.
func trackDifferences(r state.Reader, orgID string) (all []*trackDifference, err error) {
	main := revision.At(r, orgID, model.MainTrack)
	for _, track := range revision.ListTracks(r, orgID) {
		d := &trackDifference{
			environment: revision.TrackName(r, track.ID),
			released:    revision.At(r, orgID, track.ID),
			objects:     map[string]bool{},
			settings:    map[string][]string{},
			visited:     map[string]bool{},
		}

		for _, name := range revision.ReleasedDifference(r, orgID, track.ID).Names() {
			shared, _ := state.GetRow(main, name.Table, name.Key)
			own, _ := state.GetRow(d.released, name.Table, name.Key)
			if sharedName(shared) != sharedName(own) && shared != nil && own != nil {
				return nil, model.Errorf(model.Conflict, "cannot export while %s %q is still named %q in %s, because an "+
					"import would make them two objects: run muster promote %s first, or save a backup instead",
					name.Table, sharedName(shared), sharedName(own), d.environment, model.ShellWord(d.environment))
			}

			d.add(main, shared)
			d.add(d.released, own)
			if app, ok := own.(*model.ApplicationRow); ok && shared == nil {
				d.addInstallations(app)
			}
		}

		if len(d.visited) > 0 && d.environment != "" {
			all = append(all, d)
		}
	}

	return all, nil
}

// sharedName returns the name of an application, role or host group, or "" for any other row.
func sharedName(row state.Row) string {
	switch row := row.(type) {
	case *model.ApplicationRow:
		return row.Name
	case *model.RoleRow:
		return row.Name
	case *model.HostgroupRow:
		return row.Name
	}

	return ""
}

// add records that a row of r differs. row may be nil.
func (d *trackDifference) add(r state.Reader, row state.Row) {
	var id string
	switch row := row.(type) {
	case nil:
		return
	case *model.SettingRow:
		id = row.Owner.ID
		d.settings[id] = model.Union(d.settings[id], []string{row.Name})
	case *model.HostRow:
		id = row.ID // only its labels differ
	default:
		id = row.Key()
		d.objects[id] = true
	}

	d.visited[id] = true
	if installed, ok := state.Get[model.ContextRow](r, id); ok {
		id = installed.HostID
		d.visited[id] = true
	}

	if host, ok := state.Get[model.HostRow](r, id); ok {
		d.visited[host.EnvID()] = true
	}
}

// addInstallations adds the settings of the installations of an application that the main track lacks. Both tracks
// can share those rows, but the archive has no place for them in the main track.
func (d *trackDifference) addInstallations(app *model.ApplicationRow) {
	for _, id := range state.Keys[model.ContextRow](d.released, model.ContextsOfApplication(app.ID)) {
		for _, setting := range state.List[model.SettingRow](d.released, model.SettingsOf(id)) {
			d.add(d.released, setting)
		}
	}
}

// track writes the directory of a track.
func (e *exporter) track(d *trackDifference) error {
	in := *e
	in.difference = d
	home := path.Join(archive.TracksDir, archive.FileName(d.environment, ""))
	if !e.secrets {
		doc := trackFile{Environment: d.environment, Settings: map[string][]string{}}
		if err := in.listReplaced(&doc, e.layout.Organization(), "", e.org.ID); err != nil {
			return err
		}

		if err := e.out.JSON(path.Join(home, archive.TrackFile), doc); err != nil {
			return err
		}
	}

	in.r = d.released
	return in.organization(home)
}

// listReplaced adds to doc what a track replaces in and below the object with the given directory and ID.
func (e *exporter) listReplaced(doc *trackFile, t model.Type, home, id string) error {
	if e.difference.objects[id] {
		doc.Objects = append(doc.Objects, home)
	}

	if keys := e.difference.settings[id]; len(keys) > 0 {
		doc.Settings[home] = keys
	}

	for _, childType := range e.layout.Children(t) {
		children, err := e.list(childType, id)
		if err != nil {
			return err
		}

		for _, child := range children {
			childDoc, err := ordered.DecodeObject(model.ToJSON(child.doc(lookup.Show{Obfuscate: true})))
			if err != nil {
				return err
			}

			name, _ := childDoc.Get(childType.NameField).(string)
			_, childHome := archive.Paths(childType, home, name)
			if err := e.listReplaced(doc, childType, childHome, child.id); err != nil {
				return err
			}
		}
	}

	return nil
}

// withOwnSettings returns the document of the object with an ID, without the settings that both tracks share.
func (d *trackDifference) withOwnSettings(id string, text []byte) ([]byte, error) {
	doc, err := ordered.DecodeObject(text)
	if err != nil {
		return nil, err
	}

	if settings, ok := doc.Get("settings").([]any); ok {
		doc.SetValueForKey("settings", slices.DeleteFunc(settings, func(setting any) bool {
			key, _ := setting.(*ordered.Object).Get("key").(string)
			return !slices.Contains(d.settings[id], key)
		}))
	}

	return json.Marshal(doc)
}

// importedTrack is the track whose directory is being read.
type importedTrack struct {
	home     string
	envID    string
	replaced map[string]bool // directories of the objects of the main track that it removes
}

// beginTrack starts the batch of a track, with the step that removes what the track replaces.
func (i *importer) beginTrack(ctx context.Context, f *archive.File) error {
	doc, err := model.Decode[trackFile](f.Content)
	if err != nil {
		return err
	}

	// The objects get their IDs when they are committed.
	if err := i.flush(ctx); err != nil {
		return err
	}

	i.at = f.Name
	env, ok := i.objects[path.Join("environments", archive.FileName(doc.Environment, ""))]
	if !ok {
		return model.Errorf(model.Invalid, "the archive has no environment %.80q", doc.Environment)
	}

	i.track = &importedTrack{home: path.Dir(f.Name), envID: env.id, replaced: map[string]bool{}}
	var rows []state.RowName
	for _, home := range doc.Objects {
		dir, ok := i.objects[home]
		if !ok || !slices.Contains([]string{"application", "role", "hostgroup", "context"}, dir.t.Name) {
			return model.Errorf(model.Invalid, "the archive has no object at %.200q that an environment can replace", home)
		}

		i.track.replaced[home] = true
		rows = append(rows, state.RowName{Table: dir.t.Name, Key: dir.id})
	}

	for home, keys := range doc.Settings {
		dir, ok := i.objects[home]
		if !ok {
			return model.Errorf(model.Invalid, "the archive has no object at %.200q", home)
		}

		for _, key := range keys {
			rows = append(rows, state.NameOf(&model.SettingRow{Owner: ownerOf(dir.t, i.orgID, dir.id), Name: key}))
		}
	}

	return i.add(ctx, f.Name, 0, func(tx *state.Tx) error {
		for _, name := range rows {
			state.DeleteRow(tx, name.Table, name.Key)
		}

		return nil
	})
}

// keptObject returns the object of the main track that a directory of the current track continues. It returns nil if
// the directory describes a new object, or if no track is being read.
func (i *importer) keptObject(home string) *objectDir {
	if i.track == nil {
		return nil
	}

	_, home = archive.SplitTrack(home)
	if i.track.replaced[home] {
		return nil
	}

	return i.objects[home]
}

// keep makes dir continue an object of the main track. text is the track's document of it.
func (i *importer) keep(ctx context.Context, dir, kept *objectDir, file string, text []byte) error {
	dir.id = kept.id
	if dir.t.Name != "host" {
		return nil
	}

	host, err := model.Decode[model.Host](text)
	if err != nil {
		return err
	}

	return i.add(ctx, file, 0, func(tx *state.Tx) error { return orchestrate.ImportLabels(tx, dir.id, host.Labels) })
}
