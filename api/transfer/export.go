// Package transfer exports an organization to an archive and imports one from an archive.
//
// The import may be in another cluster or under another name. Package archive defines the layout, and
// api/transfer/DESIGN.md documents the format.
package transfer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"

	"filippo.io/age"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/rules/account"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/revision"
	"github.com/muster-hq/muster/fsm/state"
)

// Export writes a consistent archive of an organization to w, from a single view of the state.
// The archive has the released state of each track, without the revisions of open rollouts.
//
// Secrets are masked in all documents. If seal has a passphrase or recipients, the archive also contains a second,
// encrypted archive with the unmasked versions of those documents.
//
// The error is NotFound if the organization does not exist, Invalid if seal is invalid, TooLarge if a file exceeds the
// archive's limits, an error of CheckExport, or an error from w or ctx.
func Export(ctx context.Context, view *state.View, orgID string, seal Seal, w io.Writer) error {
	recipients, err := seal.recipients()
	if err != nil {
		return err
	}

	org, err := lookup.OrganizationByID(view, orgID)
	if err != nil {
		return err
	}

	tracks, err := trackDifferences(view, orgID)
	if err != nil {
		return err
	}

	// An export only lists objects, so it needs no actor for creating jobs.
	e := &exporter{
		ctx:        ctx,
		r:          revision.At(view, orgID, model.MainTrack),
		org:        org,
		tracks:     tracks,
		layout:     archive.NewLayout(),
		operations: operationsByType(model.JobActor{}),
	}

	manifest := archive.Manifest{Organization: org.Name, Epoch: view.Epoch(), Index: view.Index()}
	var sealed bytes.Buffer

	// Write the archive of secrets first. It goes at the start of the outer archive, because an import needs it before the
	// documents.
	if len(recipients) > 0 {
		encrypter, err := age.Encrypt(&sealed, recipients...)
		if err == nil {
			e.secrets = true
			err = errors.Join(e.write(encrypter, manifest), encrypter.Close())
		}

		if err != nil {
			return fmt.Errorf("seal the secrets: %w", err)
		}

		e.secrets = false
		manifest.Sealed = true
	}

	return e.write(w, manifest, archive.File{Name: archive.SecretsFile, Content: sealed.Bytes()})
}

// exporter writes an organization in the order of creation.
type exporter struct {
	ctx        context.Context
	r          state.Reader
	org        *model.OrganizationRow
	layout     archive.Layout
	operations map[string]operations
	out        *archive.Writer
	secrets    bool // write only documents with secrets, in plaintext

	tracks     []*trackDifference
	difference *trackDifference // write only what this track has of its own; nil for the main track
}

// write writes an archive, with the files of first at its beginning.
func (e *exporter) write(w io.Writer, m archive.Manifest, first ...archive.File) (err error) {
	if e.out, err = archive.NewWriter(w, m, e.r.Now()); err != nil {
		return err
	}

	for _, f := range first {
		if len(f.Content) > 0 {
			if err := e.out.File(f.Name, f.Content); err != nil {
				return err
			}
		}
	}

	if err := e.organization(""); err != nil {
		return err
	}

	for _, track := range e.tracks {
		if err := e.track(track); err != nil {
			return err
		}
	}

	return e.out.Close()
}

// organization writes the organization and all its objects to a directory.
func (e *exporter) organization(home string) error {
	return e.object(e.layout.Organization(), home, object{e.org.ID, func(show lookup.Show) any {
		doc := document.Organization(e.r, e.org, show)
		doc.Access = nil // credentials of this cluster's agents and boot media
		return doc
	}})
}

// object writes an object of type t and all its descendants. owner is the directory of the object's owner.
func (e *exporter) object(t model.Type, owner string, o object) error {
	if err := e.ctx.Err(); err != nil {
		return fmt.Errorf("export the organization: %w", err)
	}

	doc, home, err := e.document(t, owner, o)
	if err == nil && !e.secrets {
		err = errors.Join(e.contents(t, home, o.id, doc), e.trees(home, o.id), e.extras(t, home, o.id))
	}

	if err != nil {
		return err
	}

	for _, childType := range e.layout.Children(t) {
		if err := e.children(childType, home, o.id); err != nil {
			return err
		}
	}

	return nil
}

// children writes the objects of type t that belong to the object with the given directory and ID.
func (e *exporter) children(t model.Type, ownerDir, ownerID string) error {
	if !e.secrets && !t.Single && e.difference == nil {
		if err := e.out.Dir(path.Join(ownerDir, t.Path)); err != nil {
			return err
		}
	}

	children, err := e.list(t, ownerID)
	if err != nil {
		return err
	}

	for _, child := range children {
		if err := e.object(t, ownerDir, child); err != nil {
			return err
		}
	}

	return nil
}

// list returns the objects of type t to write for the object with an ID.
func (e *exporter) list(t model.Type, ownerID string) ([]object, error) {
	all, err := e.operations[t.Name].list(e.r, e.org.ID, ownerID)
	if e.difference == nil {
		return all, err
	}

	return slices.DeleteFunc(all, func(o object) bool { return !e.difference.visited[o.id] }), err
}

// encode returns the document to write for an object.
func (e *exporter) encode(o object, show lookup.Show) ([]byte, error) {
	text, err := json.Marshal(o.doc(show))
	if err != nil || e.difference == nil {
		return text, err
	}

	return e.difference.withOwnSettings(o.id, text)
}

// document writes an object's document, and returns the masked document and the object's directory. When writing the
// archive of secrets, it writes the unmasked document instead, and only if that differs.
func (e *exporter) document(t model.Type, owner string, o object) (doc *ordered.Object, home string, err error) {
	text, err := e.encode(o, lookup.Show{AsGiven: true, Obfuscate: true})
	if err == nil {
		doc, err = ordered.DecodeObject(text)
	}

	if err != nil {
		return nil, "", fmt.Errorf("write %s below %q: %w", t.Title, owner, err)
	}

	name, _ := doc.Get(t.NameField).(string)
	file, home := archive.Paths(t, owner, name)
	if !e.secrets {
		return doc, home, e.out.JSON(file, doc)
	}

	clear, err := e.encode(o, lookup.Show{AsGiven: true})
	if err != nil || bytes.Equal(clear, text) {
		return doc, home, err
	}

	return doc, home, e.out.JSON(file, json.RawMessage(clear))
}

// contents writes the contents of the files that doc lists, and the object's picture, to the directory home. It skips
// files whose content was never uploaded.
func (e *exporter) contents(t model.Type, home, id string, doc *ordered.Object) error {
	files, _ := doc.Get("files").([]any)
	for _, f := range files {
		name, _ := f.(*ordered.Object).Get("name").(string)
		b, err := orchestrate.FileContent(e.r, e.org.ID, id, name)
		if err != nil {
			return fmt.Errorf("read file %s of %s: %w", name, home, err)
		}

		if b == nil { // never uploaded
			continue
		}

		if err := e.out.File(path.Join(home, archive.FilesDir, archive.FileName(name, "")), b); err != nil {
			return err
		}
	}

	if !t.Picture || e.difference != nil {
		return nil
	}

	b, err := orchestrate.Thumb(e.r, e.org.ID, id)
	if model.CodeOf(err) == model.NotFound {
		return nil
	}

	if err != nil {
		return fmt.Errorf("read the picture of %s: %w", home, err)
	}

	return e.out.File(path.Join(home, archive.PictureFile), b)
}

// extras writes the members of the object's user groups. For the organization, it also writes the quota, unless that is
// the default.
func (e *exporter) extras(t model.Type, home, id string) error {
	if e.difference != nil {
		return nil // all tracks share them
	}

	// Only the organization has the empty directory name.
	if quota, hasQuota := state.Get[model.QuotaRow](e.r, id); hasQuota && home == "" {
		if err := e.out.JSON(archive.QuotaFile, quota.Quota); err != nil {
			return err
		}
	}

	if home == "" {
		if err := e.shares(); err != nil {
			return err
		}
	}

	if !archive.HasGroups(t) {
		return nil
	}

	members := map[string][]string{}
	for _, g := range account.Groups(e.r, ownerOf(t, e.org.ID, id)) {
		for _, u := range g.Users {
			members[g.Name] = append(members[g.Name], u.Username)
		}

		slices.Sort(members[g.Name])
	}

	if len(members) == 0 {
		return nil
	}

	return e.out.JSON(path.Join(home, archive.GroupsFile), members)
}

// ownerOf returns the object as an owner of settings and groups.
func ownerOf(t model.Type, orgID, id string) model.Owner {
	return model.Owner{Level: model.Level(t.Name), OrgID: orgID, ID: id}
}
