package sitedir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// siteKeys returns the keys that an application has only in a site. t is the type of applications.
func siteKeys(t model.Type) []string {
	keys := []string{site.KeyRenamedFrom}
	for _, child := range archive.NewSiteLayout().Children(t) {
		keys = append(keys, child.Path)
	}

	return keys
}

// applicationShape returns the shape of an application with its short forms, and with descriptions for editors.
func applicationShape(t model.Type) *yamldoc.Shape {
	s := appyaml.Shape()
	s.Unchecked = true // see expandApplications

	document := documentShape(t)
	copyDocs(s, document)
	for _, key := range siteKeys(t) {
		s.Set(key, document.Fields[key])
	}

	// As a list, git has the repositories to check out on hosts.
	source := gitShape().Fields
	s.Fields[keyGit].Or = source[keyGit]
	s.Set(keyCommit, source[keyCommit])
	s.Set(keyPath, source[keyPath])

	resourceTypes, _ := spec.ListResourceTypes() // the list is generated
	for _, resourceType := range resourceTypes {
		if resourceType.List != "resources" {
			continue
		}

		list := s.Fields[appyaml.KeyOf(resourceType.Name)]
		list.Doc = resourceType.Description
		copyDocs(list.Item, document.Fields["resources"].Item)
		attributes, _ := resourceType.Attributes()
		for _, row := range attributes {
			if field := list.Item.Fields[row[0]]; field != nil { // the other rows describe nested attributes
				field.Doc = row[2]
			}
		}
	}

	return s
}

// copyDocs copies the descriptions and allowed values that a shape lacks from a shape of the same value.
func copyDocs(to, from *yamldoc.Shape) {
	if to == nil || from == nil {
		return
	}

	to.Doc = cmp.Or(to.Doc, from.Doc)
	if to.Enum == nil {
		to.Enum = from.Enum
	}

	copyDocs(to.Item, from.Item)
	for key, field := range to.Fields {
		copyDocs(field, from.Fields[key])
	}
}

// expandApplications checks the site's applications, and replaces their short forms.
func (r *siteReader) expandApplications(top *yamldoc.Node) {
	t, _ := model.TypeNamed("application")
	document := siteShape().Fields[t.Path].Item
	extra := map[string]*yamldoc.Shape{}
	for _, key := range siteKeys(t) {
		extra[key] = document.Fields[key]
	}

	apps := cmp.Or(top.Get("applications"), &yamldoc.Node{})
	for _, name := range apps.Keys {
		app := apps.Fields[name]
		from := r.origins[app]
		from.hasNoFormat = app.Get(appformat.Key) == nil
		r.origins[app] = from
		if from.isBroken {
			continue
		}

		before := r.Count()
		opts := appyaml.Options{Place: "applications." + name, Extra: extra}
		if from.fromLibrary {
			r.expandFromLibrary(name, app, opts)
		} else {
			opts.ReadSource = func(source string) (string, []byte, error) {
				return r.readSource(path.Join(from.sourceDir, source))
			}

			leave := r.enter(from)
			appyaml.Expand(&r.Mistakes, app, opts)
			leave()
		}

		r.markBroken(app, before)
	}

	r.tree.ignored = slices.DeleteFunc(r.tree.ignored, func(file string) bool { return r.sources[file] })
}

// readSource reads an application's template or script. name is its path in the site.
func (r *siteReader) readSource(name string) (file string, content []byte, err error) {
	for used := name; used != "."; used = path.Dir(used) {
		r.sources[used] = true
	}

	file = path.Join(r.dir, name)
	if _, isYAML := cutYAML(name); isYAML && path.Dir(name) == "applications" {
		return file, nil, fmt.Errorf("%s would be an application itself: move it to a subdirectory, or rename it", file)
	}

	content, err = r.publicFile(name, maxContent)
	if errors.Is(err, fs.ErrNotExist) {
		err = appyaml.MissingSource(file)
	}

	r.checkMerged(&yamldoc.Node{File: file}, "the file", content)
	return file, content, err
}

// includedFile reads a file that the site's YAML names.
func (r *siteReader) includedFile(name string, limit int64) ([]byte, error) {
	if err := appyaml.CheckSource(r.root, name); err != nil {
		return nil, err
	}

	return r.file(name, limit)
}

// publicFile is like includedFile for content that isn't encrypted. Even a trusted site can't name an ignored file.
func (r *siteReader) publicFile(name string, limit int64) ([]byte, error) {
	content, err := r.includedFile(name, limit)
	if err != nil {
		return nil, err
	}

	if err := r.checkPublic(name); err != nil {
		return nil, err
	}

	return content, nil
}

// shortenApplication returns an application's document in a site with short forms.
func shortenApplication(t model.Type, doc *ordered.Object) *ordered.Object {
	short := appyaml.Shorten(doc)
	for _, key := range siteKeys(t) {
		if doc.Has(key) {
			short.SetValueForKey(key, doc.Get(key))
		}
	}

	return short
}
