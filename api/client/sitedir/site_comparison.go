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
	// Warnings describes what exists only on the server and would survive --prune.
	Warnings []string
	// Added holds the IDs of the settings in Warnings that are not secret.
	Added []string
	// forget holds the IDs of things that the site created and that no longer exist.
	forget []string
	site   string
}

// CompareSite is like Compare for a site, a directory of YAML files that may describe only part of an organization. It
// only deletes what the site created, and created holds the IDs of those objects and settings. Even among these, it
// spares hosts with machines and objects that contain something that must stay. server is nil if the organization does
// not exist.
func CompareSite(local, server *Tree, created []string) SiteComparison {
	c := SiteComparison{site: local.Site}
	if server == nil {
		c.Differences = Compare(local, nil)
		return c
	}

	owned := ownership{}
	for _, id := range created {
		owned[id] = true
	}

	// The server can drop these ids from its record of the site.
	c.forget = owned.missingIn(server.all())

	// Applications that roles installed follow from those roles, so they are not compared.
	current := *server
	current.Objects = slices.DeleteFunc(slices.Clone(server.Objects), isByRole)

	inSite := local.byPath()
	onServer := current.byPath()
	desired := &Tree{complete: server.complete}
	for _, o := range local.Objects {
		// If the site describes an object completely, make its omitted fields explicitly empty, so that they are cleared on
		// the server.
		desired.Objects = append(desired.Objects, o.withEmptyFields(onServer[o.home]))
	}

	// Compare deletes every object that desired lacks, so add a placeholder for each one that must stay.
	protected := owned.protectedObjects(current.Objects)
	for _, o := range current.Objects {
		if inSite[o.home] != nil || protected[o] == nil {
			continue
		}

		desired.Objects = append(desired.Objects, o.withoutContent())
		if owned.has(o) {
			c.Warnings = append(c.Warnings,
				fmt.Sprintf("%s is no longer in the site, but is not pruned: %s", o.Title(), protectedReason(protected[o])))
		}
	}

	for _, d := range Compare(desired, &current) {
		// Drop the deletions of settings, files and parameters that the site did not create, with a warning if the site
		// describes their object. That can leave an update with nothing to do.
		c.spareForeignItems(&d, owned, inSite[d.Path] != nil)
		if d.Action != Update || len(d.Fields) > 0 {
			c.Differences = append(c.Differences, d)
		}
	}

	return c
}

// spareForeignItems removes from d the deletions of settings, files and parameters that the site did not create. If
// warn is set, it adds a warning for each, except for settings that the server generated.
func (c *SiteComparison) spareForeignItems(d *Difference, own ownership, warn bool) {
	d.Fields = slices.DeleteFunc(d.Fields, func(f Field) bool {
		if !f.extra {
			return false
		}

		// Ownership is tracked for each setting. Files and parameters belong to whoever created their object.
		item := items(d.server.Doc, f.list)[f.item]
		isSetting := f.list == "settings"
		if (isSetting && own[idIn(item)]) || (!isSetting && own.has(d.server)) {
			return false
		}

		isGenerated := isSetting && item.Get("generated") == true
		if warn && !isGenerated {
			c.Warnings = append(c.Warnings,
				fmt.Sprintf("%s of %s is not in the site, which did not create it, so it stays", f.Name, d.Title()))
			if isSetting && !holdsSecret(item) {
				c.Added = append(c.Added, idIn(item))
			}
		}

		return true
	})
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

// protectedObjects returns the objects that must not be deleted: hosts with machines, objects that the site did not
// create, and the ancestors of both. Each maps to the object that is the reason.
func (own ownership) protectedObjects(objects []*Object) map[*Object]*Object {
	kept := map[*Object]*Object{}
	for _, o := range objects {
		for at := o; at != nil && kept[at] == nil && (o.Instance != nil || !own.has(o)); at = at.owner {
			kept[at] = o
		}
	}

	return kept
}

func protectedReason(cause *Object) string {
	if cause.Instance != nil {
		return cause.Title() + " has a machine"
	}

	return "the site did not create " + cause.Title()
}

// withoutContent returns a placeholder for o that has only its name and an empty list of settings.
func (o *Object) withoutContent() *Object {
	out := newObject(o.Type, o.owner, o.name)
	out.Doc = ordered.New()
	out.Doc.SetValueForKey(o.Type.NameField, o.name)
	if o.Type.Settings {
		out.Doc.SetValueForKey("settings", []any{})
	}

	return out
}

// withEmptyFields returns a copy of o with an explicit empty value for each field that is set on the server but omitted
// locally, so that applying it clears the field. It returns o itself unless o is a complete description and server is
// not nil.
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

// Select reduces c.Differences to the ones to apply: unless prune is set, it drops all deletions. It returns the names
// of the secrets that the remaining differences would destroy.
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
// exist. It returns a Conflict error if an object has changed since the comparison.
func (c *SiteComparison) Writes(ctx context.Context, cl *client.Client, org string) (model.SiteWrites, error) {
	out := model.SiteWrites{Site: c.site, Forget: c.forget}
	all := slices.Clone(c.Differences)

	// Write applications first, so that settings are checked against their new parameters.
	rank := func(d Difference) int {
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

// record appends a request to a.writes instead of sending it.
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
