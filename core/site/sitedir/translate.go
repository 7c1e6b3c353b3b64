package sitedir

import (
	"cmp"
	"encoding/json"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/selector"
	"github.com/muster-hq/muster/internal/typo"
	"github.com/muster-hq/muster/library"
)

// maxSecret is the largest file of !file, in bytes.
const maxSecret = 1 << 20

// translate converts a site's merged YAML document, whose keys and types have been checked, into API objects in r.tree.
// Mistakes in the site are recorded in r. The error is only for files that cannot be read.
func (r *siteReader) translate(top *yamldoc.Node) error {
	r.tree.Site = top.Get("site").Text()
	r.tree.Organization = top.Get("organization").Text()
	r.tree.Omitted = omittedKeys(top)
	if r.tree.Site == "" {
		r.Add(top, `"site" is missing: name the site, like site: shop`)
	} else {
		r.addError(top.Get("site"), "site", model.CheckName("site", r.tree.Site))
	}

	// A site lists hosts at the top as ENVIRONMENT/HOST. Move them into their environments, where the API has them.
	environments := cmp.Or(top.Get("environments"), &yamldoc.Node{})
	for _, key := range cmp.Or(top.Get("hosts"), &yamldoc.Node{}).Keys {
		n := top.Get("hosts").Fields[key]
		switch env, name, ok := strings.Cut(key, "/"); {
		case !ok:
			r.Add(n, "hosts: write %.80q as ENVIRONMENT/HOST", key)
		case environments.Fields[env] == nil:
			r.Add(n, "hosts: the site has no environment %.80q: %s", env, chooseOrAdd(env, environments.Keys, "environments"))
		default:
			r.addObject(environments.Fields[env], "hosts", name, n)
		}
	}

	r.flattenApplicationSettings(top)

	// The remaining top-level keys describe the organization itself.
	organization := *top
	organization.Keys = slices.DeleteFunc(slices.Clone(top.Keys), func(key string) bool {
		return slices.Contains([]string{"site", "organization", "library", "hosts"}, key)
	})
	if err := r.addTranslated(top, nil, r.layout.Organization(), r.tree.Organization, &organization); err != nil {
		return err
	}

	r.checkRenames()

	// Nobody should have to type a password only to learn of a mistake.
	if r.how.Vault != nil && r.Count() == 0 {
		r.decryptVaults(r.how.Vault)
	}

	return nil
}

// chooseOrAdd proposes the object that was meant, or to add one.
func chooseOrAdd(name string, known []string, where string) string {
	if typo.Nearest(name[:min(len(name), 80)], known) != "" {
		return yamldoc.Choose(name, known)
	}

	return "add it to " + where
}

// addTranslated converts n into an object of type t, validates it, and adds it to the tree, followed by its children.
// top is the whole site, for checking references. owner is nil for the organization, whose name may be empty. Mistakes
// are recorded in r, and the error is only for files that cannot be read.
func (r *siteReader) addTranslated(
	top *yamldoc.Node, owner *site.Object, t model.Type, name string, n *yamldoc.Node,
) error {
	if err := model.CheckName(t.Title, name); err != nil && (owner != nil || name != "") {
		r.Add(n, "%v", err)
		return nil
	}

	o := site.NewObject(t, owner, name)
	o.Source = n.At()
	if r.origins[n].isBroken {
		r.declare(o, n, true)
		return nil
	}

	before := r.Count()

	o.Whole = site.IsWhole(t)
	o.Doc = r.ownFields(t, name, n)
	o.OnlyNamed = r.isOnlyNamed(o, n)
	o.RenamedFrom = n.Get(site.KeyRenamedFrom).Text()
	r.nodes[o] = n
	if o.IsFromLibrary() {
		o.Lock = r.tree.Lock[name]
	}

	// These fields can be percentages, so the API takes them as strings.
	numberAsString(o.Doc.Get("waves"), "batch")
	numberAsString(o.Doc.Get("gates"), "maxHosts")
	if site.IsWorkflow(t) {
		r.checkWorkflow(top, n)
		o.Doc = normalizeWorkflow(o.Doc)
	}

	if t.Settings {
		o.Doc.SetValueForKey("settings", r.settings(o, n.Get("settings")))
	}

	if err := r.addContents(o, n); err != nil {
		return err
	}

	r.checkContentsMerged(o, n)
	r.translateMachineKeys(o, n)
	r.validate(top, o, n)
	r.declare(o, n, r.Count() > before)
	r.tree.Objects = append(r.tree.Objects, o)
	for _, childType := range r.layout.Children(t) {
		// Marking the collection as complete lets --only name it, even if it is empty.
		r.tree.MarkComplete(o, childType)
		children := r.members(childType, n.Get(childType.Path))
		for _, key := range children.Keys {
			if err := r.addTranslated(top, o, childType, key, children.Fields[key]); err != nil {
				return err
			}
		}
	}

	return nil
}

// isOnlyNamed reports whether the site declares none of the fields of o, which n describes.
func (r *siteReader) isOnlyNamed(o *site.Object, n *yamldoc.Node) bool {
	implied := 1 // the name
	if r.origins[n].hasNoFormat {
		implied++
	}

	return r.origins[n].fromLibrary || len(o.Doc.Keys()) == implied
}

// ownFields returns the API document for the object that n describes, without its settings and children.
func (r *siteReader) ownFields(t model.Type, name string, n *yamldoc.Node) *ordered.Object {
	doc := ordered.New()
	doc.SetValueForKey(t.NameField, name)
	for _, key := range n.Keys {
		value := n.Get(key)
		isChild := slices.ContainsFunc(r.layout.Children(t), func(child model.Type) bool { return child.Path == key })
		switch {
		case value == nil, isChild, key == site.KeyRenamedFrom, key == "settings" && t.Settings, t.Single && key == "name":
			continue
		case isSiteKey(t, key):
		case key == t.NameField && value.Text() != name:
			r.Add(value, "%s is %.80q, but its key or file says %q: remove it, or make them agree", key, value.Text(), name)
		case key == "hosts" && t.Name == "role": // the API calls a role's selector "q"
			r.checkSelector(value, value.Text())
			doc.SetValueForKey("q", value.Text())
		default:
			doc.SetValueForKey(key, r.value(value))
		}
	}

	return doc
}

// members returns a collection as an object by names. It may be written as a list of names, and a single object as its
// name.
func (r *siteReader) members(t model.Type, n *yamldoc.Node) *yamldoc.Node {
	all := &yamldoc.Node{}
	switch {
	case n == nil:
	case t.Single:
		all.Set(cmp.Or(n.Text(), n.Get("name").Text()), n)
	case n.Kind == "array":
		for _, item := range n.Items {
			all.Set(item.Text(), item)
		}
	default:
		return n
	}

	return all
}

// numberAsString turns a number of hosts into the string that the API takes, since that may also be a percentage.
func numberAsString(v any, key string) {
	if number, ok := site.FieldOf(v, key).(json.Number); ok {
		v.(*ordered.Object).SetValueForKey(key, number.String())
	}
}

// value converts a node to a JSON value, replacing tags such as !env with the secrets that they refer to.
func (r *siteReader) value(n *yamldoc.Node) any {
	switch {
	case hasSecretTag(n):
		return r.secretValue(n)
	case n.Tag == site.TagText:
		return r.publicText(n)
	case n.Tag == site.TagRef:
		reference := ordered.New()
		reference.SetValueForKey(model.ReferenceField, n.Text())
		return reference
	case n.Kind == "array":
		list := []any{}
		for _, item := range n.Items {
			list = append(list, r.value(item))
		}

		return list
	case n.Kind == "object":
		out := ordered.New()
		for _, key := range n.Keys {
			out.SetValueForKey(key, r.value(n.Fields[key]))
		}

		switch {
		case !hasSecretTag(n.Get("value")):
		case n.Tag == site.TagSetting, out.Has("key"): // a setting, or the parameter that declares one
			markSecret(out)
		default: // a webhook's header or parameter
			out.SetValueForKey("secret", true)
		}

		return out
	}

	return n.Scalar
}

// secretValue returns the value of a node with a secret tag, or a mask if the site is read without such secrets.
func (r *siteReader) secretValue(n *yamldoc.Node) (value any) {
	isRead := r.how.Getenv != nil
	switch {
	case n.Tag == site.TagSOPS:
		isRead = r.how.SOPS != nil
		value = r.sopsSecret(n)
	case !isRead:
	case n.Tag == site.TagJSONFile:
		value = r.jsonSecret(n)
	default:
		value = r.secret(n)
	}

	if !isRead {
		r.tree.hasUnread = true
		return archive.Mask
	}

	// The server would keep its old secret, and the apply would succeed.
	if archive.MaskedFields("", value) != nil {
		r.Add(n, "%s: %s has the mask %s in place of a secret: store the real value there", n.Tag, n.Text(), archive.Mask)
	}

	return value
}

// hasSecretTag reports whether n, which may be nil, reads a secret.
func hasSecretTag(n *yamldoc.Node) bool {
	return n != nil && slices.Contains(yamldoc.SecretTags(), n.Tag)
}

// markSecret makes the value of a setting or parameter secret, unless its schema already says which parts are.
func markSecret(doc *ordered.Object) {
	schema, ok := doc.Get("schema").(*ordered.Object)
	if !ok {
		schema = ordered.New()
	}

	// A string has no parts, so a schema that marks only some would leave all of it public.
	_, isString := doc.Get("value").(string)
	isMarked := schema.Get("secret") == true || schema.Get("password") == true
	if !isMarked && (isString || model.ParseSecrecy(model.ToJSON(schema)) == nil) {
		schema.SetValueForKey("secret", true)
		doc.SetValueForKey("schema", schema)
	}
}

// jsonSecret is like secret for a !jsonfile node, whose file has a JSON value of any type.
func (r *siteReader) jsonSecret(n *yamldoc.Node) any {
	text := r.secret(n)
	if text == "" {
		return text
	}

	value, err := ordered.Decode([]byte(text))
	if err != nil {
		// The parser's error may quote the secret.
		r.Add(n, "!jsonfile: %s is not valid JSON: correct it, or use !file for plain text", n.Text())
		return ""
	}

	return value
}

// secret returns the secret that an !env or !file node refers to, and records a mistake if it is missing or invalid.
// The trailing newline of a single-line file is removed.
func (r *siteReader) secret(n *yamldoc.Node) string {
	if n.Tag == site.TagEnv {
		if r.how.Getenv(n.Text()) == "" {
			r.Add(n, "!env: the variable %s is not set, or empty: set it to the secret", n.Text())
		}

		return r.how.Getenv(n.Text())
	}

	name := n.Text()
	if !filepath.IsAbs(name) {
		name = filepath.Join(r.dir, name)
	}

	b, err := readSecretFile(name)
	text := trimSingleLine(string(b))
	if err != nil {
		r.Add(n, "%s: %v: put the secret there", n.Tag, err)
	} else if text == "" || len(b) > maxSecret || !utf8.Valid(b) {
		r.Add(n, "%s: %s must have UTF-8 text of 1 to %d bytes: encode binary secrets with base64",
			n.Tag, name, maxSecret)
	}

	return text
}

// readSecretFile reads at most one byte more than a secret may have.
func readSecretFile(name string) ([]byte, error) {
	f, err := os.Open(name) // not through the site's root, because a secret may be outside the site, or a pipe
	if err != nil {
		return nil, err
	}

	defer f.Close()

	return io.ReadAll(io.LimitReader(f, maxSecret+1))
}

// publicText returns the content of the file that a !text node refers to, and records a mistake if it can't be read.
// Everyone who may read the setting sees that content, so unlike a secret, the file must be inside the site.
func (r *siteReader) publicText(n *yamldoc.Node) string {
	name := path.Clean(n.Text())
	if !filepath.IsLocal(name) {
		r.Add(n, "!text: %s is outside the site: move the file into the site, or use !file if it is a secret", name)
		return ""
	}

	content, err := r.publicFile(name, maxSecret)
	if err != nil {
		r.Add(n, "!text: %v", err)
	} else if !utf8.Valid(content) {
		r.Add(n, "!text: %s is not UTF-8 text: encode it with base64", name)
	}

	r.checkMerged(n, "!text: "+name, content)
	return trimSingleLine(string(content))
}

// trimSingleLine removes the newline that editors add to a file, if the file has only one line.
func trimSingleLine(text string) string {
	if line := strings.TrimRight(text, "\r\n"); !strings.Contains(line, "\n") {
		return line
	}

	return text
}

// settings converts a site's map of settings, which may be nil, to the list that the API expects, and validates each
// setting. A value that comes from !env or !file is marked as secret.
func (r *siteReader) settings(owner *site.Object, all *yamldoc.Node) []any {
	list := []any{}
	for _, key := range cmp.Or(all, &yamldoc.Node{}).Keys {
		n := all.Fields[key]
		doc := ordered.New()
		switch {
		case n.Tag == site.TagSetting && n.Kind == "object":
			doc = r.value(n).(*ordered.Object)
		case n.Tag == site.TagHosts && n.Kind == "object":
			doc.SetValueForKey("hosts", n.Get("select").Text())
			if publicKey := n.Get("publicKey").Text(); publicKey != "" {
				doc.SetValueForKey("publicKey", publicKey)
			}

		// The tag's name without its "!" is the name of the API's field.
		case n.Tag == site.TagHosts || n.Tag == site.TagSealed:
			doc.SetValueForKey(n.Tag[1:], n.Text())
		case n.Tag == site.TagAdd:
			doc.SetValueForKey("value", r.value(n))
			doc.SetValueForKey("add", true)
		case n.Tag == site.TagVault:
			r.addVault(owner, n, doc)
		case n.Tag == site.TagGenerate:
			doc.SetValueForKey("generate", json.Number(strconv.Itoa(generatedLength(n))))
		case n.Blank || n.Tag == site.TagSetting:
			r.Add(n, "setting %q has no value: write one, or check the indentation of the next line", key)
		default:
			doc.SetValueForKey("value", r.value(n))
		}

		doc.SetValueForKey("key", key)
		if hasSecretTag(n) {
			markSecret(doc)
		}

		if err := validateSetting(doc); err != nil {
			// Most of the server's errors already name the setting.
			r.Add(n, "setting %.80q: %s", key, strings.TrimPrefix(err.Error(), "setting "+strconv.Quote(key)+": "))
		}

		r.checkValueSource(n, doc)
		list = append(list, doc)
	}

	return list
}

// checkValueSource checks the selector or the sealed text of a setting.
func (r *siteReader) checkValueSource(n *yamldoc.Node, doc *ordered.Object) {
	hosts, _ := doc.Get("hosts").(string)
	sealed, _ := doc.Get("sealed").(string)
	switch {
	case hosts+sealed != "" && doc.Has("value"):
		r.Add(n, "a setting with hosts or sealed has no value: remove one")
	case hosts != "":
		r.checkSelector(n, hosts)
	}
}

func (r *siteReader) checkSelector(n *yamldoc.Node, text string) {
	if _, err := selector.Parse(text); err != nil {
		r.Add(n, "this is not a selector: %v; see muster help selectors", err)
	}
}

// addContents fills o.Contents from the object's directory, if it has one, and from the contents that are written
// inline in its document, which it removes there. It also names each unnamed parameter after its key.
func (r *siteReader) addContents(o *site.Object, n *yamldoc.Node) error {
	defer r.enter(r.origins[n])()
	dir := r.origins[n].dir
	if dir != "" {
		if err := r.readObjectDir(o, dir); err != nil {
			return err
		}
	}

	if !o.Type.Files {
		return nil
	}

	parameters, _ := o.Doc.Get("parameters").([]any)
	for _, p := range parameters {
		if p, ok := p.(*ordered.Object); ok && site.IsEmpty(p.Get("name")) {
			p.SetValueForKey("name", p.Get("key"))
		}
	}

	for name, file := range site.Items(o.Doc, "files") {
		content, inline := file.Get("content").(string)
		file.RemoveValueForKey("content")
		if !inline {
			continue
		}

		if o.Contents[archive.FilesDir+"/"+name] != nil {
			r.Add(cmp.Or(n.Get("files").Find(name), n), "file %q has a content here, and one in %s/%s: keep one",
				name, dir, archive.FilesDir)
		}

		o.Contents[archive.FilesDir+"/"+name] = []byte(content)
	}

	return nil
}

// readObjectDir reads the files, trees and picture in an object's directory, and records the entries that it ignores.
func (r *siteReader) readObjectDir(o *site.Object, dir string) error {
	if err := r.contents(o, dir); err != nil {
		return err
	}

	entries, err := r.list(dir)
	if err != nil {
		return err
	}

	known := []string{o.Type.Name + ".yaml", archive.FilesDir, archive.TreesDir, archive.PictureFile}
	for _, e := range entries {
		entry := path.Join(dir, e.Name())
		if !slices.Contains(known, e.Name()) && !isHiddenOrDoc(e.Name()) && !r.sources[entry] {
			r.tree.ignored = append(r.tree.ignored, entry)
		}
	}

	return nil
}

// validate records the mistakes in o, which was translated from n. It checks that the site defines the applications
// that a role or host refers to, and runs the server's checks that need no other objects.
func (r *siteReader) validate(top *yamldoc.Node, o *site.Object, n *yamldoc.Node) {
	var appRefs []*yamldoc.Node
	switch {
	// A context has the name of its application.
	case o.Type.Name == "context":
		appRefs = []*yamldoc.Node{{File: n.File, Line: n.Line, Scalar: o.Name}}
	case o.Type.Name != "role":
	case n.Get("hosts") == nil:
		r.Add(n, `%s: "hosts" is missing: specify a selector like label.role:web, or "*" for all hosts`, o.Title())
		return
	case n.Get("applications") != nil:
		appRefs = n.Get("applications").Items
	}

	apps := cmp.Or(top.Get("applications"), &yamldoc.Node{})
	for _, item := range appRefs {
		if name := item.Text(); apps.Fields[name] == nil {
			r.Add(item, "the site has no application %.80q: %s", name,
				chooseOrAdd(name, slices.Concat(library.Names(), apps.Keys), "applications/"))
		}
	}

	// When a site is read without its secrets, each !env or !file value is a mask. Skip the server's checks if a field of
	// the object itself is masked, because they might reject the mask.
	if slices.ContainsFunc(archive.MaskedFields("", o.Doc), func(at string) bool {
		return !strings.HasPrefix(at, "parameters/") && !strings.HasPrefix(at, "settings/")
	}) {
		return
	}

	r.addError(n, o.Title(), validateObject(o, r.how))
}

// validateObject runs the checks that the server would run on the object's document in isolation, and returns the first
// error. An application's templates are only checked once the rest of it is valid.
func validateObject(o *site.Object, how SiteOptions) error {
	doc := o.Type.New()
	text := model.ToJSON(o.WithInlineContents(o.Doc))
	if err := json.Unmarshal(text, doc); err != nil {
		return err
	}

	// Parts of the document that would have no effect are mistakes too.
	if unused := o.UnusedParts(); unused.Messages != nil {
		return &unused
	}

	var errs []error
	app, isApp := doc.(*model.Application)
	if isApp {
		errs = append(errs, appformat.Translate(app))
	}

	if v, ok := doc.(interface{ Validate() error }); ok {
		errs = append(errs, v.Validate())
	}

	if v, ok := doc.(interface{ CheckDrift() error }); ok {
		errs = append(errs, v.CheckDrift())
	}

	if err := cmp.Or(errs...); err != nil || !isApp || how.CheckTemplates == nil {
		return err
	}

	contents := map[string][]byte{}
	for _, name := range slices.Sorted(maps.Keys(o.Contents)) {
		if file, ok := strings.CutPrefix(name, archive.FilesDir+"/"); ok {
			contents[file] = o.Contents[name]
		}
	}

	return how.CheckTemplates(app, contents)
}

// validateSetting validates the document of a setting. It accepts a document that has only a key, because the missing
// value is reported separately.
func validateSetting(doc *ordered.Object) error {
	setting, err := model.Decode[model.Setting](model.ToJSON(doc))
	if err != nil || len(doc.Keys()) <= 1 {
		return err
	}

	return setting.Validate()
}
