package sitedir

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/library"
)

// addLibrary adds the library applications that the site lists under "library", and the ones that its roles and hosts
// name without the site describing them.
func (r *siteReader) addLibrary(top *yamldoc.Node) {
	for _, item := range top.List("library") {
		if item.Kind == "string" { // Check reports other kinds
			r.addFromLibrary(top, item)
		}
	}

	inLibrary := library.Names()
	for _, item := range assignedApplications(top) {
		isDescribed := cmp.Or(top.Get("applications"), &yamldoc.Node{}).Fields[item.Text()] != nil
		if !isDescribed && slices.Contains(inLibrary, item.Text()) {
			r.addFromLibrary(top, item)
		}
	}
}

// assignedApplications returns the names of the applications that the site's roles and hosts have.
func assignedApplications(top *yamldoc.Node) (names []*yamldoc.Node) {
	for _, key := range []string{"roles", "hosts"} {
		owners := cmp.Or(top.Get(key), &yamldoc.Node{})
		for _, owner := range owners.Keys {
			// The applications are either a list of names, or an object by name.
			apps := cmp.Or(owners.Get(owner).Get("applications"), &yamldoc.Node{})
			names = append(names, apps.Items...)
			for _, name := range apps.Keys {
				names = append(names, apps.Fields[name].NewScalar(name))
			}
		}
	}

	return names
}

// addFromLibrary adds the library application that item names. Errors in it are reported at the item's line.
func (r *siteReader) addFromLibrary(top, item *yamldoc.Node) {
	app, err := library.Get(item.Text())
	if err != nil {
		r.Add(item, "%v", err)
		return
	}

	n := r.Parse(item.File, []byte(app.Source))
	doc, _ := app.Document() // a test reads them all
	n.Set("copyOf", n.NewScalar(doc.CopyOf))
	moveTo(n, item)
	r.origins[n] = origin{fromLibrary: true}
	r.addObject(top, "applications", app.Name, n)
}

// expandFromLibrary expands an application that addFromLibrary has added, with the library's templates and scripts.
func (r *siteReader) expandFromLibrary(name string, n *yamldoc.Node, opts appyaml.Options) {
	app, _ := library.Get(name) // addFromLibrary has found it
	opts.ReadSource = app.ReadSource
	appyaml.Expand(&r.Mistakes, n, opts)

	// The site doesn't have those files, so errors must not point to them.
	moveTo(n, n)
}

// moveTo gives n and all within it the position of another node.
func moveTo(n, other *yamldoc.Node) {
	n.File = other.File
	n.Line = other.Line
	n.Block = false
	for _, item := range n.Items {
		moveTo(item, other)
	}

	for _, field := range n.Fields {
		moveTo(field, other)
	}
}

// nameInLibrary returns the objects that are not unmodified library applications. It lists the others under top's
// "library" key, unless a role names them.
func nameInLibrary(
	top *ordered.Object, objects []*site.Object, docs map[*site.Object]*ordered.Object,
) (others []*site.Object) {
	var inRoles []any
	for o := range docs {
		if apps, ok := o.Doc.Get("applications").([]any); ok && o.Type.Name == "role" {
			inRoles = append(inRoles, apps...)
		}
	}

	var names []any
	for _, o := range objects {
		if !isAsInLibrary(o, docs[o]) {
			others = append(others, o)
		} else if !slices.Contains(inRoles, any(o.Name)) {
			names = append(names, o.Name)
		}
	}

	if names != nil {
		top.SetValueForKey("library", names)
	}

	return others
}

// isAsInLibrary reports whether o is an unmodified copy of a library application. doc is o's document in site form.
func isAsInLibrary(o *site.Object, doc *ordered.Object) bool {
	app, err := library.Get(o.Name)
	if err != nil || o.Type.Name != "application" {
		return false
	}

	whole := *o
	whole.Whole = true
	for name := range o.Contents {
		if !whole.IsInline(name) {
			return false
		}
	}

	want, _ := app.Document() // after an error, the comparison below fails
	have, err := model.Decode[model.Application](model.ToJSON(whole.WithInlineContents(doc)))
	return err == nil && have.CopyOf == want.CopyOf && have.DriftRule == want.DriftRule && library.Diff(have, want) == ""
}
