package drift

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// definitionOf returns the definition of a resource for a diff, without its secrets. It returns "" for nil.
func definitionOf(res model.Resource) string {
	switch r := res.(type) {
	case nil:
		return ""
	case *model.UserResource:
		if masked := *r; masked.Password != "" {
			masked.Password = lookup.MaskText
			res = &masked
		}
	case *model.Entry:
		d, _ := resourcetype.Get(r.Type)
		_, attributes := r.Apply()
		maps.DeleteFunc(attributes, func(name string, _ any) bool { return d.IsSecret(name) })
		masked := *r
		masked.Attributes = model.ToJSON(attributes)
		res = &masked
	}

	var b bytes.Buffer
	_ = json.Indent(&b, model.ToJSON(res), "", "  ") // it is valid JSON
	return b.String() + "\n"
}

func (p *Proposal) isMissing() bool {
	return string(p.observed["present"]) == "false" || string(p.observed["installed"]) == "false"
}

// editResource edits the declaration res in the application to match the values that the agent observed on the machine,
// in the way that suits its type. A resource that is missing on the machine is generally removed from the application.
// It returns an error if a value cannot be expressed in the declaration.
func (p *Proposal) editResource(res model.Resource) error {
	if e, ok := res.(*model.Entry); ok {
		return p.editEntry(e)
	}

	if tree := p.treeOf(res); tree != nil {
		return p.editTree(tree, res)
	}

	if p.isMissing() {
		p.remove(res)
		return nil
	}

	switch r := res.(type) {
	case *model.Service:
		return p.switchService(r)
	case *model.File:
		return p.editFile(r)
	case *model.Package:
		// The package is installed although it should be absent. An empty Ensure means present.
		if r.Absent() {
			r.Ensure = ""
			p.describe("make %s in application %s present instead of absent", p.noun(), p.app.Name)
			return nil
		}

		if r.Latest() && p.observed["version"] != nil {
			return errors.New(
				"the package is described as the latest, and a newer version is available: edit the application, reapply or waive")
		}
	case *model.Repository:
		r.Components = nil // The observed location includes the components.
	}

	return p.copyValues(resourcetype.Adoptable(res))
}

// copyValues decodes each observed value into the pointer that fields holds for its attribute. A nil entry means that
// the caller handles the attribute. An observed attribute without an entry is an error.
func (p *Proposal) copyValues(fields map[string]any) error {
	for _, name := range slices.Sorted(maps.Keys(p.observed)) {
		field, known := fields[name]
		if known && field == nil {
			continue
		}

		if !known || json.Unmarshal(p.observed[name], field) != nil {
			return errCannotDeclare(name)
		}

		p.describeValue(name)
	}

	return nil
}

func (p *Proposal) describeValue(name string) {
	p.describe("set %s of %s in application %s to %s",
		resourcetype.DeclaredAttribute(p.Drift.Type, name), p.noun(), p.app.Name, p.observed[name])
}

func errCannotDeclare(name string) error {
	return fmt.Errorf("the application cannot declare what the machine has as %.40q: edit it, reapply or waive",
		name)
}

// noun names the resource for messages, such as "file motd".
func (p *Proposal) noun() string { return resourcetype.Noun(p.Drift.Type) + " " + p.Drift.Title() }

// remove deletes a resource from the application.
func (p *Proposal) remove(res model.Resource) {
	doc := &p.app.Document
	ref := res.Ref()
	doc.Files = without(doc.Files, ref)
	doc.Directories = without(doc.Directories, ref)
	doc.Users = without(doc.Users, ref)
	doc.Groups = without(doc.Groups, ref)
	doc.Packages = without(doc.Packages, ref)
	doc.Repositories = without(doc.Repositories, ref)
	doc.Services = without(doc.Services, ref)
	doc.Entries = without(doc.Entries, ref)
	p.describe("remove %s from application %s; all its hosts get back what they had before it", p.noun(), p.app.Name)
}

func without[T any, P interface {
	*T
	model.Resource
}](list []T, ref model.ResourceRef) []T {
	return slices.DeleteFunc(list, func(res T) bool { return P(&res).Ref() == ref })
}

// switchService makes the desired state of a drifted service match the machine, by enabling or disabling it on this
// host only. The override sets both whether the service runs and whether it starts at boot. It follows the observed
// running state, so that the edit never starts or stops a service. If only the boot setting has drifted, it returns an
// error.
func (p *Proposal) switchService(s *model.Service) error {
	// ServiceOn returns the service with this host's override applied. Running is set only if the application declares it
	// separately from Enabled, and the host has no override yet. An override has one value for both, so it would erase
	// that distinction.
	if plan.ServiceOn(p.installation, s).Running != nil {
		return errors.New("the service states running apart from enabled, which one host cannot override: " +
			"edit the application, reapply or waive")
	}

	var running bool

	// The agent reports only the attributes that differ, so "running" is missing if only the boot setting has drifted.
	if json.Unmarshal(p.observed["running"], &running) != nil {
		return errors.New("a service is described as running and enabled, or as neither, so adopting would start or stop " +
			"it: reapply or waive")
	}

	old := plan.ServiceOn(p.installation, s).Enabled
	if old != nil && *old == running {
		return nil
	}

	words := "stopped, and not started at boot"
	p.service = "disable"
	if running {
		p.service = "enable"
		words = "running, and started at boot"
	}

	p.describe("describe %s as %s, on host %s only", p.noun(), words, p.Host.Name)
	p.addDiff(p.noun()+" of "+p.Host.Name, fmt.Sprintf("enabled: %s\n", model.ToJSON(old)),
		fmt.Sprintf("enabled: %t\n", running))
	return nil
}

// editEntry makes e, a drifted entry in the application's generic "resources" list, match the machine by copying the
// observed values into its attributes. A missing resource becomes "ensure: absent", or is removed if its type has no
// such attribute. It returns an error if a value cannot be declared safely.
func (p *Proposal) editEntry(e *model.Entry) error {
	// Apply has no effect on the machine here. It returns the attributes that a task for the entry would apply.
	_, attributes := e.Apply()
	old := *e
	if p.isMissing() && !canDeclare(e, attributes, "ensure") {
		p.remove(e)
		return nil
	}

	// Convert the report to the attributes that an entry declares, such as "ensure: absent" for a missing resource.
	p.translateObserved(e.Type)
	for _, name := range slices.Sorted(maps.Keys(p.observed)) {
		if err := p.checkAttribute(e, attributes, name); err != nil {
			return err
		}

		isTemplate := slices.ContainsFunc(old.Templates(), func(t model.EntryTemplate) bool { return t.Attribute == name })
		if isTemplate {
			if err := p.editTemplatedAttribute(attributes, name); err != nil {
				return err
			}

			continue
		}

		attributes[name] = p.observed[name]
		p.describeValue(name)

		// A value from the machine must never be evaluated as a template.
		if looksLikeTemplate(name, p.observed[name]) {
			e.Verbatim = true
		}
	}

	e.Attributes = model.ToJSON(attributes)

	// Verbatim applies to the whole entry, so it would also disable the entry's real templates.
	if e.Verbatim && len(old.Templates()) > 0 {
		return errors.New("a value of the machine would be read as template code: edit the application")
	}

	if e.Ref() != old.Ref() {
		return errors.New("the values of the machine would make it another resource: edit the application")
	}

	return nil
}

// translateObserved renames the observed values that an entry declares under a different attribute.
func (p *Proposal) translateObserved(resourceType string) {
	if p.isMissing() {
		p.observed = map[string]json.RawMessage{"ensure": model.ToJSON("absent")}
	} else if p.observed["present"] != nil {
		delete(p.observed, "present")
		p.observed["ensure"] = model.ToJSON("present")
	}

	// For a timer, "enabled" also determines whether it runs.
	if running := p.observed["running"]; running != nil && resourceType == "timers" {
		delete(p.observed, "running")
		p.observed["enabled"] = running
	}
}

// checkAttribute returns an error if the observed value of the attribute name must not be copied into e. attributes
// holds the decoded attributes of e.
func (p *Proposal) checkAttribute(e *model.Entry, attributes map[string]any, name string) error {
	definition, builtIn := resourcetype.Get(e.Type)
	if builtIn && name == "edits" {
		return errors.New("its files were edited on the machine: bring the edits into its source, reapply or waive")
	}

	isProtected := definition.IsSecret(name) || (builtIn && isInstruction(name))
	if isProtected || !canDeclare(e, attributes, name) || string(p.observed[name]) == "null" {
		return errCannotDeclare(name)
	}

	isAddress := name == "url" || name == "source"
	if isAddress && slices.ContainsFunc(slices.Collect(maps.Keys(attributes)), definition.IsSecret) {
		return fmt.Errorf("all hosts would send their credentials to the %s that this machine names: edit the application",
			name)
	}

	return nil
}

// canDeclare reports whether e can have the attribute name: attributes already contains it, or the entry's built-in
// resource type defines it.
func canDeclare(e *model.Entry, attributes map[string]any, name string) bool {
	definition, builtIn := resourcetype.Get(e.Type)
	return attributes[name] != nil || (builtIn && hasAttribute(definition, name))
}

// looksLikeTemplate reports whether value would be treated as a template if an entry had it as the attribute name.
func looksLikeTemplate(name string, value json.RawMessage) bool {
	entry := model.Entry{Attributes: model.ToJSON(map[string]any{name: value})}
	return len(entry.Templates()) > 0
}

// isInstruction reports whether an attribute of a built-in resource type controls how the resource is applied, as
// opposed to describing its state. Agents never report such attributes, so one can only come from a forged report.
func isInstruction(name string) bool {
	return slices.Contains([]string{"validate", "force", "create", "after", "before",
		"knownHosts", "username", "maxSize", "depth"}, name)
}

// hasAttribute reports whether a built-in resource type has an attribute.
func hasAttribute(d resourcetype.Definition, name string) bool {
	return slices.ContainsFunc(reflect.VisibleFields(reflect.TypeOf(d.New()).Elem()), func(f reflect.StructField) bool {
		return strings.HasPrefix(f.Tag.Get("json")+",", name+",")
	})
}

// editTemplatedAttribute carries an observed value into the template of an attribute, or into its settings.
func (p *Proposal) editTemplatedAttribute(attributes map[string]any, name string) error {
	template, ok := attributes[name].(string)
	if !ok {
		return fmt.Errorf("%.40q has templates inside a list or an object: edit the application or its settings", name)
	}

	var found string
	if json.Unmarshal(p.observed[name], &found) != nil { // a template may stand for a number or a boolean
		found = string(p.observed[name])
	}

	public := func(o model.Owner, secret bool) bool { return !secret && p.See(o, false) }
	text, err := p.carry(p.templateOf(template, freemarker.Options{Start: "${", End: "}"}, public), found)
	attributes[name] = text
	if text != template {
		p.describe("edit the template of %s of %s in application %s", name, p.noun(), p.app.Name)
	}

	return err
}
