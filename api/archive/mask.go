package archive

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Mask replaces a secret in a document (docs/reference/api-contract.md, section 1.3).
const Mask = "********"

// MaskedFields returns the paths of the masked secrets in a decoded JSON value, such as "token", "settings/port" or
// "headers/Authorization". at is the path of v itself.
func MaskedFields(at string, v any) (names []string) {
	switch v := v.(type) {
	case string:
		if v == Mask || strings.Contains(v, ":"+Mask+"@") { // a password in a URL
			return []string{strings.TrimSuffix(at, "/value")}
		}
	case []any:
		for i, item := range v {
			names = append(names, MaskedFields(at+"/"+ItemName(item, i), item)...)
		}
	case *ordered.Object:
		for _, key := range v.Keys() {
			names = append(names, MaskedFields(strings.TrimPrefix(at+"/"+key, "/"), v.Get(key))...)
		}
	}

	return names
}

// ItemName returns the path segment that identifies a list item: its name, or else its key, or else its index.
func ItemName(item any, index int) string {
	if o, ok := item.(*ordered.Object); ok {
		for _, field := range []string{"name", "key"} {
			if name, ok := o.Get(field).(string); ok {
				return name
			}
		}
	}

	return strconv.Itoa(index)
}

// WithoutMasks returns a deep copy of v without the fields and list items that equal Mask. Use it before creating an
// object, because the mask would otherwise be stored as the secret.
func WithoutMasks(v any) any {
	switch v := v.(type) {
	case []any:
		out := make([]any, 0, len(v))
		for _, item := range v {
			if item != Mask {
				out = append(out, WithoutMasks(item))
			}
		}

		return out
	case *ordered.Object:
		out := ordered.New()
		for _, key := range v.Keys() {
			if item := v.Get(key); item != Mask {
				out.SetValueForKey(key, WithoutMasks(item))
			}
		}

		return out
	}

	return v
}

// RenameOrganization changes the organization's name in links of settings and in the input of a job.
func RenameOrganization(t model.Type, doc *ordered.Object, from, to string) {
	follow := func(o *ordered.Object, key string) {
		if text, ok := o.Get(key).(string); ok {
			if rest, ok := strings.CutPrefix(strings.TrimPrefix(text, "/"), "organizations/"+from+"/"); ok {
				o.SetValueForKey(key, "organizations/"+to+"/"+rest)
			}
		}
	}

	if t.Name == "job" {
		follow(doc, "input")
	}

	settings, _ := doc.Get("settings").([]any)
	for _, s := range settings {
		if s, ok := s.(*ordered.Object); ok {
			follow(s, "link")
		}
	}
}

// Pause modifies the document of a job, webhook or notification channel so that it is created inactive. This keeps a
// copy of an organization from acting alongside the original. Pause reports whether it changed doc, which it only does
// if the object would have been active.
func Pause(t model.Type, doc *ordered.Object) bool {
	pauseField := "paused"
	pausedValue := any(true)
	events, _ := doc.Get("events").([]any)
	views, _ := doc.Get("notifiableViews").([]any)
	isActive := func(v any) bool {
		o, ok := v.(*ordered.Object)
		return ok && o.Get("active") == true
	}

	switch {
	case t.Name == "job":
		pauseField = "enabled"
		pausedValue = false
	// These are only active if they subscribe to something. They use the default field.
	case t.Name == "webhook" && len(events) > 0, t.Name == "notification" && slices.ContainsFunc(views, isActive):
	default:
		return false
	}

	// Compare as text, so that the string "true" counts like the boolean.
	if fmt.Sprint(doc.Get(pauseField)) == fmt.Sprint(pausedValue) {
		return false
	}

	doc.SetValueForKey(pauseField, pausedValue)
	return true
}
