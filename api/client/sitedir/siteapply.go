package sitedir

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// SiteComparison is a site compared with a server.
type SiteComparison struct {
	Differences []Difference
	Warnings    []string // what only the server has, and --prune would leave
	Added       []string // ids of the settings among these that are no secrets
	forget      []string
	site        string
}

// CompareSite is Compare for a site. created has the ids of what the site has created: nothing else is a deletion, and
// neither is a host with a machine, or an object that contains what must stay. server is nil if the organization does
// not exist.
func CompareSite(local, server *Tree, created []string) SiteComparison {
	c := SiteComparison{site: local.Site}
	if server == nil {
		c.Differences = Compare(local, nil)
		return c
	}

	own := ownership{}
	for _, id := range created {
		own[id] = true
	}

	c.forget = own.missingIn(server.all())
	stated := *server
	stated.Objects = slices.DeleteFunc(slices.Clone(server.Objects), isByRole)
	described := local.byPath()
	have := stated.byPath()
	kept := own.kept(stated.Objects)
	want := &Tree{complete: server.complete}
	for _, o := range local.Objects {
		want.Objects = append(want.Objects, o.withEmptyFields(have[o.home]))
	}

	for _, o := range stated.Objects {
		if described[o.home] != nil || kept[o] == nil {
			continue
		}

		want.Objects = append(want.Objects, o.withoutContent())
		if own.has(o) {
			c.Warnings = append(c.Warnings,
				fmt.Sprintf("%s is no longer in the site, but is not pruned: %s", o.Title(), whyKept(kept[o])))
		}
	}

	for _, d := range Compare(want, &stated) {
		d.Fields = slices.DeleteFunc(d.Fields, func(f Field) bool {
			foreign := f.extra && ((f.list == "settings" && !own[idIn(items(d.server.Doc, f.list)[f.item])]) ||
				(f.list != "settings" && !own.has(d.server)))
			generated := foreign && f.list == "settings" && items(d.server.Doc, f.list)[f.item].Get("generated") == true
			if foreign && !generated && described[d.Path] != nil {
				c.Warnings = append(c.Warnings,
					fmt.Sprintf("%s of %s is not in the site, which did not create it, so it stays", f.Name, d.Title()))
				if setting := items(d.server.Doc, f.list)[f.item]; f.list == "settings" && !holdsSecret(setting) {
					c.Added = append(c.Added, idIn(setting))
				}
			}

			return foreign
		})

		if d.Action != Update || len(d.Fields) > 0 {
			c.Differences = append(c.Differences, d)
		}
	}

	return c
}

// isByRole reports whether an object is an application that a host has only because of its roles.
func isByRole(o *Object) bool { return o.Doc.Get("byRole") == true }

// ownership has the ids of what a site has created.
type ownership map[string]bool

func idIn(doc *ordered.Object) string {
	id, _ := doc.Get("uuid").(string)
	return id
}

func (own ownership) has(o *Object) bool {
	if o.Type.Embedded {
		return own.has(o.owner)
	}

	return own[idIn(o.Doc)]
}

// missingIn returns the ids that nothing in a tree has.
func (own ownership) missingIn(t *Tree) []string {
	left := maps.Clone(own)
	for _, o := range t.Objects {
		delete(left, idIn(o.Doc))
		for _, s := range items(o.Doc, "settings") {
			delete(left, idIn(s))
		}
	}

	return slices.Sorted(maps.Keys(left))
}

// kept returns the objects that must not be deleted, each with the cause: itself, or an object in it.
func (own ownership) kept(objects []*Object) map[*Object]*Object {
	kept := map[*Object]*Object{}
	for _, o := range objects {
		for at := o; at != nil && kept[at] == nil && (o.Instance != nil || !own.has(o)); at = at.owner {
			kept[at] = o
		}
	}

	return kept
}

func whyKept(cause *Object) string {
	if cause.Instance != nil {
		return cause.Title() + " has a machine"
	}

	return "the site did not create " + cause.Title()
}

// withoutContent returns a description of an object that states only that it exists and has no settings.
func (o *Object) withoutContent() *Object {
	out := newObject(o.Type, o.owner, o.name)
	out.Doc = ordered.New()
	out.Doc.SetValueForKey(o.Type.NameField, o.name)
	if o.Type.Settings {
		out.Doc.SetValueForKey("settings", []any{})
	}

	return out
}

// withEmptyFields returns a whole object with empty values for the fields that only the server states. server may be
// nil.
func (o *Object) withEmptyFields(server *Object) *Object {
	if !o.whole || server == nil {
		return o
	}

	out := *o
	empty := spec.EmptyFields(reflect.TypeOf(o.Type.New()).Elem())
	out.Doc = o.Doc.Clone()
	if o.Type.Files {
		empty["files"] = []byte("[]")
		empty["parameters"] = []byte("[]")
	}

	for _, key := range server.Doc.Keys() {
		if value, err := ordered.Decode(empty[key]); err == nil && !o.Doc.Has(key) && !isEmpty(server.Doc.Get(key)) {
			out.Doc.SetValueForKey(key, value)
		}
	}

	return &out
}

// Select keeps the differences that are applied: without prune, none that deletes. It returns the secrets that they
// delete.
func (c *SiteComparison) Select(prune bool) (secrets []string) {
	var out []Difference
	for _, d := range c.Differences {
		if d.Extra() && !prune {
			continue
		}

		d.Fields = slices.DeleteFunc(slices.Clone(d.Fields), func(f Field) bool { return f.extra && !prune })
		for _, f := range d.Fields {
			if f.extra && holdsSecret(items(d.server.Doc, f.list)[f.item]) {
				secrets = append(secrets, f.Name+" of "+d.Title())
			}
		}

		for _, o := range d.lostObjects() {
			if name := d.lostSecret(o); name != "" {
				secrets = append(secrets, name+" of "+o.Title())
			}
		}

		out = append(out, d)
	}

	c.Differences = out
	return secrets
}

// Writes returns the request that applies all differences as one transaction. It writes nothing. The organization must
// exist. Error: Conflict if an object has changed since the comparison.
func (c *SiteComparison) Writes(ctx context.Context, cl *client.Client, org string) (model.SiteWrites, error) {
	out := model.SiteWrites{Site: c.site, Forget: c.forget}
	all := slices.Clone(c.Differences)
	rank := func(d Difference) int { // settings are checked against the new parameters
		if d.Action != Delete && d.local.Type.Name == "application" {
			return 0
		}

		return 1
	}

	slices.SortStableFunc(all, func(a, b Difference) int { return rank(a) - rank(b) })
	for i := range all {
		a := applier{c: cl, org: org, how: ApplyOptions{Prune: true}, d: &all[i], writes: &out.Writes}
		if err := a.apply(ctx); err != nil {
			return out, fmt.Errorf("%s: %w", a.d.Title(), err)
		}
	}

	return out, nil
}

// record adds a write to those of a site.
func (a *applier) record(op client.Op, content []byte) (err error) {
	w := model.SiteWrite{Title: a.d.Title(), IfMatch: op.IfMatch, Content: content}
	if o := cmp.Or(a.d.local, a.d.server); o.source != "" {
		w.Title = o.source + ": " + w.Title
	}

	if op.Body != nil {
		w.Body = model.ToJSON(op.Body)
	}

	w.Method, w.Path, err = op.Target()
	*a.writes = append(*a.writes, w)
	return err
}

// replaceApplication writes the whole document of an application, and then the contents that are not in it.
func (a *applier) replaceApplication(ctx context.Context) error {
	o := a.d.local
	op := o.op(o.Type.Route+".update", a.org)
	op.IfMatch = a.tag
	op.Query = url.Values{"parts": {"true"}}
	if err := a.call(ctx, op, o.withInlineContents(o.Doc)); err != nil {
		return err
	}

	for _, f := range a.d.Fields {
		if f.list != contentPart {
			continue
		}

		if err := a.upload(ctx, o, f.item); err != nil {
			return err
		}
	}

	return a.uploadTrees(ctx)
}
