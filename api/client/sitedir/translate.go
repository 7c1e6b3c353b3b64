package sitedir

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/internal/selector"
)

// maxSecret is the largest file of !file, in bytes.
const maxSecret = 1 << 20

// translate adds the objects of a site whose shape is checked. It returns only errors of the file system.
func (r *siteReader) translate(top *node) error {
	r.tree.Site = top.get("site").text()
	r.tree.Organization = top.get("organization").text()
	if r.tree.Site == "" {
		r.add(top, `"site" is missing: give the site a name, like site: shop`)
	} else {
		r.addError(top.get("site"), "site", model.CheckName("site", r.tree.Site))
	}

	environments := cmp.Or(top.get("environments"), &node{})
	for _, key := range cmp.Or(top.get("hosts"), &node{}).keys {
		n := top.get("hosts").fields[key]
		switch env, name, ok := strings.Cut(key, "/"); {
		case !ok:
			r.add(n, "hosts: write %.80q as ENVIRONMENT/HOST", key)
		case environments.fields[env] == nil:
			r.add(n, "hosts: the site has no environment %.80q: %s", env, chooseOrAdd(env, environments.keys, "environments"))
		default:
			r.addObject(environments.fields[env], "hosts", name, n)
		}
	}

	own := *top
	own.keys = slices.DeleteFunc(slices.Clone(top.keys), func(key string) bool {
		return slices.Contains([]string{"site", "organization", "library", "hosts"}, key)
	})
	return r.addTranslated(top, nil, r.layout.Organization(), r.tree.Organization, &own)
}

// chooseOrAdd proposes the object that was meant, or to add one.
func chooseOrAdd(name string, known []string, where string) string {
	if text := choose(name, known); strings.HasSuffix(text, "?") {
		return text
	}

	return "add it to " + where
}

// addTranslated adds the object that n describes, and those in it.
func (r *siteReader) addTranslated(top *node, owner *Object, t model.Type, name string, n *node) error {
	if err := model.CheckName(t.Title, name); err != nil && (owner != nil || name != "") {
		r.add(n, "%v", err)
		return nil
	}

	o := newObject(t, owner, name)
	children := r.layout.Children(t)
	o.Doc = ordered.New()
	o.source = n.at()
	o.whole = isProcedure(t) || slices.Contains([]string{"application", "environment", "role"}, t.Name)
	o.Doc.SetValueForKey(t.NameField, name)
	for _, key := range n.keys {
		switch value := n.get(key); {
		case value == nil, key == "settings" && t.Settings, t.Single && key == "name":
		case slices.ContainsFunc(children, func(sub model.Type) bool { return sub.Path == key }):
		case key == t.NameField && value.text() != name:
			r.add(value, "%s is %.80q, but its key or file says %q: remove it, or make them agree", key, value.text(), name)
		case key == "hosts" && t.Name == "role":
			r.checkSelector(value, value.text())
			o.Doc.SetValueForKey("q", value.text())
		default:
			o.Doc.SetValueForKey(key, r.value(value))
		}
	}

	if isProcedure(t) {
		r.checkProcedure(top, n)
		o.Doc = rewrite("", o.Doc, namesAsGroups).(*ordered.Object)
	}

	numberAsString(o.Doc, "batch")
	numberAsString(o.Doc.Get("waves"), "batch")
	numberAsString(o.Doc.Get("gates"), "maxHosts")
	if t.Settings {
		o.Doc.SetValueForKey("settings", r.settings(n.get("settings")))
	}

	if err := r.addContents(o, n); err != nil {
		return err
	}

	r.validate(top, o, n)
	r.tree.Objects = append(r.tree.Objects, o)
	for _, sub := range children {
		r.tree.complete[collection(o, sub)] = true
		all := r.members(sub, n.get(sub.Path))
		for _, key := range all.keys {
			if err := r.addTranslated(top, o, sub, key, all.fields[key]); err != nil {
				return err
			}
		}
	}

	return nil
}

// members returns a collection as an object by names. It may be written as a list of names, and a single object as its
// name.
func (r *siteReader) members(t model.Type, n *node) *node {
	all := &node{}
	switch {
	case n == nil:
	case t.Single:
		all.set(cmp.Or(n.text(), n.get("name").text()), n)
	case n.kind == "array":
		for _, item := range n.items {
			all.set(item.text(), item)
		}
	default:
		return n
	}

	return all
}

// numberAsString turns a number of hosts into the string that the API takes, since that may also be a percentage.
func numberAsString(v any, key string) {
	if number, ok := field(v, key).(json.Number); ok {
		v.(*ordered.Object).SetValueForKey(key, number.String())
	}
}

// value returns a node as a JSON value.
func (r *siteReader) value(n *node) any {
	switch {
	case n.tag == tagFile || n.tag == tagEnv:
		return r.secret(n)
	case n.kind == "array":
		list := []any{}
		for _, item := range n.items {
			list = append(list, r.value(item))
		}

		return list
	case n.kind == "object":
		out := ordered.New()
		for _, key := range n.keys {
			out.SetValueForKey(key, r.value(n.fields[key]))
		}

		// A header or parameter of a webhook.
		if tag := cmp.Or(n.get("value"), &node{}).tag; tag != "" && n.tag != tagSetting {
			out.SetValueForKey("secret", true)
		}

		return out
	}

	return n.scalar
}

// secret returns the value of !env or !file. A file of one line loses its newline.
func (r *siteReader) secret(n *node) string {
	if r.how.Getenv == nil {
		return archive.Mask
	}

	if n.tag == tagEnv {
		if r.how.Getenv(n.text()) == "" {
			r.add(n, "!env: the variable %s is not set, or empty: set it to the secret", n.text())
		}

		return r.how.Getenv(n.text())
	}

	name := n.text()
	if !filepath.IsAbs(name) {
		name = filepath.Join(r.dir, name)
	}

	var b []byte
	f, err := os.Open(name) // it may be outside of the folder, or a pipe
	if err == nil {
		b, err = io.ReadAll(io.LimitReader(f, maxSecret+1))
		_ = f.Close()
	}

	text := string(b)
	if line := strings.TrimRight(text, "\r\n"); !strings.Contains(line, "\n") {
		text = line
	}

	if err != nil {
		r.add(n, "!file: %v: put the secret there", err)
	} else if text == "" || len(b) > maxSecret || !utf8.Valid(b) {
		r.add(n, "!file: %s must have UTF-8 text of 1 to %d bytes: encode binary secrets with base64", name, maxSecret)
	}

	return text
}

// settings returns the list of settings that an object by keys stands for.
func (r *siteReader) settings(all *node) []any {
	list := []any{}
	for _, key := range cmp.Or(all, &node{}).keys {
		n := all.fields[key]
		doc := ordered.New()
		valueTag := n.tag
		switch {
		case n.tag == tagSetting && n.kind == "object":
			doc = r.value(n).(*ordered.Object)
			valueTag = cmp.Or(n.get("value"), &node{}).tag
		case n.tag == tagHosts || n.tag == tagSealed:
			doc.SetValueForKey(n.tag[1:], n.text())
		case n.blank || n.tag == tagSetting:
			r.add(n, "setting %q has no value: write one, or check the indentation of the next line", key)
		default:
			doc.SetValueForKey("value", r.value(n))
		}

		doc.SetValueForKey("key", key)
		if valueTag == tagFile || valueTag == tagEnv {
			schema, ok := doc.Get("schema").(*ordered.Object)
			if !ok {
				schema = ordered.New()
			}

			schema.SetValueForKey("secret", true)
			doc.SetValueForKey("schema", schema)
		}

		if s, err := model.Decode[model.Setting](model.ToJSON(doc)); err != nil ||
			(len(doc.Keys()) > 1 && s.Validate() != nil) {
			r.add(n, "setting %.80q: %v", key, cmp.Or(err, s.Validate()))
		}

		r.checkSupplied(n, doc)
		list = append(list, doc)
	}

	return list
}

// checkSupplied checks the selector or the sealed text of a setting.
func (r *siteReader) checkSupplied(n *node, doc *ordered.Object) {
	hosts, _ := doc.Get("hosts").(string)
	sealed, _ := doc.Get("sealed").(string)
	switch {
	case hosts+sealed != "" && doc.Has("value"):
		r.add(n, "a setting with hosts or sealed has no value: remove one")
	case hosts != "":
		r.checkSelector(n, hosts)
	}
}

func (r *siteReader) checkSelector(n *node, text string) {
	if _, err := selector.Parse(text); err != nil {
		r.add(n, "this is no selector: %v; see muster help selectors", err)
	}
}

// addContents reads the files and trees of an object, and moves the contents in its document to where these are.
func (r *siteReader) addContents(o *Object, n *node) error {
	if n.folder != "" {
		if err := r.contents(o, n.folder); err != nil {
			return err
		}

		entries, err := r.list(n.folder)
		if err != nil {
			return err
		}

		for _, e := range entries {
			known := slices.Contains([]string{o.Type.Name + ".yaml", archive.FilesFolder,
				archive.TreesFolder, archive.PictureFile}, e.Name())
			if !known && e.Name()[0] != '.' && !strings.HasPrefix(e.Name(), "README") &&
				!strings.HasPrefix(e.Name(), "LICENSE") {
				r.tree.ignored = append(r.tree.ignored, path.Join(n.folder, e.Name()))
			}
		}
	}

	if !o.Type.Files {
		return nil
	}

	parameters, _ := o.Doc.Get("parameters").([]any)
	for _, p := range parameters {
		if p, ok := p.(*ordered.Object); ok && isEmpty(p.Get("name")) {
			p.SetValueForKey("name", p.Get("key"))
		}
	}

	for name, f := range items(o.Doc, "files") {
		content, inline := f.Get("content").(string)
		f.RemoveValueForKey("content")
		if !inline {
			continue
		}

		if o.Contents[archive.FilesFolder+"/"+name] != nil {
			r.add(cmp.Or(n.get("files").find(name), n), "file %q has a content here, and one in %s/%s: keep one",
				name, n.folder, archive.FilesFolder)
		}

		o.Contents[archive.FilesFolder+"/"+name] = []byte(content)
	}

	return nil
}

// validate checks what the server would check of an object alone, and that the site has the applications that it names.
func (r *siteReader) validate(top *node, o *Object, n *node) {
	var named []*node
	switch {
	case o.Type.Name == "context":
		named = []*node{{file: n.file, line: n.line, scalar: o.name}}
	case o.Type.Name != "role":
	case n.get("hosts") == nil:
		r.add(n, `%s: "hosts" is missing: give a selector like label.role:web, or "*" for all hosts`, o.Title())
		return
	case n.get("applications") != nil:
		named = n.get("applications").items
	}

	apps := cmp.Or(top.get("applications"), &node{})
	for _, item := range named {
		if name := item.text(); apps.fields[name] == nil {
			r.add(item, "the site has no application %.80q: %s", name, missingApplication(name, apps.keys))
		}
	}

	if slices.ContainsFunc(archive.MaskedFields("", o.Doc), func(at string) bool {
		return !strings.HasPrefix(at, "parameters/") && !strings.HasPrefix(at, "settings/")
	}) {
		return // a mask may not be a valid value
	}

	r.addError(n, o.Title(), o.validate(r.how))
}

// validate checks the document of an object of a site.
func (o *Object) validate(how SiteOptions) error {
	doc := o.Type.New()
	text := model.ToJSON(o.withInlineContents(o.Doc))
	if err := json.Unmarshal(text, doc); err != nil {
		return err
	}

	if unused := o.UnusedParts(); unused != nil {
		return &model.Error{Code: model.Invalid, Messages: unused}
	}

	var all []error
	if v, ok := doc.(interface{ Validate() error }); ok && o.owner != nil {
		all = append(all, v.Validate())
	}

	if v, ok := doc.(interface{ CheckDrift() error }); ok {
		all = append(all, v.CheckDrift())
	}

	if env, ok := doc.(*model.Environment); ok {
		all = append(all, env.Gates.Validate())
	}

	waves, err := model.Decode[model.Waves](model.ToJSON(o.Doc.Get("waves")))
	if err = cmp.Or(err, waves.Validate()); err != nil {
		all = append(all, model.Errorf(model.Invalid, "waves: %v", err))
	}

	app, ok := doc.(*model.Application)
	if err := cmp.Or(all...); err != nil || !ok || how.CheckTemplates == nil {
		return err
	}

	contents := map[string][]byte{}
	for _, name := range slices.Sorted(maps.Keys(o.Contents)) {
		if file, ok := strings.CutPrefix(name, archive.FilesFolder+"/"); ok {
			contents[file] = o.Contents[name]
		}
	}

	return how.CheckTemplates(app, contents)
}

// isInline reports whether a content is sent in the document of its object: those of a site in format 2 are, unless
// they are binary or large.
func (o *Object) isInline(content string) bool {
	const most = 64 << 10
	b := o.Contents[content]
	return o.whole && fmt.Sprint(o.Doc.Get("format")) == "2" && path.Dir(content) == archive.FilesFolder &&
		b != nil && len(b) <= most && utf8.Valid(b)
}

// withInlineContents returns a copy of a document of the object, with the contents that are sent in it.
func (o *Object) withInlineContents(doc *ordered.Object) *ordered.Object {
	files, ok := doc.Get("files").([]any)
	if !ok {
		return doc
	}

	doc = doc.Clone()
	files = slices.Clone(files)
	for i, f := range files {
		if name, _ := field(f, "name").(string); o.isInline(archive.FilesFolder + "/" + name) {
			file := f.(*ordered.Object).Clone()
			file.SetValueForKey("content", string(o.Contents[archive.FilesFolder+"/"+name]))
			files[i] = file
		}
	}

	doc.SetValueForKey("files", files)
	return doc
}
