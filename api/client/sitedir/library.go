package sitedir

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/library"
)

// addLibrary adds the built-in applications listed under the site's "library" key. Errors in them are reported at the
// line that lists them.
func (r *siteReader) addLibrary(top *node) {
	for _, item := range cmp.Or(top.get("library"), &node{}).items {
		if item.kind != "string" { // check reports it
			continue
		}

		app, err := library.Get(item.text())
		if err != nil {
			r.add(item, "%v", err)
			continue
		}

		n := r.parse(item.file, []byte(app.Source))
		doc, _ := app.Document() // parse has already reported any error
		n.set("copyOf", &node{kind: "string", scalar: doc.CopyOf})
		n.moveTo(item)
		n.fromLibrary = true
		r.addObject(top, "applications", app.Name, n)
	}
}

// moveTo gives n and all within it the position of another node.
func (n *node) moveTo(other *node) {
	n.file = other.file
	n.line = other.line
	for _, item := range n.items {
		item.moveTo(other)
	}

	for _, field := range n.fields {
		field.moveTo(other)
	}
}

// missingApplication says what to do about an application that the site lacks.
func missingApplication(name string, known []string) string {
	if slices.Contains(library.Names(), name) {
		return "add it to the key library, or describe your own in applications/"
	}

	return chooseOrAdd(name, known, "applications/")
}

// nameInLibrary lists the unmodified library applications under top's "library" key, and returns the other objects.
func nameInLibrary(top *ordered.Object, objects []*Object, docs map[*Object]*ordered.Object) (others []*Object) {
	var names []any
	for _, o := range objects {
		if o.isAsInLibrary(docs[o]) {
			names = append(names, o.name)
		} else {
			others = append(others, o)
		}
	}

	if names != nil {
		top.SetValueForKey("library", names)
	}

	return others
}

// isAsInLibrary reports whether o is an unmodified copy of a library application. doc is o's document in site form.
func (o *Object) isAsInLibrary(doc *ordered.Object) bool {
	app, err := library.Get(o.name)
	if err != nil || o.Type.Name != "application" {
		return false
	}

	whole := *o
	whole.whole = true
	for name := range o.Contents {
		if !whole.isInline(name) {
			return false
		}
	}

	want, _ := app.Document() // after an error, the comparison below fails
	have, err := model.Decode[model.Application](model.ToJSON(whole.withInlineContents(doc)))
	return err == nil && have.CopyOf == want.CopyOf && have.DriftRule == want.DriftRule && library.Diff(have, want) == ""
}
