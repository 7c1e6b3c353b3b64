package site

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// applier records the requests that apply one difference.
type applier struct {
	c   *client.Client
	org string
	d   *Difference
	// tag is the ETag that checkUnchanged read. The first request makes it stale, so it is then cleared.
	tag string

	// writes collects the requests.
	writes *[]model.SiteWrite
}

func (a *applier) apply(ctx context.Context) error {
	if machine := a.d.machine(); machine != nil {
		return a.applyMachine(machine)
	}

	if err := a.checkUnchanged(ctx); err != nil {
		return err
	}

	// The server evaluates a site's conditions before its first request, when the new path does not exist yet.
	if a.d.server != nil && a.d.server.beforeRename != nil {
		a.tag = ""
	}

	switch a.d.Action {
	case Create:
		return a.create(a.d.local)
	case Update:
		return a.update()
	}

	op := a.d.server.op(a.d.server.Type.Route+".delete", a.org)
	op.IfMatch = a.tag
	return a.call(op, nil)
}

// checkUnchanged reads the object again and returns a Conflict error if someone changed or deleted it after the
// comparison. Otherwise it saves the object's ETag, so that the next request can be made conditional on it.
func (a *applier) checkUnchanged(ctx context.Context) error {
	compared := a.d.server
	if compared == nil {
		// A creation fails anyway if the name has been taken.
		return nil
	}

	// The document of a host group lists hosts, which earlier steps may have changed or deleted.
	if a.d.Action == Delete && compared.Type.Name == "hostgroup" {
		return nil
	}

	compared = cmp.Or(compared.beforeRename, compared)
	current := newObject(compared.Type, compared.owner, compared.name)

	// Fetch the object with or without secrets as before, so that the two versions are comparable.
	how := FetchOptions{Secrets: compared.hasSecrets, SealedDigests: compared.hasDigests}
	f := &fetcher{c: a.c, org: a.org, how: how, slots: make(chan struct{}, 1)}
	err := f.show(ctx, current)
	if model.CodeOf(err) == model.NotFound {
		return model.Errorf(model.Conflict,
			"it was deleted on the server after the comparison, so it was not changed: see muster plan, and apply again")
	}

	if err != nil {
		return err
	}

	// Compare in both directions, because a comparison ignores the keys that its first argument lacks.
	if len(diffObject(current, compared)) > 0 || len(diffObject(compared, current)) > 0 {
		return model.Errorf(model.Conflict, "it was changed on the server after the comparison, "+
			"so it was not changed here: see muster plan, merge the changes, and apply again")
	}

	a.tag = current.tag
	return nil
}

// rename sends the request that renames the object, if that is one of its differences.
func (a *applier) rename(ctx context.Context) error {
	if !a.d.renames() {
		return nil
	}

	if err := a.checkUnchanged(ctx); err != nil {
		return err
	}

	op := a.d.server.beforeRename.op(a.d.server.Type.Route+".update", a.org)
	op.IfMatch = a.tag
	return a.call(op, map[string]string{"name": a.d.server.name})
}

// call records a request with a JSON body.
func (a *applier) call(op client.Op, body any) error {
	op.Body = body
	return a.record(op, nil)
}

// upload uploads a file or a picture.
func (a *applier) upload(o *Object, content string) error {
	if o.isInline(content) {
		return nil
	}

	if err := a.record(o.contentOp("set", a.org, content), o.Contents[content]); err != nil {
		return fmt.Errorf("%s: %w", content, err)
	}

	return nil
}

// create creates an object on the server with one request, which includes its settings, parameters and file
// definitions. It then uploads the file contents, picture and trees that the request did not contain.
func (a *applier) create(o *Object) error {
	verb := ".create"

	// A host has at most one platform and one distribution, which are set instead of created.
	if o.Type.Single {
		verb = ".set"
	}

	op := o.op(o.Type.Route+verb, a.org)
	if o.usesDefaults {
		op.Query = url.Values{"default": {"true"}}
	}

	if err := a.call(op, o.withInlineContents(o.newDoc(a.org))); err != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(o.Contents)) {
		if err := a.upload(o, name); err != nil {
			return err
		}
	}

	return a.uploadTrees()
}

// newDoc returns the request body that creates the object in the organization org. It omits fields that the server sets
// or computes, and secrets whose values are unknown, because the mask would become the secret.
func (o *Object) newDoc(org string) *ordered.Object {
	out := ordered.New()
	for _, key := range o.Doc.Keys() {
		v := o.Doc.Get(key)
		switch {
		// The organization itself takes the target's name, which may differ from the directory's.
		case key == o.Type.NameField && o.owner == nil:
			v = org
		case key == "settings" && o.embeds(key):
			known := []any{}
			for _, name := range itemNames(o.Doc, key) {
				if s := items(o.Doc, key)[name]; !isUnknownSecret(s) {
					known = append(known, s)
				}
			}

			v = known
			// Keep only the name, the fields that a client may write, and the embedded lists of settings, files and parameters.
			// A value that is just the mask is an unknown secret.
		case key != o.Type.NameField && !o.isOwnField(key) && !o.embeds(key), v == archive.Mask:
			continue
		}

		out.SetValueForKey(key, archive.WithoutMasks(v))
	}

	return out
}

// update changes an existing object to match its local version.
//
// The order matters. Files and parameters come first, because the document may refer to them. The document and the
// settings follow, then file contents and deletions. Trees come last, because they may reuse the paths of deleted
// files.
func (a *applier) update() error {
	o := a.d.local
	if o.Type.Single && o.name != a.d.server.name {
		// The host switches to another platform or distribution. One request replaces it with its settings.
		return a.call(o.op(o.Type.Route+".set", a.org), o.newDoc(a.org))
	}

	// An application in a YAML site is described completely, so it is replaced in one request.
	if o.whole && o.Type.Files {
		return a.replaceApplication()
	}

	if err := a.putFilesAndParameters(); err != nil {
		return err
	}

	// A difference that belongs to no list, such as settings or files, is in a field of the document itself.
	documentDiffers := slices.ContainsFunc(a.d.Fields, func(f Field) bool { return f.list == "" })
	if documentDiffers {
		if err := a.putDocument(); err != nil {
			return err
		}
	}

	if err := a.putSettings(); err != nil {
		return err
	}

	if err := a.uploadAndPrune(); err != nil {
		return err
	}

	return a.uploadTrees()
}

// putFilesAndParameters creates or updates each file and parameter that differs. It does not upload file contents.
func (a *applier) putFilesAndParameters() error {
	o := a.d.local
	for _, f := range a.d.Fields {
		if f.extra || (f.list != "files" && f.list != "parameters") {
			continue
		}

		item := withoutServerFields(items(o.Doc, f.list)[f.item])
		var err error
		if items(a.d.server.Doc, f.list)[f.item] == nil {
			err = a.call(o.op(f.list+".create", a.org), archive.WithoutMasks(item))
		} else {
			// Masks can stay in an update, where they keep the stored secret.
			err = a.call(o.op(f.list+".update", a.org, itemParam(f.list), f.item), item)
		}

		if err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
	}

	return nil
}

// putSettings creates or updates all settings that differ, in one request. It deletes none.
func (a *applier) putSettings() error {
	var settings []any
	for _, f := range a.d.Fields {
		if f.list == "settings" && !f.extra {
			settings = append(settings, a.settingBody(f.item))
		}
	}

	if len(settings) == 0 {
		return nil
	}

	op := a.d.local.settingsOp("bulk", a.org)
	op.Query = map[string][]string{"no_delete": {"true"}}
	return a.call(op, map[string]any{"newOrUpdatedSettings": settings})
}

// settingBody returns the local setting with the given key, in the form that is sent to the server.
func (a *applier) settingBody(key string) *ordered.Object {
	local := items(a.d.local.Doc, "settings")[key]
	body := withoutServerFields(local)
	if old := items(a.d.server.Doc, "settings")[key]; old != nil && isUnknownSecret(body) {
		// Send back what the server returned. Both the value and its mask leave the secret unchanged.
		body.SetValueForKey("value", old.Get("value"))
	}

	return body
}

// uploadAndPrune uploads the file contents that differ. It also deletes the settings, files and parameters that
// only the server has.
func (a *applier) uploadAndPrune() error {
	o := a.d.local
	for _, f := range a.d.Fields {
		var err error
		switch {
		case f.list == contentPart:
			err = a.upload(o, f.item)
		case f.extra && f.list == "settings":
			err = a.call(o.settingsOp("delete", a.org, "key", f.item), nil)
		case f.extra:
			err = a.call(o.op(f.list+".delete", a.org, itemParam(f.list), f.item), nil)
		}

		if err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
	}

	return nil
}

// itemParam returns the path parameter for an item of a list.
func itemParam(list string) string {
	return map[string]string{"files": "file", "parameters": "param"}[list]
}

// withoutServerFields returns an item without the fields that the server sets.
func withoutServerFields(item *ordered.Object) *ordered.Object {
	if item == nil {
		return nil
	}

	out := item.Clone()
	for _, key := range serverFields() {
		out.RemoveValueForKey(key)
	}

	return out
}

// putDocument sends the object's own fields.
func (a *applier) putDocument() error {
	o := a.d.local
	doc := ordered.New()
	for _, key := range o.Doc.Keys() {
		if o.isOwnField(key) && (o.owner != nil || key != o.Type.NameField) {
			doc.SetValueForKey(key, o.Doc.Get(key))
		}
	}

	op := o.op(o.Type.Route+".update", a.org)
	op.IfMatch = a.tag
	return a.call(op, doc)
}
