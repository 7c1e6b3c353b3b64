package api

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// isStrict reports whether the client asked, with the header Prefer, that a body be refused if part of it has no
// effect.
func isStrict(c *call) bool {
	return slices.ContainsFunc(c.req.Header.Values("Prefer"), func(v string) bool {
		return strings.Contains(v, spec.PreferStrict)
	})
}

// checkDocument validates the body's JSON. Fields that can have no effect cause a warning, because the published client
// sends such fields. They are an error only for a strict client.
func checkDocument(c *call, want jsontext.Kind) error {
	if err := checkJSON(c.body, want); err != nil {
		return err
	}

	unused := model.FindUnusedParts(c.route.Body.Type, c.body)
	if len(unused.Messages) > 0 && isStrict(c) {
		return &unused
	}

	c.addWarnings(unused.Messages)
	return nil
}

// warnOfUnappliedTypes adds a warning to the endpoints for those parts of an application that Muster stores but does
// not apply to hosts.
func warnOfUnappliedTypes(all map[string]endpoint) {
	for _, name := range []string{
		"applications.rpmmodules.create",
		"applications.rpmmodules.update",
		"applications.gits.create",
		"applications.gits.update",
	} {
		e := all[name]
		write := e.write
		e.write = func(c *call, tx *state.Tx, at scope) (any, error) {
			value, err := write(c, tx, at)
			if err == nil {
				c.addWarnings([]string{"hosts do not get the RPM modules and git repositories of an application: " +
					notBuiltPage + " says what to use"})
			}

			return value, err
		}

		all[name] = e
	}
}

// The limits for the warnings of one response. A proxy replaces a response whose header is too large by an error, even
// though the write has succeeded. By default, HAProxy accepts 101 fields and 15 KiB.
const (
	maxWarningHeaders = 50
	maxWarningBytes   = 8 << 10
)

// addWarnings adds a header for each warning that the response does not have yet. Beyond the limits, it adds one
// warning that says that others are missing.
func (c *call) addWarnings(warnings []string) {
	for _, warning := range warnings {
		added := c.header.Values(spec.HeaderWarning)
		warning = shorten(warning)
		if slices.Contains(added, warning) {
			continue
		}

		if len(added) >= maxWarningHeaders || len(strings.Join(added, ""))+len(warning) > maxWarningBytes {
			warning = "there are more warnings, which appear when you have fixed these"
		}

		if !slices.Contains(added, warning) {
			c.header.Add(spec.HeaderWarning, warning)
		}
	}
}

// checkIgnoredFields warns about fields in the body that the route ignores, if their values differ from result, which
// is the object as it is now stored. A client that sends a document back unchanged therefore sees no warning. For a
// strict client, it returns Invalid instead if another route could make the change.
func checkIgnoredFields(c *call, result any) error {
	ignored := c.route.IgnoredFields()
	if len(ignored) == 0 || result == nil || c.route.Response.Type != c.route.Body.Type {
		return nil
	}

	// With parts=true, the update also writes the fields that otherwise need a route of their own.
	if c.route.HasQuery("parts") && c.flag("parts", false) {
		ignored = slices.DeleteFunc(ignored, func(field spec.IgnoredField) bool { return field.Remedy != "" })
	}

	var sent, stored map[string]json.RawMessage
	_ = jsonv2.Unmarshal(c.body, &sent) // the write has decoded it
	for _, field := range ignored {
		if sent[field.Name] == nil {
			continue
		}

		if stored == nil {
			_ = json.Unmarshal(model.ToJSON(result), &stored) // it is an object
		}

		var sentValue, storedValue any

		// A missing field is nil.
		_ = json.Unmarshal(sent[field.Name], &sentValue)
		_ = json.Unmarshal(stored[field.Name], &storedValue)

		// Nothing was lost if the stored value has everything that the sent one specifies, apart from ids, versions and
		// masks.
		if describes(sentValue, storedValue) {
			continue
		}

		text := fmt.Sprintf("only the server sets %q, so the value that you sent is ignored", field.Name)

		// Remedy names the route or command that can change the field. Without one, only the server sets it.
		if field.Remedy != "" {
			text = fmt.Sprintf("an update does not change %q: leave the field out, and use %s, or muster apply",
				field.Name, field.Remedy)
		}

		// A strict client has asked, with the header Prefer, for an error if part of its body has no effect.
		if field.Remedy != "" && isStrict(c) {
			return model.Errorf(model.Invalid, "%s", text)
		}

		c.addWarnings([]string{text})
	}

	return nil
}

// describes reports whether a stored JSON value has everything that a sent one specifies. Ids, versions, masked values
// and the order of named items are ignored.
func describes(given, stored any) bool {
	switch given := given.(type) {
	case map[string]any:
		have, _ := stored.(map[string]any)
		for name, v := range given {
			if name != "uuid" && name != "version" && !describes(v, have[name]) {
				return false
			}
		}

		return true
	case []any:
		have, _ := stored.([]any)
		return slices.EqualFunc(sortedByName(given), sortedByName(have), describes)
	}

	isEmpty := func(v any) bool { return v == nil || reflect.ValueOf(v).IsZero() }
	return given == model.MaskText || given == stored || (isEmpty(given) && isEmpty(stored))
}

// sortedByName sorts a list of names, or of objects with names or keys.
func sortedByName(list []any) []any {
	nameOf := func(v any) string {
		if o, ok := v.(map[string]any); ok && o["name"] != nil {
			v = o["name"]
		} else if ok {
			v = o["key"]
		}

		name, _ := v.(string)
		return name
	}

	slices.SortStableFunc(list, func(a, b any) int { return strings.Compare(nameOf(a), nameOf(b)) })
	return list
}
