package spec

import (
	"encoding/json"
	"reflect"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// wireTypes returns the Go types by the names of bodies and answers in the route table.
func wireTypes() map[string]reflect.Type {
	all := map[string]reflect.Type{}
	for _, t := range model.Types() {
		doc := reflect.TypeOf(t.New()).Elem()
		all[doc.Name()] = doc
	}
	for _, v := range []any{
		Document{}, DocumentDiff{}, InstalledPackage{}, RunRequest{}, Run{}, RunProgress{}, Design{}, Designs{}, ViewResult{},
		HostList{}, SearchResults{}, model.DriftList{}, model.Suggestion{}, model.HostCounts{},
		model.Flavor{}, model.File{}, model.Parameter{}, model.Setting{}, model.SettingTree{}, model.SettingImpact{}, model.OriginSetting{},
		model.Group{}, model.GroupTree{}, model.Instance{}, model.ComplianceError{}, model.SyncStatus{}, model.MonitoringAlert{}, model.Invitation{}, model.Session{},
		model.Identity{}, model.WebhookResult{}, model.Image{}, model.Machine{}, model.MachineEntry{}, model.PlatformObject{}, model.Plan{}, model.ActionDefinition{}, model.RolloutProgress{}, model.Quota{}, model.QuotaUse{},
		model.AdoptRequest{}, model.Adoption{}, model.HostWaiver{}, model.HostQuestion{},
		ConsoleOutput{}, Collection{},
		model.Rollout{}, model.RolloutHost{}, model.ActionRequest{}, model.HostAction{}, model.Pause{}, model.Enforcement{}, TimelineEntry{},
		Problem{}, UserAccount{}, Password{}, Preview{}, EnrolTokenRequest{}, EnrolToken{}, EventList{}, Event{}, JoinRequest{}, JoinTokenRequest{},
		JoinToken{}, LeaderRequest{}, ClusterStatus{}, Account{}, SessionRequest{}, model.Explanation{}, LoginMethods{}, SignInCode{}, TOTPSecret{}, TOTPCode{}, Schedule{}, Confirmation{}, IdentityLink{}, AuditLog{}, Log{}, FileDiff{},
	} {
		t := reflect.TypeOf(v)
		all[t.Name()] = t
	}
	all["Change"] = reflect.TypeFor[model.ChangeView]()
	return all
}

// schemas creates a JSON schema for each type, with its name in the route table or in Go.
type schemas struct {
	types map[string]reflect.Type
	done  jsonObject
}

// ref returns the schema for a name in the table. Names without a Go type are any object.
func (s *schemas) ref(name string) jsonObject {
	t, ok := s.types[name]
	if !ok {
		return jsonObject{"type": "object"}
	}
	return s.named(name, t)
}

func (s *schemas) named(name string, t reflect.Type) jsonObject {
	if _, ok := s.done[name]; !ok {
		s.done[name] = nil // the type may contain itself
		s.done[name] = s.object(t)
	}
	return refTo("schemas", name)
}

// input returns the schema of a body: all fields are optional, and unknown ones are allowed (contract section 1.6).
func (s *schemas) input(name string) jsonObject {
	t := s.types[name]
	properties := jsonObject{}
	for _, f := range fieldsOf(t) {
		properties[f.name] = jsonObject{}
		if kind := kindOf(f.typ); kind != "" && kind != "boolean" { // some booleans are accepted as texts
			properties[f.name] = jsonObject{"type": []string{kind, "null"}}
		}
	}
	return jsonObject{"type": "object", "properties": properties}
}

// field is a field of a JSON object.
type field struct {
	name     string
	typ      reflect.Type
	optional bool
}

// fieldsOf returns the fields of a struct and of its embedded structs.
func fieldsOf(t reflect.Type) []field {
	var all []field
	for i := range t.NumField() {
		f := t.Field(i)
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case f.Anonymous && name == "":
			inner := f.Type
			if inner.Kind() == reflect.Pointer {
				inner = inner.Elem()
			}
			all = append(all, fieldsOf(inner)...)
			continue
		case !f.IsExported() || name == "-":
			continue
		case name == "":
			name = f.Name
		}
		all = append(all, field{name, f.Type, strings.Contains(options, "omitempty") || strings.Contains(options, "omitzero")})
	}
	return all
}

// object returns the schema of a struct in an answer. A struct that keeps unknown fields allows any, and requires none.
func (s *schemas) object(t reflect.Type) jsonObject {
	_, carries := t.FieldByName("preserved")
	properties, required := jsonObject{}, []string{}
	for _, f := range fieldsOf(t) {
		schema := s.of(f.typ)
		if f.optional && f.typ.Kind() == reflect.Pointer {
			schema = s.of(f.typ.Elem())
		}
		properties[f.name] = schema
		if !f.optional && !carries || carries && f.name == "name" {
			required = append(required, f.name)
		}
	}
	out := jsonObject{"type": "object", "properties": properties, "required": required}
	if !carries {
		out["additionalProperties"] = false
	}
	return out
}

// kindOf returns the JSON type of a Go type; "" if there are several.
func kindOf(t reflect.Type) string {
	switch {
	case t == reflect.TypeFor[json.RawMessage]():
		return ""
	case t == reflect.TypeFor[time.Time]() || t == reflect.TypeFor[[]byte]():
		return "string"
	}
	switch t.Kind() {
	case reflect.String:
		return "string"
	case reflect.Bool:
		return "boolean"
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64, reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return "integer"
	case reflect.Float32, reflect.Float64:
		return "number"
	case reflect.Slice, reflect.Array:
		return "array"
	case reflect.Struct, reflect.Map:
		return "object"
	}
	return ""
}

// of returns the schema of a type.
func (s *schemas) of(t reflect.Type) jsonObject {
	if t == reflect.TypeFor[json.RawMessage]() || t.Kind() == reflect.Interface {
		return jsonObject{}
	}
	if t.Kind() == reflect.Pointer {
		return jsonObject{"anyOf": []any{s.of(t.Elem()), jsonObject{"type": "null"}}}
	}
	kind := kindOf(t)
	switch {
	case t == reflect.TypeFor[model.Risky]():
		return jsonObject{"anyOf": []any{jsonObject{"type": "boolean"}, s.named(t.Name(), t)}}
	case kind == "array":
		return jsonObject{"type": "array", "items": s.of(t.Elem())}
	case t.Kind() == reflect.Map:
		return jsonObject{"type": "object", "additionalProperties": s.of(t.Elem())}
	case kind == "object":
		name := t.Name()
		if known, ok := s.types[name]; name == "" || ok && known != t { // two packages may have types of the same name
			return s.object(t)
		}
		return s.named(name, t)
	}
	return jsonObject{"type": kind}
}
