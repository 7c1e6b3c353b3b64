package cli

import (
	"encoding/json"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// fieldsWithoutEffect returns the fields that may be ignored silently, with the reason. A key is the end of a field's
// path.
func fieldsWithoutEffect() map[string]string {
	const exported = "every exported document has it, with the value of another server"
	return map[string]string{
		".uuid": exported, ".organization": exported, ".canonicalName": exported,
		".driver.name": exported, ".driver.description": exported,
		".settings.generated": exported, ".settings.problem": exported, ".settings.site": exported,
		".position": "only the order counts", ".orderedHostGroup.hostGroup": "a reference, of which the name counts",
		".orderedHostGroups.hostGroup": "a reference, of which the name counts",
		".stages.pipeline":             exported, ".steps.stage": exported,
		".revisions":           "a read-only report, which is absent unless the host is ahead or behind",
		".template.parameters": "ComodIT's exports have it, and the reference says that it has no meaning",
		".trees.include":       "it selects files while the directory is read, and the reference says that only those are compared",
	}
}

// leaf is a field of a document, at any depth, with values to try.
type leaf struct {
	path     []string
	values   []any
	readOnly bool
}

// leavesOf returns the fields of a type that have no fields themselves.
func leavesOf(t reflect.Type, above []string, readOnly bool) (all []leaf) {
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous {
			all = append(all, leavesOf(f.Type, above, readOnly)...)
		}

		isInAPI := name != "" && name != "-" && f.Tag.Get("internal") == ""
		if !isInAPI || (name == "version" && f.Type.Kind() == reflect.Int) {
			continue
		}

		l := leaf{path: append(slices.Clone(above), name), readOnly: readOnly || f.Tag.Get("readonly") != ""}
		typ := f.Type
		for typ.Kind() == reflect.Pointer || (typ.Kind() == reflect.Slice && typ.Elem().Kind() == reflect.Struct) {
			typ = typ.Elem()
		}

		switch {
		case fieldsWithoutEffect()["."+name] != "" ||
			(len(above) > 0 && fieldsWithoutEffect()["."+above[len(above)-1]+"."+name] != ""):
			continue
		case typ.Kind() == reflect.Struct:
			all = append(all, leavesOf(typ, l.path, l.readOnly)...)
			continue
		case typ == reflect.TypeFor[json.RawMessage](), typ.Kind() == reflect.Map:
			l.values = []any{map[string]any{"apt": "other"}}
		case typ.Kind() == reflect.Slice:
			l.values = []any{[]any{"other"}}
		case typ.Kind() == reflect.Bool:
			l.values = []any{true, false}
		case typ.Kind() == reflect.Int:
			l.values = []any{7, 0}
		default:
			l.values = []any{"700"}
		}

		// A setting's add is only a pointer so that an update can omit it.
		isAdd := t == reflect.TypeFor[model.Setting]() && name == "add"
		if f.Type.Kind() != reflect.Pointer || isAdd { // its empty value is the same as none
			l.values = l.values[:1]
		}

		all = append(all, l)
	}

	return all
}

// at returns the object that has the field at a path, and creates missing ones. In a list it takes the first item;
// without one it returns nil.
func at(doc map[string]any, path []string) map[string]any {
	for _, name := range path[:len(path)-1] {
		// fillLists can't fill these lists, because its application has format 1, and its workflow has only an action.
		unfilled := []string{"followedBy", "warnings", "steps", "stages", "hosts", "operations"}
		if doc[name] == nil && slices.Contains(unfilled, name) {
			doc[name] = []any{map[string]any{}}
		}

		switch v := doc[name].(type) {
		case []any:
			if len(v) == 0 {
				return nil
			}

			doc = v[0].(map[string]any)
		case map[string]any:
			doc = v
		default:
			doc[name] = map[string]any{}
			doc = doc[name].(map[string]any)
		}
	}

	return doc
}

// fillLists adds an item to each list of each type.
func (sh *shell) fillLists() *shell {
	sh.ok("app edit web -f " + sh.file("all.yaml", `
format: 1
packages: [{name: nginx}]
directories: [{name: d, path: /d}]
trees: [{name: t, path: /t}]
users: [{name: u}]
groups: [{name: g}]
repositories: [{name: r, location: "http://example.org/debian stable main"}]
resources: [{collection: links, name: l, attributes: {path: /l, target: /d}}]
compatibility: [{type: debian, version: "12"}]`) + " --detach")
	for _, line := range []string{
		"api POST organizations/{org}/platforms/cloud/parameters --field name=P --field key=p",
		"setting set k v --distribution os --detach",
		"setting set k v --host web2 --env Dev --detach",
		"setting set k v --host web2 --distribution os --env Dev --detach",
		"role create s -f " + sh.file("s.yaml", "{q: 'label.a:b', settings: [{key: k, value: v}]}") + " --detach",
		"api POST organizations/{org}/jobs/ -f " + sh.file("j.yaml", "{name: j, action: STOP_HOST}"),
		"api PUT organizations/{org}/environments/Dev/hosts/web2/applications/web -f " +
			sh.file("c.yaml", "services: [{name: nginx}]"),
		"api PUT organizations/{org}/webhooks/hook -f " +
			sh.file("h.yaml", "{headers: [{name: A}], parameters: [{name: b}], properties: [{name: c, jsonPath: $.c}]}"),
		"workflow create p -f " + sh.file("p.yaml", "stages: [{name: s/t, webhook: hook}]"),
		"api PUT organizations/{org}/notifications/chat -f " + sh.file("n.yaml", "notifiableViews: [{actionType: drift}]"),
	} {
		sh.ok(line)
	}

	return sh
}

// TestEveryFieldHasAnEffect changes each field of each type, in a directory and by an update. The change must be
// stored, or cause a warning or an error. An unknown field beside it must be refused.
func TestEveryFieldHasAnEffect(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: it writes every field")
	}

	t.Parallel()
	p := &fieldProbe{t: t}
	sh := newShell(t).fill().fillLists()
	var err error
	p.cl, err = client.New(client.Config{
		URL:      sh.env["MUSTER_SERVER"],
		User:     "admin",
		Password: "correct horse",
		Warn:     func([]string) { p.warned = true },
	})

	if err != nil {
		t.Fatal(err)
	}

	export, err := p.cl.ExportSite(t.Context(), "acme", client.WithUnmasked(true))
	if err != nil {
		t.Fatal(err)
	}

	for i, o := range export.Objects {
		if o.Unmasked != nil {
			export.Objects[i].Document = o.Unmasked
		}
	}

	for _, tree := range []**site.Tree{&p.local, &p.server} {
		if *tree, err = site.DecodeExport(t.Context(), "acme", export); err != nil {
			t.Fatal(err)
		}
	}

	// A site has workflows in place of these types, so only an update can change them.
	workflowParts := map[string]string{
		"orchestration":        "orchestrations/roll",
		"orchestrationhandler": "orchestrations/roll/handlers/on",
		"pipeline":             "pipelines/p",
		"job":                  "jobs/j",
	}

	for _, typ := range slices.Backward(spec.Types()) { // a change may break the objects that come later
		i := slices.IndexFunc(p.local.Objects, func(o *site.Object) bool {
			return o.Type.Name == typ.Name && !strings.HasSuffix(o.Path(), "web1")
		})
		if i >= 0 {
			p.path = p.local.Objects[i].Path()
			p.tryFields(p.local.Objects[i])
		} else if path, ok := workflowParts[typ.Name]; ok {
			p.path = path
			doc, err := ordered.DecodeObject([]byte(sh.ok("api GET organizations/{org}/" + path + " -o json")))
			if err != nil {
				t.Fatal(err)
			}

			p.tryFields(&site.Object{Type: typ, Doc: doc})
		} else if !typ.Local {
			t.Errorf("there is no %s: add one to fillLists", typ.Title)
		}
	}

	t.Logf("%d values", p.tried)
}

// fieldProbe changes fields of the objects of an organization.
type fieldProbe struct {
	t             *testing.T
	cl            *client.Client
	local, server *site.Tree
	path          string // of the object that is being changed
	warned        bool
	tried         int
}

func (p *fieldProbe) tryFields(o *site.Object) {
	original := o.Doc
	for _, l := range leavesOf(reflect.TypeOf(o.Type.New()).Elem(), nil, false) {
		name := o.Type.Title + " " + strings.Join(l.path, ".")
		last := l.path[len(l.path)-1]
		for _, value := range l.values {
			doc, _ := output.Parse(model.ToJSON(original)).(map[string]any)
			item := at(doc, l.path)
			if item == nil {
				p.t.Errorf("%s: its list is empty: add an item to fillLists", name)
				continue
			}

			if (len(l.path) == 1 && last == o.Type.NameField) ||
				string(model.ToJSON(item[last])) == string(model.ToJSON(value)) {
				continue
			}

			p.tried++
			item[last] = value
			o.Doc, _ = ordered.DecodeObject(model.ToJSON(doc))
			if !l.readOnly && p.isInSite(o, l.path[0]) && !p.folderNotices(o) {
				p.t.Errorf("%s: a directory that changes it to %v has no effect", name, value)
			}

			if !p.updateNotices(o, doc, l.path, value) {
				p.t.Errorf("%s: an update to %v has no effect", name, value)
			}

			item["ensured"] = "absent"
			if model.UnusedParts(reflect.TypeOf(o.Type.New()), model.ToJSON(doc)) == nil {
				p.t.Errorf("%s: an unknown field beside it is accepted", name)
			}
		}
	}

	o.Doc = original
}

// isInSite reports whether a site has a field of an object. It refuses computed fields, or reads them as children.
func (p *fieldProbe) isInSite(o *site.Object, field string) bool {
	return slices.Contains(p.local.Objects, o) && !slices.Contains(o.Type.Computed, field)
}

func (p *fieldProbe) folderNotices(o *site.Object) bool {
	local := p.local.Only(o.Path())
	server := p.server.Only(o.Path())
	return site.Compare(local, server) != nil
}

// updateNotices sends the field of the document in which the path begins.
func (p *fieldProbe) updateNotices(o *site.Object, doc map[string]any, path []string, value any) bool {
	op := client.Op{
		Name:   o.Type.Route + ".update",
		Params: map[string]string{"org": "acme"},
		Body:   map[string]any{path[0]: doc[path[0]]},
	}

	if o.Type.Single {
		op.Name = o.Type.Route + ".set"
		op.Body = doc
	}

	for parts := strings.Split(p.path, "/"); len(parts) > 1; parts = parts[2:] {
		all := spec.Types()
		op.Params[all[slices.IndexFunc(all, func(t model.Type) bool { return t.Path == parts[0] })].Param] = parts[1]
	}

	var raw json.RawMessage
	p.warned = false
	err := p.cl.Call(p.t.Context(), op, &raw)
	if _, stored := errors.AsType[*client.StoredError](err); !stored && err != nil &&
		model.CodeOf(err) != model.Invalid && model.CodeOf(err) != model.Conflict {
		p.t.Fatalf("%s: %v", op.Name, err)
	}

	if err != nil || p.warned {
		return true
	}

	stored, _ := output.Parse(raw).(map[string]any)
	return string(model.ToJSON(at(stored, path)[path[len(path)-1]])) == string(model.ToJSON(value))
}

func TestTypedUpdateEmptiesFields(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("host edit web1 --env Dev -f " + sh.file("h.yaml", "{labels: {a: b}, drift: enforce}"))
	cl, err := client.New(client.Config{URL: sh.env["MUSTER_SERVER"], User: "admin", Password: "correct horse"})
	if err != nil {
		t.Fatal(err)
	}

	host, err := cl.GetHost(t.Context(), "acme", "Dev", "web1")
	host.Labels = nil
	host.Drift = ""
	if err == nil {
		host, err = cl.UpdateHost(t.Context(), "acme", "Dev", "web1", host, client.Strict())
	}

	if err != nil || len(host.Labels) > 0 || host.Drift != "" {
		t.Errorf("%+v, %v", host, err)
	}

	file, err := cl.GetApplicationFile(t.Context(), "acme", "web", "motd")
	file.Owner = ""
	if err == nil {
		file, err = cl.UpdateApplicationFile(t.Context(), "acme", "web", "motd", file, client.Strict())
	}

	if err != nil || file.Owner != "" || file.Mode != "644" {
		t.Errorf("%+v, %v", file, err)
	}
}
