package model

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
	"github.com/muster-hq/muster/internal/typo"
)

// Entry is an element of an application's "resources" list, which holds the resources of plugins and of all types that
// don't have a list of their own.
type Entry struct {
	// Type is the resource type as shown by `muster app schema`, or `plugin.NAME`. It is required.
	Type string `json:"collection"`
	// Name is the name that plans, drift reports and handlers use. YAML derives it from the attributes, unless it
	// appears on the host. It is required in JSON.
	Name string `json:"name"`
	// Attributes is the object of attributes that `muster app schema` describes. Its strings are templates.
	Attributes json.RawMessage `json:"attributes"`
	// Verbatim is whether to use the strings unchanged instead of rendering them as templates.
	Verbatim bool `json:"verbatim"`
	// Place is when the resource is applied: `before-packages`, `before-files`, `before-services` or `after-services`.
	// The default depends on the type.
	Place Place `json:"place"`
	// Restart is whether to restart the application's services when the resource changes. The default is true only for
	// `lines`, `blocks`, `ini`, `links`, `archives`, `git` and `virtualenvs`.
	Restart *bool `json:"restart"`
	Handling
	Declaration

	preserved
	known knownRef
}

// knownRef is the result of Entry.Ref for an expanded entry. Finding it decodes the attributes, and planning asks
// often.
type knownRef struct {
	ref        ResourceRef
	attributes json.RawMessage // a copy of the entry may get others
}

// Place says when an entry is applied. Entries with the same place are applied in the order of their list.
type Place string

// The places, in their order.
const (
	BeforePackages Place = "before-packages" // after groups and users
	BeforeFiles    Place = "before-files"
	BeforeServices Place = "before-services"
	AfterServices  Place = "after-services"
)

// Limits of entries.
const (
	MaxEntries        = 1000     // per application
	MaxAttributeBytes = 64 << 10 // size of an entry's attributes as JSON, before and after rendering
	maxEntryID        = 1024     // bytes
)

// IsEntryType reports whether the resources of a type are entries.
func IsEntryType(name string) bool {
	return ListOf(name) == "" && resourcetype.Has(name)
}

// ListOf returns the field of an application that lists only the resources of one type, or "".
func ListOf(name string) string {
	switch name {
	case TypeRepositories, "repositories":
		return "repositories"
	case TypeFiles, TypeDirectories, TypePackages, TypeServices, TypeUsers, TypeGroups:
		return name
	}

	return ""
}

// Ref implements Resource. The key is the id on the machine.
func (e *Entry) Ref() ResourceRef {
	if e.binding.Expanded && e.known.ref.Type == e.Type && e.known.ref.Name == e.Name &&
		bytes.Equal(e.known.attributes, e.Attributes) {
		return e.known.ref
	}

	name := e.Name
	if e.binding.Each != "" {
		name = plainName(name)
	}

	if d, ok := resourcetype.Get(e.Type); ok {
		return ResourceRef{e.Type, d.IDOf(name, e.Attributes), e.Name}
	}

	return ResourceRef{e.Type, name, e.Name}
}

// Apply implements Resource. Templates are not rendered yet.
func (e *Entry) Apply() (string, map[string]any) {
	want := e.attributes()
	verb := "Configure "
	if want["ensure"] == "absent" {
		verb = "Remove "
	}

	return verb + e.Ref().Label(), want
}

func (e *Entry) attributes() map[string]any {
	given, _ := resourcetype.ParseObject(e.Attributes) // Validate has checked them
	return given
}

// Placed returns when the entry is applied: its Place field, or else the default for its resource type.
func (e *Entry) Placed() Place {
	d, _ := resourcetype.Get(e.Type)
	return cmp.Or(e.Place, Place(d.Place), BeforeServices)
}

// Restarts reports whether the services of the application restart when the entry changes the machine.
func (e *Entry) Restarts() bool {
	if e.Restart != nil {
		return *e.Restart
	}

	return slices.Contains([]string{"lines", "blocks", "ini", "links"}, e.Type) || resourcetype.HoldsCode(e.Type)
}

// EditedFile returns the path of the file of which the entry describes a part, or "".
func (e *Entry) EditedFile() string {
	switch e.Type {
	case "lines", "blocks", "ini":
		return e.path()
	case "hosts":
		return cmp.Or(e.path(), "/etc/hosts")
	case "mounts":
		if e.attributes()["persist"] != false {
			return "/etc/fstab"
		}
	case "hostname":
		return "/etc/hostname"
	}

	return ""
}

func (e *Entry) path() string {
	text, _ := e.attributes()["path"].(string)
	return text
}

// EntryTemplate is a string of an entry that is rendered for each host.
type EntryTemplate struct {
	Attribute string // which is or contains the text
	Text      string
}

// Templates returns the strings that are templates, by attribute.
func (e *Entry) Templates() (out []EntryTemplate) {
	if e.Verbatim {
		return nil
	}

	given := e.attributes()
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if e.IsData(name) {
			continue
		}

		resourcetype.MapTexts(given[name], func(text string) any {
			if resourcetype.IsTemplate(text) {
				out = append(out, EntryTemplate{name, text})
			}

			return nil
		})
	}

	return out
}

// IsData reports whether an attribute is not rendered: it is a script, or Expand has evaluated it already.
func (e *Entry) IsData(attribute string) bool {
	if !e.binding.Expanded && e.Type != resourcetype.Commands && e.Type != resourcetype.Containers {
		return false
	}

	d, _ := resourcetype.Get(e.Type)
	return d.IsScript(attribute) || (e.binding.Expanded && d.IsID(attribute))
}

// Label names the entry in errors: `resource "links/current"`.
func (e *Entry) Label() string { return fmt.Sprintf("resource %.200q", e.Type+"/"+e.Name) }

// Entry returns an entry by TYPE/NAME, or nil.
func (a *Application) Entry(name string) *Entry {
	kind, name, _ := strings.Cut(name, "/")
	return find(a.Entries, func(e *Entry) bool { return e.Type == kind && e.Name == name })
}

func (a *Application) appendEntries(out []Resource, place Place) []Resource {
	for i := range a.Entries {
		if a.Entries[i].Placed() == place {
			out = append(out, &a.Entries[i])
		}
	}

	return out
}

func (e *Entry) validate(c *checker) {
	c.checkAt("name", CheckName("resource", e.Name))
	c.unique("name", "resource", e.Type+"/"+e.Name)
	if err := e.check(); err != nil {
		c.failAt(FieldAtFault(err), "%s: %v", e.Label(), err)
		return
	}

	c.unique("", resourcetype.Noun(e.Type), e.Ref().Key)
	if e.Type == "links" {
		c.unique("attributes.path", "path", path.Clean(e.path()))
	}
}

// check returns the first problem with the entry's resource type, fields or attributes.
func (e *Entry) check() error {
	if err := e.checkType(); err != nil {
		return err
	}

	if err := e.checkFields(); err != nil {
		return err
	}

	return InField("attributes", e.checkAttributes())
}

// checkShape does the checks that are possible while the entry's ID is still a template.
func (e *Entry) checkShape() error {
	if err := e.checkFields(); err != nil {
		return err
	}

	definition, _ := resourcetype.Get(e.Type)
	return InField("attributes", definition.CheckShape(e.attributes()))
}

var pluginType = pattern.Lazy(`^plugin\.[a-z][a-z0-9_-]{0,62}$`)

func (e *Entry) checkType() error {
	if _, ok := resourcetype.Get(e.Type); ok || pluginType().MatchString(e.Type) {
		return nil
	}

	if list := ListOf(e.Type); list != "" {
		return fmt.Errorf("%s have a list of their own: move it from \"resources\" to %q", list, list)
	}

	known := slicesx.Map(resourcetype.List(), func(d resourcetype.Definition) string { return d.Name })

	if near := typo.Nearest(fmt.Sprintf("%.40s", e.Type), known); near != "" {
		return fmt.Errorf("there is no collection %.40q: did you mean %q?", e.Type, near)
	}

	return fmt.Errorf("there is no collection %.80q: use %s, or plugin.NAME with a name in small letters",
		e.Type, strings.Join(known, ", "))
}

// checkFields refuses unknown fields. They are usually attributes in the wrong place, which must not be ignored.
func (e *Entry) checkFields() error {
	known := slicesx.Map(fieldsOf(nil, reflect.ValueOf(e).Elem()), func(f field) string { return f.name })

	for _, name := range slices.Sorted(maps.Keys(e.fields)) {
		if !slices.Contains(known, name) {
			return fmt.Errorf("there is no field %.40q: move it into \"attributes\", or use one of %s",
				name, strings.Join(known, ", "))
		}
	}

	if e.Place == AfterServices && e.Restart != nil && *e.Restart {
		return InvalidAt("restart", "restart has no effect with place %s: restart the service in a handler", AfterServices)
	}

	if e.Type == resourcetype.Commands {
		return InField("attributes", resourcetype.CheckOnce(e.attributes()))
	}

	return nil
}

// checkAttributes returns the first problem with the attributes of an entry in an application's generic "resources"
// list. For a plugin it checks only the general limits, because the server doesn't know a plugin's attributes. For a
// built-in type it also checks them against the type's definition.
func (e *Entry) checkAttributes() error {
	if len(e.Attributes) > MaxAttributeBytes {
		return fmt.Errorf("the attributes have %d bytes, but the maximum is %d: use a file",
			len(e.Attributes), MaxAttributeBytes)
	}

	attributes, err := resourcetype.ParseObject(e.Attributes)
	definition, builtIn := resourcetype.Get(e.Type)
	id := e.Ref().Key
	switch {
	case err != nil:
		return err
	case attributes[resourcetype.SecretsMember] != nil:
		return errors.New("the attribute " + resourcetype.SecretsMember + " is reserved: choose another name")
	case len(id) > maxEntryID:
		return fmt.Errorf("the attributes that identify it have %d bytes, but the maximum is %d", len(id), maxEntryID)
	case !builtIn:
		return nil
	}

	// Tell the definition which attributes are templates, because their values aren't known yet.
	templated := slicesx.Map(e.Templates(), func(t EntryTemplate) string { return t.Attribute })
	return definition.Check(id, attributes, slices.Compact(templated))
}

// validateEntries checks each entry's place, and that no entry would undo another resource. Call it after the other
// resources have been validated, because it looks up their paths in c.
func (a *Application) validateEntries(c *checker) {
	for i := range a.Entries {
		e := &a.Entries[i]
		if !slices.Contains(places(), e.Placed()) {
			c.failAt(ItemPath("resources", i)+".place",
				"%s: place is %.40q: use %s, %s, %s or %s", e.Label(), e.Place, BeforePackages,
				BeforeFiles, BeforeServices, AfterServices)
		}

		if file := e.EditedFile(); file != "" && c.seen[[2]string{"path", file}] {
			c.failAt(ItemPath("resources", i),
				"%s edits %s, which the application also describes as a whole, so each would undo the other: keep one",
				e.Label(), file)
		}
	}

	if len(a.Entries) > 0 {
		f := a.Footprint()
		if overlap := f.Overlap(f); overlap != nil {
			c.failAt(a.pathOfEntry(overlap.entry), "%s", overlap.Reason)
		}
	}
}

// pathOfEntry returns the path of one of the application's entries, or "" for nil.
func (a *Application) pathOfEntry(e *Entry) string {
	for i := range a.Entries {
		if &a.Entries[i] == e {
			return ItemPath("resources", i)
		}
	}

	return ""
}

// WithLabel returns an agent's error about the resource, with the resource's label in place of a key that only makes it
// unique, such as migrate#d5566faf.
func (r ResourceRef) WithLabel(text string) string {
	noun, rest, ok := strings.Cut(text, " "+r.Key+": ")
	startsWithKey := ok && !strings.ContainsAny(noun, ":\n")
	if !startsWithKey || !IsEntryType(r.Type) || !strings.Contains(r.Key, "#") {
		return text
	}

	return r.Label() + ": " + rest
}

// Label names a resource as people know it on the machine, such as "file /etc/motd" or "INI key Port in /etc/app.ini".
// It omits the parts of the key that only make it unique.
func (r ResourceRef) Label() string {
	noun := resourcetype.Noun(r.Type)
	if !IsEntryType(r.Type) {
		return noun + " " + r.Key
	}

	place, detail, _ := strings.Cut(r.Key, "#")
	switch r.Type {
	case resourcetype.Commands: // a name that is derived from the script ends with the same digest as the key
		return noun + " " + strings.TrimSuffix(cmp.Or(r.Name, place), "-"+detail)
	case resourcetype.Playbooks:
		return noun + " " + place
	case "cron":
		return noun + " " + cmp.Or(r.Name, detail)
	case "ini":
		_, key, _ := strings.Cut(detail, "#")
		return noun + " " + key + " in " + place
	case "blocks":
		return noun + " " + detail + " in " + place
	case "lines", "archives":
		return noun + " in " + place
	case "sshkeys":
		return "SSH keys of " + place
	case resourcetype.PermissionsName:
		return "permissions of " + place
	case "selinux":
		return "SELinux " + place + " " + detail
	case "hostname", "timezone":
		return noun
	}

	return noun + " " + r.Key
}
