package document

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Source returns the source of everything that the dry run tx edits, for a reviewer. A plan is not enough for a review,
// because it omits what takes effect only later and what a masked secret hides. see decides which environments and
// hosts are described. Shared objects always are, because they reach the reviewer's hosts. Secrets are masked.
//
// introduced holds existing applications that are new to the reviewer's hosts. They are shown in full.
func Source(tx *state.Tx, orgID string, introduced []*model.ApplicationRow, see resolve.See) model.RequestSource {
	r := tx.Untracked()
	seeShared := func(owner model.Owner, secret bool) bool {
		isShared := owner.Level == model.LevelOrganization || owner.Level == model.LevelRole ||
			owner.Level == model.LevelHostgroup
		return (isShared && !secret) || see(owner, secret)
	}

	source := model.RequestSource{Objects: []model.RevisionObject{}}
	for _, row := range state.Created[model.RevisionRow](tx) {
		changes := NewRevisionChanges(r, row, seeShared)
		objects, more := changes.Objects(true)
		source.Objects = append(source.Objects, objects...)
		source.MoreObjects += more
		for _, id := range row.Promotes {
			if promoted, ok := state.Get[model.RevisionRow](r, model.RevisionKey(orgID, id)); ok {
				source.Authors = model.Union(source.Authors, []string{promoted.Actor})
			}
		}
	}

	live := &RevisionChanges{
		latest:         r,
		before:         tx.Before(),
		after:          r,
		row:            &model.RevisionRow{OrgID: orgID},
		see:            seeShared,
		remainingBytes: maxRevisionBytes,
	}

	objects := slices.Concat(live.compareLiveObjects(tx), live.showApplications(introduced))
	listed := min(len(objects), maxRevisionObjects)
	source.Objects = append(source.Objects, objects[:listed]...)
	source.MoreObjects += len(objects) - listed
	return source
}

// showApplications returns the whole source of some applications, in the form of diffs that create them.
func (c *RevisionChanges) showApplications(apps []*model.ApplicationRow) (objects []model.RevisionObject) {
	c.secretKeys = map[string]bool{}
	c.addSecretParameters(c.before)
	for _, app := range apps {
		c.addSecrets(app)
		for _, object := range c.compareRows("application "+app.Name, nil, app) {
			object.Action = "installed"
			objects = append(objects, object)
		}
	}

	return objects
}

// compareLiveObjects returns the diffs of the edited objects that revisions don't cover.
func (c *RevisionChanges) compareLiveObjects(tx *state.Tx) (objects []model.RevisionObject) {
	var names []state.RowName
	isListed := map[state.RowName]bool{}
	for _, change := range tx.Changes() {
		name := state.RowName{Table: change.Table, Key: change.Key}

		// The settings of a platform or a distribution are shown as a part of it.
		if setting, ok := change.Row.(*model.SettingRow); ok {
			name = state.RowName{Table: string(setting.Owner.Level), Key: setting.Owner.ID}
		}

		if !isListed[name] {
			isListed[name] = true
			names = append(names, name)
		}
	}

	for _, name := range names {
		old := c.liveVersion(c.before, name)
		current := c.liveVersion(c.after, name)
		object := model.RevisionObject{
			Name:   cmp.Or(old.name, current.name),
			Action: actionBetween(old.name != "", current.name != ""),
		}

		if object.Name == "" {
			continue
		}

		c.compareTexts(&object, old.text, current.text)
		if object.Diff != "" || object.Note != "" {
			objects = append(objects, object)
		}

		objects = append(objects, c.compareFiles(object.Name, old.files, current.files)...)
	}

	return objects
}

// liveVersion is one version of an object that revisions don't cover.
type liveVersion struct {
	name  string // "" if the object doesn't exist, is hidden, or is of another type
	text  []byte
	files map[string]fileContent
}

func (c *RevisionChanges) liveVersion(r state.Reader, name state.RowName) liveVersion {
	masked := lookup.Show{Obfuscate: true}
	row, _ := state.GetRow(r, name.Table, name.Key)

	var doc any
	switch row := row.(type) {
	case *model.PlatformRow:
		doc = Platform(r, row, masked)
	case *model.DistributionRow:
		doc = Distribution(r, row, masked)
	case *model.PlatformContextRow:
		doc = c.attachmentFields(r, row.HostID, lookup.OwnerOf(row))
	case *model.DistributionContextRow:
		doc = c.attachmentFields(r, row.HostID, lookup.OwnerOf(row))
	case *model.WorkflowRow:
		if row.Kind == model.WithSteps {
			doc = Workflow(r, row)
		}
	case *model.EnvironmentRow:
		if c.see(lookup.OwnerOf(row), false) {
			doc = row
		}
	case *model.HostRow:
		if c.see(lookup.OwnerOf(row), false) {
			_, env, _ := placeOf(r, row.ID)
			doc = map[string]any{"name": row.Name, "environment": env, "description": row.Description, "drift": row.DriftRule}
		}
	}

	var fields map[string]any
	if doc == nil || json.Unmarshal(model.ToJSON(doc), &fields) != nil || fields == nil {
		return liveVersion{}
	}

	for _, field := range strings.Fields("id uuid version orgId ownerId organization") {
		delete(fields, field)
	}

	place, _ := lookup.PlaceOf(row, r)
	version := liveVersion{name: place.Path, text: ToYAML(fields), files: map[string]fileContent{}}
	if templated, ok := row.(model.TemplatedRow); ok {
		for _, file := range *templated.FileList() {
			version.files[file.Name] = fileContent{file.Name, templated.State().Files[file.Name].Content}
		}
	}

	return version
}

// attachmentFields returns the name and the masked settings of a host's platform or distribution, or nil if the host is
// hidden.
func (c *RevisionChanges) attachmentFields(r state.Reader, hostID string, owner model.Owner) map[string]any {
	templated := lookup.TemplatedOfOwner(r, owner)
	if templated == nil || !c.see(model.Owner{Level: model.LevelHost, OrgID: owner.OrgID, ID: hostID}, false) {
		return nil
	}

	settings := lookup.Settings(r, owner, lookup.Show{Obfuscate: true})
	return map[string]any{"name": templated.Base().Name, "settings": settings}
}
