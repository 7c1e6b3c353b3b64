package coretest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SiteEdit is an edit of a site's directory, written as the single request that would have the same effect.
type SiteEdit struct {
	Method  string         `json:"method"` // GET only declares an existing object or setting
	Path    string         `json:"path"`
	Body    map[string]any `json:"body,omitempty"`
	Content []byte         `json:"content,omitempty"` // of an upload
}

// DeclareSite lets a test describe only how a site changes. If body is a request to apply a site that has a list of
// SiteEdit in "writes", the result is the real request. It declares what the site owns in r, with those edits, and the
// site owns whatever they delete. With "fromExport", it also owns the settings that they change, so it adopts none. Any
// other body is returned unchanged.
func DeclareSite(r state.Reader, requestPath, body string) string {
	var req struct {
		model.SiteRequest
		Writes     *[]SiteEdit
		FromExport bool
	}

	orgPath, _, isApply := strings.Cut(strings.Replace(requestPath, "/_compare", "/_apply", 1), "/_apply")
	if !isApply || json.Unmarshal([]byte(body), &req) != nil || req.Writes == nil {
		return body
	}

	org, err := lookup.OrganizationByName(r, path.Base(orgPath))
	if err != nil {
		return body
	}

	if env, err := lookup.ByName[model.EnvironmentRow](r, org.ID, req.Hotfix); err == nil {
		r = revision.Head(r, revision.TrackOf(r, env.ID))
	}

	// A hotfix claims nothing, so it can declare everything.
	d := &declaration{request: req.SiteRequest, isFromExport: req.FromExport}
	d.owns = func(id string) bool { return req.Hotfix != "" || lookup.SiteOf(r, org.ID, id) == req.Site }
	top := d.read(r, org)
	if req.Hotfix != "" {
		d.request.Before = top.encode("")
	}

	for _, edit := range *req.Writes {
		target, _, _ := strings.Cut(strings.TrimPrefix(edit.Path, orgPath), "?")
		d.edit(top, strings.FieldsFunc(target, func(c rune) bool { return c == '/' }), edit)
	}

	d.request.Objects = top.encode("")
	return string(model.ToJSON(d.request))
}

type declaration struct {
	request      model.SiteRequest
	owns         func(id string) bool
	isFromExport bool
}

// declared is an object that a site may declare.
type declared struct {
	model.SiteObject
	ids        []string // of the object, and of the parts that are deleted with it
	isDeclared bool
	doc        map[string]any
	stored     []*model.SettingRow
	children   []*declared
}

func (d *declaration) read(r state.Reader, org *model.OrganizationRow) *declared {
	add := func(owner *declared, typeName, name, id string, doc any) *declared {
		o := owner.child(typeName, name)
		o.ids = []string{id}
		o.isDeclared = d.owns(id)
		o.stored = lookup.SettingRows(r, id)
		_ = json.Unmarshal(model.ToJSON(doc), &o.doc) // every document is an object
		for _, key := range []string{"settings", "isolated", "uuid", "version", "organization"} {
			delete(o.doc, key)
		}

		for _, row := range o.stored {
			if d.owns(row.ID) {
				o.keep(row)
			}
		}

		return o
	}

	show := lookup.Show{Obfuscate: true}
	top := add(&declared{}, "organization", "", org.ID, struct{}{})
	top.isDeclared = true
	for _, app := range lookup.All[model.ApplicationRow](r, org.ID) {
		o := add(top, "application", app.Name, app.ID, document.Application(r, app, show))
		parts := model.ObjectsOf(app.ID)
		o.ids = slices.Concat(o.ids, state.Keys[model.RpmModuleRow](r, parts), state.Keys[model.GitRow](r, parts))
	}

	for _, role := range lookup.All[model.RoleRow](r, org.ID) {
		add(top, "role", role.Name, role.ID, document.Role(r, role, show))
	}

	for _, env := range lookup.All[model.EnvironmentRow](r, org.ID) {
		add(top, "environment", env.Name, env.ID, document.Environment(r, env, show))
	}

	hosts := state.List[model.HostRow](r, model.HostsOfOrganization(org.ID))
	for _, h := range lookup.SortedByName(hosts, func(h *model.HostRow) string { return h.Name }) {
		env := top.child("environment", path.Dir(lookup.HostPath(r, h)))
		host := add(env, "host", h.Name, h.ID, map[string]any{"labels": h.Labels})
		machine, hasMachine := state.Get[model.MachineRow](r, h.ID)
		host.Machine = hasMachine && d.owns(machine.ID)
		if attached, platform, err := lookup.PlatformOf(r, org.ID, h.ID); err == nil {
			add(host, "platformcontext", platform.Name, attached.ID, struct{}{})
		}

		for _, installed := range lookup.Installations(r, org.ID, h.ID) {
			if !installed.ByRole {
				add(host, "context", lookup.ApplicationName(r, installed.AppID), installed.ID, struct{}{})
			}
		}
	}

	return top
}

// child returns a child of the object, after adding it if necessary.
func (o *declared) child(typeName, name string) *declared {
	for _, child := range o.children {
		if child.Type == typeName && child.Name == name {
			return child
		}
	}

	child := &declared{isDeclared: true, doc: map[string]any{}}
	child.SiteObject = model.SiteObject{Type: typeName, Name: name, Files: map[string]string{}}
	o.children = append(o.children, child)
	return child
}

// keep declares a stored setting. Without a value, it equals whatever the server has.
func (o *declared) keep(row *model.SettingRow) {
	o.isDeclared = true
	o.put("settings", row.Name, map[string]any{
		"key":       row.Name,
		"add":       row.Add,
		"link":      row.Link,
		"property":  row.Property,
		"hosts":     row.Hosts,
		"publicKey": row.PublicKey,
		"sealed":    row.Sealed,
	})
}

// put adds or updates the named item of a list, or removes it if item is nil.
func (o *declared) put(list, name string, item map[string]any) {
	all, _ := o.doc[list].([]any)
	i := slices.IndexFunc(all, func(other any) bool { return nameOf(other.(map[string]any)) == name })
	switch {
	case item == nil && i >= 0:
		all = slices.Delete(all, i, i+1)
	case item == nil:
	case i < 0:
		all = append(all, item)
	case list == "settings":
		all[i] = item
	default:
		maps.Copy(all[i].(map[string]any), item)
	}

	o.doc[list] = all
}

func nameOf(doc map[string]any) string {
	name, _ := cmp.Or(doc["name"], doc["key"], doc["application"]).(string)
	return name
}

// edit makes an edit whose path continues with rest below o.
func (d *declaration) edit(o *declared, rest []string, edit SiteEdit) {
	o.isDeclared = true
	if len(rest) == 0 {
		o.update(edit)
		return
	}

	if len(rest) == 1 {
		rest = append(rest, nameOf(edit.Body))
	}

	types := model.Types()
	i := slices.IndexFunc(types, func(t model.Type) bool { return t.Owner == o.Type && t.Path == rest[0] })
	switch {
	case i >= 0 && len(rest) == 2 && edit.Method == http.MethodDelete:
		child := o.child(types[i].Name, rest[1])
		d.own(child.ids...)
		o.children = slices.DeleteFunc(o.children, func(other *declared) bool { return other == child })
	case i >= 0:
		d.edit(o.child(types[i].Name, rest[1]), rest[2:], edit)
	case rest[0] == "instance" && edit.Method == http.MethodDelete:
		o.Machine = false
		d.request.Destroy = append(d.request.Destroy, o.Name)
	case rest[0] == "instance":
		o.Machine = true
	case rest[0] == "settings":
		d.editSettings(o, rest[1], edit)
	case len(rest) == 3: // files/NAME/content
		o.Files["files/"+rest[1]] = state.Digest(edit.Content)
		d.request.Contents = append(d.request.Contents, append([]byte{}, edit.Content...))
	default:
		o.put(rest[0], rest[1], edit.Body)
	}
}

// own makes the site the owner of objects and settings, as an export does.
func (d *declaration) own(ids ...string) {
	d.request.Exported = append(d.request.Exported, slices.DeleteFunc(ids, d.owns)...)
}

func (d *declaration) editSettings(o *declared, key string, edit SiteEdit) {
	if settings, isBulk := edit.Body["newOrUpdatedSettings"].([]any); isBulk {
		for _, setting := range settings {
			d.putSetting(o, nameOf(setting.(map[string]any)), setting.(map[string]any))
		}

		return
	}

	d.putSetting(o, key, edit.Body)
	switch i := o.indexOfStored(key); {
	case edit.Body != nil:
		edit.Body["key"] = key
	case i >= 0 && edit.Method == http.MethodGet:
		o.keep(o.stored[i])
	case i >= 0:
		d.own(o.stored[i].ID)
	}
}

func (d *declaration) putSetting(o *declared, key string, setting map[string]any) {
	o.put("settings", key, setting)
	if i := o.indexOfStored(key); i >= 0 && d.isFromExport {
		d.own(o.stored[i].ID)
	}
}

// indexOfStored returns the index of a setting in o.stored, or -1.
func (o *declared) indexOfStored(key string) int {
	return slices.IndexFunc(o.stored, func(row *model.SettingRow) bool { return row.Name == key })
}

// update copies the fields of a request that creates or updates the object.
func (o *declared) update(edit SiteEdit) {
	keepsParts := edit.Method == http.MethodPut && !strings.Contains(edit.Path, "parts=true")
	for key, value := range edit.Body {
		switch {
		case key == "name" && value != o.Name:
			o.RenamedFrom = o.Name
			o.Name = fmt.Sprint(value)
		case key == "platform":
			o.child("platformcontext", fmt.Sprint(value))
		case !keepsParts || (key != "files" && key != "parameters"):
			o.doc[key] = value
		}
	}
}

// encode returns the object and its descendants, if the site declares any of them. owner is the name of its owner.
func (o *declared) encode(owner string) (objects []model.SiteObject) {
	parameters, _ := o.doc["parameters"].([]any)
	for _, parameter := range parameters {
		parameter.(map[string]any)["name"] = nameOf(parameter.(map[string]any))
	}

	encoded := o.SiteObject
	encoded.Name = path.Join(owner, o.Name)
	encoded.Document = model.ToJSON(o.doc)
	encoded.Files = maps.Clone(o.Files)
	for _, t := range model.Types() {
		for _, child := range o.children {
			if child.Type == t.Name {
				objects = append(objects, child.encode(encoded.Name)...)
			}
		}
	}

	if !o.isDeclared && objects == nil {
		return nil
	}

	return append([]model.SiteObject{encoded}, objects...)
}
