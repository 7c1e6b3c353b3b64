package site

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
)

// labelPrefix starts the name of a host's label in model.OwnedFields.
const labelPrefix = "labels/"

// labels returns the labels of a host. It is empty for any other object.
func (o *Object) labels() *ordered.Object {
	if labels, ok := o.Doc.Get("labels").(*ordered.Object); ok && o.Type.Name == "host" {
		return labels
	}

	return ordered.New()
}

// fields returns the values in the object's document, apart from its name and settings. Each label is one field.
func (o *Object) fields() map[string]any {
	fields := o.Doc.Map()
	maps.DeleteFunc(fields, func(key string, _ any) bool {
		return key == o.Type.NameField || key == "settings" || key == "labels" || strings.HasPrefix(key, labelPrefix)
	})

	for key, value := range o.labels().Map() {
		fields[labelPrefix+key] = value
	}

	return fields
}

// declaredFields returns the fields of a site's object without earlier values, as if the site had created it.
func (o *Object) declaredFields() model.OwnedFields {
	declared := model.OwnedFields{}
	for name := range o.fields() {
		declared[name] = model.OwnedField{}
	}

	return declared
}

// claimFields is like claim for the fields of an object.
func (c *Comparison) claimFields(server, local *Object) {
	if local == nil {
		// A host with one of the site's machines stays as it is until that machine is destroyed.
		if server.Machine == nil || !c.owned[idIn(server.Machine)] {
			delete(c.next.Fields, idIn(server.Doc))
		}

		return
	}

	current := server.fields()
	owned := model.OwnedFields{}
	for name, declared := range local.fields() {
		if field, ok := c.claimField(server, name, current[name], declared); ok {
			owned[name] = field
		}
	}

	c.recordFields(local, owned)
}

// claimField returns the record of a declared field, and whether the site owns it. Anyone may claim a field with an
// edit that its removal would only undo. Other edits don't count, because they may need less permission than clearing.
func (c *Comparison) claimField(server *Object, name string, current, declared any) (model.OwnedField, bool) {
	id := idIn(server.Doc)
	mayClaim := c.mayChange(server) && c.mayDeploy(server)
	recorded, isRecorded := c.foreignFields[id][name] // from the site whose object is taken over
	if !isRecorded || !mayClaim {
		recorded, isRecorded = c.record.Fields[id][name]
	}

	earlier := server.earlierValue(name, current)
	isEdit := isFieldEdit(name, current, declared)
	switch {
	case isRecorded && (isEdit || !recorded.Stays):
		return model.OwnedField{Earlier: recorded.Earlier}, true
	case isEdit:
		return model.OwnedField{Earlier: earlier}, mayClaim || earlier != "" || IsEmpty(current)
	// An export's values count as the site's own. Its labels don't, because they usually come from enrollment.
	case mayClaim && len(c.request.Exported) > 0 && !strings.HasPrefix(name, labelPrefix):
		return model.OwnedField{}, true
	}

	return model.OwnedField{Earlier: earlier, Stays: earlier != ""}, mayClaim || isRecorded
}

// isFieldEdit reports whether a declared value changes a field.
func isFieldEdit(name string, current, declared any) bool {
	isNewLabel := current == nil && strings.HasPrefix(name, labelPrefix)
	return declared != nil && (isNewLabel || !matches(current, declared))
}

// earlierValue returns the current value of a field as model.OwnedField remembers it. Only hosts and the organization
// have earlier values, because other objects can have secrets in their fields, and a site's record isn't encrypted.
func (o *Object) earlierValue(name string, value any) string {
	isRemembered := o.Owner == nil || o.Type.Name == "host"
	isSet := value != nil && (!IsEmpty(value) || strings.HasPrefix(name, labelPrefix))
	if !isRemembered || !isSet || !o.isOwnField(name) {
		return ""
	}

	return string(model.ToJSON(value))
}

// recordFields notes the fields that the site owns in an object.
func (c *Comparison) recordFields(o *Object, fields model.OwnedFields) {
	delete(c.next.Fields, c.ids[o.home])
	if !o.Whole && (len(fields) > 0 || o.Type.Name == "host") {
		c.next.Fields[c.ids[o.home]] = fields
	}
}

// fieldsBeforeHotfix returns what the site's record would have if base were its last apply.
func (c *Comparison) fieldsBeforeHotfix(base, server *Tree) map[string]model.OwnedFields {
	all := map[string]model.OwnedFields{}
	inBase := base.byPath()
	for _, o := range server.Objects {
		if inBase[o.home] == nil {
			continue
		}

		// If the record lacks a label, the latest state has it without any edit from the site.
		id := idIn(o.Doc)
		earlier := model.OwnedFields{}
		if host, ok := state.Get[model.HostRow](c.org.Latest, id); ok {
			for key, value := range host.Labels {
				earlier[labelPrefix+key] = model.OwnedField{Earlier: string(model.ToJSON(value))}
			}
		}

		maps.Copy(earlier, c.record.Fields[id])
		all[id] = model.OwnedFields{}
		for name := range inBase[o.home].fields() {
			all[id][name] = model.OwnedField{Earlier: earlier[name].Earlier} // an earlier hotfix may have changed it
		}
	}

	return all
}

// withOmittedFields returns a copy of o in which each field that the site owns and omits has its earlier value, or else
// an explicit empty value. The site owns all fields of an object that it describes completely, and otherwise the fields
// that it has declared before. onServer has the server's objects by path.
func (c *Comparison) withOmittedFields(o *Object, onServer map[string]*Object) *Object {
	server := onServer[o.home]
	if server == nil {
		return o
	}

	owned := c.record.Fields[idIn(server.Doc)]
	if o.Whole {
		owned = server.declaredFields()
	} else if c.foreign.has(server) {
		owned = nil
	}

	out := *o
	out.Doc = o.Doc.Clone()
	c.restoreFields(&out, server, owned)
	if o.Type.Name == "host" {
		c.mergeLabels(&out, server, owned)
	}

	return &out
}

// restoreFields adds the owned fields that o omits to its document, apart from labels.
func (c *Comparison) restoreFields(o, server *Object, owned model.OwnedFields) {
	empty := spec.EmptyFields(reflect.TypeOf(o.Type.New()).Elem())
	if o.Type.Files {
		empty["files"] = []byte("[]")
		empty["parameters"] = []byte("[]")
	}

	for _, key := range slices.Sorted(maps.Keys(owned)) {
		emptyValue, err := ordered.Decode(empty[key])
		if err != nil || o.Doc.Has(key) {
			continue
		}

		current := server.Doc.Get(key)
		switch earlier := restoredValue(owned[key], current); {
		case !IsEmpty(earlier) && equal(earlier, current):
			c.warn("%s of %s is no longer in the site, but was set before the site declared it, so it stays: "+
				"to clear it, declare it as %s", key, o.Title(), empty[key])
		case earlier != nil:
			o.Doc.SetValueForKey(key, earlier)
		case !IsEmpty(current):
			o.Doc.SetValueForKey(key, emptyValue)
		}
	}
}

// mergeLabels replaces the labels of the site's host o with all the labels that the host should have.
func (c *Comparison) mergeLabels(o, server *Object, owned model.OwnedFields) {
	declared := o.labels()
	if IsEmpty(declared) && !IsEmpty(o.Doc.Get("labels")) {
		return // the endpoint refuses labels of the wrong type
	}

	labels := server.labels().Map()
	for name, field := range owned {
		if key, isLabel := strings.CutPrefix(name, labelPrefix); isLabel {
			labels[key] = restoredValue(field, labels[key])
		}
	}

	maps.Copy(labels, declared.Map())
	maps.DeleteFunc(labels, func(_ string, value any) bool { return value == nil })

	isExported := c.owned.has(server) && !c.recorded.has(server) && c.request.Hotfix == ""
	merged := ordered.New()
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		merged.SetValueForKey(key, labels[key])
		_, wasDeclared := owned[labelPrefix+key]
		if (wasDeclared || isExported) && !declared.Has(key) && equal(labels[key], server.labels().Get(key)) {
			c.warn("label %s of %s is not in the site, which did not add it, so it stays: to remove it, run "+
				"muster host label %s %[1]s-", key, o.Title(), model.ShellWord(o.fullName()))
		}
	}

	o.Doc.RemoveValueForKey("labels")
	if !equal(merged, server.labels()) {
		o.Doc.SetValueForKey("labels", merged)
	}
}

// restoredValue returns the value of a field that has left the site, or nil if it has none.
func restoredValue(field model.OwnedField, current any) any {
	if field.Stays {
		return current
	}

	value, err := ordered.Decode([]byte(field.Earlier))
	if err != nil {
		return nil
	}

	return value
}
