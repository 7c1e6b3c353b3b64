package sitedir

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// ApplyOptions are the options of Apply. The functions may be nil.
type ApplyOptions struct {
	Prune   bool                // delete objects and items that only the server has
	Between func() error        // called between two differences; an error ends Apply
	Before  func(d *Difference) // called before each difference is applied
}

// Apply applies the differences in order, and returns how many were applied. It stops at the first error, which names
// the object. Run Compare again to get the remaining differences.
func Apply(
	ctx context.Context, c *client.Client, org string, all []Difference, how ApplyOptions,
) (done int, err error) {
	for i := range all {
		d := &all[i]
		if d.Extra() && !how.Prune {
			continue
		}

		if how.Between != nil && done > 0 {
			if err := how.Between(); err != nil {
				return done, err
			}
		}

		if how.Before != nil {
			how.Before(d)
		}

		a := applier{c: c, org: org, how: how, d: d}
		if err = a.apply(ctx); err != nil {
			return done, fmt.Errorf("%s: %w", d.Title(), err)
		}

		done++
	}

	return done, nil
}

// applier applies one difference.
type applier struct {
	c   *client.Client
	org string
	how ApplyOptions
	d   *Difference
	tag string // tag of the checked object; "" after the first write

	trial  *trial             // nil unless the writes are dry runs
	writes *[]model.SiteWrite // unless nil, the writes are added here, and not sent
}

func (a *applier) apply(ctx context.Context) error {
	if err := a.checkUnchanged(ctx); err != nil {
		return err
	}

	switch a.d.Action {
	case Create:
		return a.create(ctx, a.d.local)
	case Update:
		return a.update(ctx)
	}

	op := a.d.server.op(a.d.server.Type.Route+".delete", a.org)
	op.IfMatch = a.tag
	return a.call(ctx, op, nil)
}

// checkUnchanged returns an error if the object has changed since it was compared. It stores the object's tag for the
// write.
func (a *applier) checkUnchanged(ctx context.Context) error {
	old := a.d.server
	if old == nil || a.trial != nil ||
		(a.d.Action == Delete && (old.Type.Name == "hostgroup" || old.Type.Name == "orchestration")) {
		return nil // creating fails if the name is taken
	}

	now := newObject(old.Type, old.owner, old.name)
	f := &fetcher{c: a.c, org: a.org, how: FetchOptions{Secrets: old.clear}, slots: make(chan struct{}, 1)}
	err := f.show(ctx, now)
	if model.CodeOf(err) == model.NotFound {
		return model.Errorf(model.Conflict,
			"it was deleted on the server after the comparison, so it was not changed: see muster diff, and apply again")
	}

	if err != nil {
		return err
	}

	if len(fields(now, old)) > 0 || len(fields(old, now)) > 0 {
		return model.Errorf(model.Conflict, "it was changed on the server after the comparison, "+
			"so it was not changed here: see muster diff, merge the changes, and apply again")
	}

	a.tag = now.tag
	return nil
}

// call does a write. A dry run is no error.
func (a *applier) call(ctx context.Context, op client.Op, body any) error {
	op.Body = body
	a.tag = ""
	if a.writes != nil {
		return a.record(op, nil)
	}

	return a.tried(a.c.Call(ctx, op, nil))
}

// tried returns the error of a write, unless it belongs to a trial.
func (a *applier) tried(err error) error {
	if a.trial == nil {
		return err
	}

	return a.trial.judge(a.d, err)
}

// upload uploads a file or a picture.
func (a *applier) upload(ctx context.Context, o *Object, content string) error {
	if o.isInline(content) {
		return nil
	}

	if err := a.send(ctx, o.contentOp("set", a.org, content), content, o.Contents[content]); err != nil {
		return fmt.Errorf("%s: %w", content, err)
	}

	return nil
}

// send does a write whose body is a file.
func (a *applier) send(ctx context.Context, op client.Op, name string, content []byte) error {
	a.tag = ""
	if a.writes != nil {
		return a.record(op, content)
	}

	return a.tried(a.c.Upload(ctx, op, name, content))
}

// create creates an object with its lists, and uploads its files.
func (a *applier) create(ctx context.Context, o *Object) error {
	verb := ".create"
	if o.Type.Single {
		verb = ".set"
	}

	if err := a.call(ctx, o.op(o.Type.Route+verb, a.org), o.withInlineContents(o.newDoc(a.org))); err != nil ||
		a.trial != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(o.Contents)) {
		if !isContent(name) {
			continue
		}

		if err := a.upload(ctx, o, name); err != nil {
			return err
		}
	}

	return a.uploadTrees(ctx)
}

// newDoc returns the document for creating an object. It leaves out fields that the server sets, fields that are
// separate files in the layout, and secrets with unknown values.
func (o *Object) newDoc(org string) *ordered.Object {
	out := ordered.New()
	for _, key := range o.Doc.Keys() {
		v := o.Doc.Get(key)
		switch {
		case key == o.Type.NameField && o.owner == nil:
			v = org
		case key == "settings" && o.embeds(key):
			known := []any{}
			for _, name := range order(o.Doc, key) {
				if s := items(o.Doc, key)[name]; !isUnknownSecret(s) {
					known = append(known, s)
				}
			}

			v = known
		case key != o.Type.NameField && !o.sent(key) && !o.embeds(key), v == archive.Mask:
			continue
		}

		out.SetValueForKey(key, archive.WithoutMasks(v))
	}

	return out
}

// withOrigin adds the id and version of an exported setting. Without them the server refuses a value beside hosts or
// sealed.
func withOrigin(setting, exported *ordered.Object) *ordered.Object {
	for _, key := range []string{"uuid", "version"} {
		if exported.Has(key) {
			setting.SetValueForKey(key, exported.Get(key))
		}
	}

	return setting
}

// update updates an object: first the files and parameters that its document may refer to, then the document, the
// settings and the contents. Deletions follow, and last the trees, which may take the paths of deleted files.
func (a *applier) update(ctx context.Context) error {
	o := a.d.local
	if o.Type.Single && o.name != a.d.server.name { // another platform or distribution, with its settings
		return a.call(ctx, o.op(o.Type.Route+".set", a.org), o.newDoc(a.org))
	}

	if o.whole && o.Type.Files {
		return a.replaceApplication(ctx)
	}

	var settings []any
	document := false
	for _, f := range a.d.Fields {
		document = document || f.list == ""
		item := without(items(o.Doc, f.list)[f.item])
		var err error
		switch {
		case f.extra, f.list == "", f.list == contentPart, f.list == treePart:
		case f.list == "settings":
			if old := items(a.d.server.Doc, f.list)[f.item]; old != nil && isUnknownSecret(item) {
				item.SetValueForKey("value", old.Get("value")) // a mask keeps the value, too
			}

			if !isEmpty(item.Get("hosts")) || !isEmpty(item.Get("sealed")) {
				item = withOrigin(item, items(o.Doc, f.list)[f.item])
			}

			settings = append(settings, item)
		case items(a.d.server.Doc, f.list)[f.item] == nil:
			err = a.call(ctx, o.op(f.list+".create", a.org), archive.WithoutMasks(item))
		default: // a mask does not change a secret
			err = a.call(ctx, o.op(f.list+".update", a.org, param(f.list), f.item), item)
		}

		if err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
	}

	if document {
		if err := a.document(ctx); err != nil {
			return err
		}
	}

	if len(settings) > 0 {
		op := o.settingsOp("bulk", a.org)
		op.Query = map[string][]string{"no_delete": {"true"}}
		if err := a.call(ctx, op, map[string]any{"newOrUpdatedSettings": settings}); err != nil {
			return err
		}
	}

	for _, f := range a.d.Fields {
		var err error
		switch {
		case f.list == contentPart:
			err = a.upload(ctx, o, f.item)
		case f.extra && a.how.Prune && f.list == "settings":
			err = a.call(ctx, o.settingsOp("delete", a.org, "key", f.item), nil)
		case f.extra && a.how.Prune:
			err = a.call(ctx, o.op(f.list+".delete", a.org, param(f.list), f.item), nil)
		}

		if err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
	}

	return a.uploadTrees(ctx)
}

// param returns the path parameter for an item of a list.
func param(list string) string {
	return map[string]string{"files": "file", "parameters": "param"}[list]
}

// without returns an item without the fields that the server sets.
func without(item *ordered.Object) *ordered.Object {
	if item == nil {
		return nil
	}

	out := item.Clone()
	for _, key := range serverFields() {
		out.RemoveValueForKey(key)
	}

	return out
}

// document sends the object's own fields.
func (a *applier) document(ctx context.Context) error {
	o := a.d.local
	doc := ordered.New()
	for _, key := range o.Doc.Keys() {
		if o.sent(key) && (o.owner != nil || key != o.Type.NameField) {
			doc.SetValueForKey(key, o.Doc.Get(key))
		}
	}

	op := o.op(o.Type.Route+".update", a.org)
	op.IfMatch = a.tag
	return a.call(ctx, op, doc)
}
