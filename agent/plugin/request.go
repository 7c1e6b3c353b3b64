package plugin

import (
	"encoding/json"
	"fmt"
	"path"
	"reflect"
	"strings"
	"unicode"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/jsonschema"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// request is the standard input of a plugin. It is empty for "describe" and for facts.
type request struct {
	Name       string         `json:"name,omitzero"`
	Ensure     string         `json:"ensure,omitzero"`
	Attributes resource.State `json:"attributes,omitzero"`
}

// checkName refuses resource names that are unsafe in a path or as an argument, so that plugins don't have to check
// them.
func checkName(name string) error {
	if name == "" || strings.ContainsAny(name[:1], "-.") || strings.Contains(name, "/") ||
		strings.ContainsFunc(name, unicode.IsControl) {
		return fmt.Errorf("rename the resource %.70q: a plugin gets no name that begins with - or a dot, or contains /", name)
	}

	return nil
}

// parseRequest validates the name and the desired attributes of a resource against the plugin's schema, and returns the
// request for the plugin. Strings are converted to the declared types first. A resource that should be absent needs
// valid values only, so it may omit required attributes.
func (d *Description) parseRequest(name string, want json.RawMessage) (r request, err error) {
	r = request{Name: name, Ensure: resource.Present}
	if err := checkName(name); err != nil {
		return r, err
	}

	if r.Attributes, err = parseObject(want, maxState, maxDepth); err != nil {
		return r, fmt.Errorf("the object of attributes: %w", err)
	}

	// "ensure" belongs to the protocol and not to the plugin's schema, so it moves to its own field.
	if ensure, ok := r.Attributes["ensure"]; ok {
		if r.Ensure, err = resource.Ensure(text(ensure), resource.Present, resource.Absent); err != nil {
			return r, err
		}

		delete(r.Attributes, "ensure")
	}

	for _, key := range d.Names() {
		if value, ok := r.Attributes[key]; ok && d.properties[key].ReadOnly {
			return r, fmt.Errorf("%s is readOnly: do not set it", key)
		} else if ok {
			r.Attributes[key] = d.properties[key].convert(value)
		}
	}

	if err := d.checkValues(r.Attributes); err != nil || r.Ensure == resource.Absent {
		return r, err
	}

	if err := new(jsonschema.Checker).Check(d.compiled, encode(r.Attributes)); err != nil {
		return r, fmt.Errorf("the resource does not match the schema: %w", err)
	}

	return r, nil
}

// convert parses a string value as JSON if the property's type is not string. Templates can produce only strings.
func (p *property) convert(value any) any {
	if s, ok := value.(string); ok && p.Type != nil && !strings.Contains(text(p.Type), "string") && json.Valid([]byte(s)) {
		if object, err := parseObject([]byte(`{"v":`+s+`}`), maxState, maxDepth); err == nil && len(object) == 1 {
			return object["v"]
		}
	}

	return value
}

// environment repeats the request as variables, for languages without JSON.
func (r request) environment() []string {
	env := []string{"MUSTER_NAME=" + r.Name, "MUSTER_ENSURE=" + r.Ensure}
	for name, value := range r.Attributes {
		env = append(env, "MUSTER_ATTR_"+name+"="+text(value))
	}

	return env
}

// compare returns how a state differs from a request.
func (d *Description) compare(r request, state resource.State) (diff resource.Diff) {
	if wanted := r.Ensure == resource.Present; state["present"] != wanted {
		diff.Add("present", wanted, !wanted)
	} else if wanted {
		if differs := state[resourcetype.Differs]; differs != nil {
			diff.Add(resourcetype.Differs, false, differs)
		}

		for name, value := range r.Attributes {
			if !d.properties[name].WriteOnly && !reflect.DeepEqual(value, state[name]) {
				diff.Add(name, d.redact(name, value), d.redact(name, state[name]))
			}
		}
	}

	return diff
}

// watched returns the paths to watch for a resource. Each may be a directory.
func (d *Description) watched(r request) (names []string) {
	pairs := []string{"{name}", r.Name}
	for name, value := range r.Attributes {
		pairs = append(pairs, "{"+name+"}", text(value))
	}

	for _, pattern := range d.Watch {
		if name := strings.NewReplacer(pairs...).Replace(pattern); sys.CheckPath(name) == nil {
			names = append(names, name, path.Join(name, sys.AnyEntry))
		}
	}

	return names
}

// mask removes the secret attributes of a request from a message of the plugin.
func (d *Description) mask(r request, message string) string {
	var secrets resourcetype.Secrets
	for name, value := range r.Attributes {
		if p := d.properties[name]; p != nil && p.Secret {
			secrets.Texts = append(secrets.Texts, text(value))
		}
	}

	return secrets.MaskText(message)
}
