package appyaml

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// KeyOf returns the top-level key for a resource type that the API lists under "resources".
func KeyOf(resourceType string) string {
	// In a site, "hosts" would read as the hosts that get the application.
	if resourceType == "hosts" {
		return "etcHosts"
	}

	return resourceType
}

// typesByKey returns the resource types that the API lists under "resources", by their top-level keys.
func typesByKey() map[string]resourcetype.Definition {
	all := map[string]resourcetype.Definition{}
	for _, definition := range resourcetype.List() {
		all[KeyOf(definition.Name)] = definition
	}

	return all
}

// Shape returns the keys and values that an application's YAML may have. The caller may change the result.
func Shape() *yamldoc.Shape {
	s := documentShape()
	s.Synonyms = topLevelSynonyms()
	s.Hints = map[string]string{
		"tasks":  "an application lists resources by type, under keys such as packages, files and services",
		"become": "remove it, because the agent runs as root",
	}
	s.Fields[appformat.Key].Doc = appformat.Help
	s.Set("defaults", &yamldoc.Shape{
		Kind: "object",
		Item: &yamldoc.Shape{},
		Doc:  "The default value of each setting that the application reads.",
	})

	for list, field := range stringForms() {
		s.Fields[list].Item.Or = &yamldoc.Shape{Kind: "string", Unquoted: true, Doc: "The " + field + "."}
	}

	for _, list := range notifyingLists() {
		s.Fields[list].Item.Set("notify", notifyShape())
	}

	KeepEmptyMemberships(s)

	file := s.Fields["files"].Item
	file.Set(keySource, &yamldoc.Shape{
		Kind:     "string",
		Unquoted: true,
		Doc:      "The file with the template, relative to the application's directory.",
	})
	file.Fields["template"].Advice = "to read the template from a file, write source: FILE"
	allowSource(file.Fields["validate"].Item)
	allowSource(s.Fields["services"].Item.Fields["health"])
	allowRiskySources(s)

	for _, definition := range resourcetype.List() {
		s.Set(KeyOf(definition.Name), &yamldoc.Shape{Kind: "array", Item: inlineShape(definition)})
	}

	hints := resourceHints()
	for _, field := range s.Fields {
		if field.Kind == "array" {
			addSynonyms(field.Item)
			allowRiskySources(field.Item)
			field.Item.Hints = hints
		}
	}

	return s
}

// documentShape returns the shape of the API's document, which has no short forms.
func documentShape() *yamldoc.Shape {
	s := shapeOf(reflect.TypeFor[model.Application]())

	// A template may replace a resource's fields, but not a resource, a list of resources or the application.
	s.Template = false
	for key, field := range s.Fields {
		field.Template = key == "risky"
		if field.Item != nil {
			field.Item.Template = false
		}
	}

	// Muster stores these fields of ComodIT without using them. They are not in Keys, so errors don't suggest them.
	for _, key := range comodITFields() {
		s.Fields[key] = &yamldoc.Shape{}
	}

	s.Fields["parameters"].Item.Fields["value"].Tags = yamldoc.SecretTags()
	s.Fields["users"].Item.Fields["password"].Tags = yamldoc.SecretTags()
	s.Fields["files"].Item.Fields["parameters"] = &yamldoc.Shape{}
	return s
}

// KeepEmptyMemberships marks the lists of an application that remove all memberships if they are empty, and
// leave them unchanged if they are missing.
func KeepEmptyMemberships(s *yamldoc.Shape) {
	s.Fields["users"].Item.Fields["groups"].Optional = true
	s.Fields["groups"].Item.Fields["members"].Optional = true
}

func comodITFields() []string { return []string{"url", "documentation", "license", "price"} }

// stringForms maps each list whose items may be plain strings to the field that such a string sets.
func stringForms() map[string]string {
	return map[string]string{
		"packages":    "name",
		"services":    "name",
		"users":       "name",
		"groups":      "name",
		"directories": "path",
	}
}

// inlineShape returns the shape of a resource under its type's own key, where its attributes are next to the fields
// that all resources have. If the type has an attribute called "name", the attribute takes precedence.
func inlineShape(definition resourcetype.Definition) *yamldoc.Shape {
	s := attributeShape(definition)
	common := shapeOf(reflect.TypeFor[model.Entry]())
	for _, key := range common.Keys {
		if s.Fields[key] == nil && key != "collection" && key != "attributes" {
			s.Set(key, common.Fields[key])
		}
	}

	s.Set("notify", notifyShape())
	return s
}

func attributeShape(definition resourcetype.Definition) *yamldoc.Shape {
	s := shapeOf(reflect.TypeOf(definition.New()))
	s.Template = false
	for key, field := range s.Fields {
		if definition.IsScript(key) {
			allowSource(field)
		}
	}

	if definition.Name == resourcetype.Commands {
		allowSource(s.Fields["environment"].Item)
	}

	return s
}

func notifyShape() *yamldoc.Shape {
	return &yamldoc.Shape{
		Kind: "array",
		Item: &yamldoc.Shape{Kind: "string"},
		Or:   &yamldoc.Shape{Kind: "string"},
		Doc:  "What to do when the resource changes: reload SERVICE, restart SERVICE or run COMMAND, or a list of these.",

		Advice: `write "reload SERVICE", "restart SERVICE" or "run COMMAND", and quote a command that contains ": "`,
	}
}

// shapeOf derives a shape from the fields of a Go type that users may set.
func shapeOf(t reflect.Type) *yamldoc.Shape {
	s := &yamldoc.Shape{Template: true}
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
		s.Optional = true
	}

	switch kind := t.Kind(); {
	case t == reflect.TypeFor[json.RawMessage](), kind == reflect.Interface:
		s.Optional = true
	case kind == reflect.String:
		s.Kind = "string"
		s.Unquoted = true
	case kind == reflect.Bool:
		s.Kind = "boolean"
	case kind == reflect.Slice:
		s.Kind = "array"
		s.Item = shapeOf(t.Elem())
	case kind == reflect.Map:
		s.Kind = "object"
		s.Item = shapeOf(t.Elem())
	case kind == reflect.Struct:
		s.Kind = "object"
		addFields(s, t)
	default:
		s.Kind = "integer"
	}

	if t == reflect.TypeFor[model.Generator]() {
		s.Or = &yamldoc.Shape{Kind: "string", Enum: []string{"ssh"}}
	}

	if t == reflect.TypeFor[model.Risky]() {
		s.Or = &yamldoc.Shape{Kind: "boolean"}
	}

	return s
}

func addFields(s *yamldoc.Shape, t reflect.Type) {
	s.Fields = map[string]*yamldoc.Shape{}
	for _, field := range reflect.VisibleFields(t) {
		key, _, _ := strings.Cut(field.Tag.Get("json"), ",")

		// A numeric version counts an object's changes. A package's version is a string.
		isCounter := key == "version" && field.Type.Kind() != reflect.String
		if isCounter || field.Tag.Get("readonly") != "" || slices.Contains([]string{"", "-", "uuid", "organization"}, key) {
			continue
		}

		s.Set(key, shapeOf(field.Type))
		if values := field.Tag.Get("enum"); values != "" && field.Type.Kind() == reflect.String {
			s.Fields[key].Enum = strings.Split(values, ",")
		}
	}
}

// topLevelSynonyms maps the words of Ansible, Puppet and Salt, and other likely guesses, to Muster's keys.
func topLevelSynonyms() map[string]string {
	all := map[string]string{}
	for key, guesses := range map[string]string{
		"defaults":     "vars variables settings values",
		"files":        "template templates copy",
		"directories":  "dirs",
		"packages":     "apt yum dnf pkg pkgs",
		"services":     "systemd units",
		"repositories": "repo repos",
		"etcHosts":     "hosts host",
		"lines":        "lineinfile file_line",
		"blocks":       "blockinfile",
		"ini":          "ini_file ini_setting",
		"links":        "symlink symlinks",
		"archives":     "unarchive",
		"virtualenvs":  "pip venv venvs",
		"permissions":  "chmod chown modes perms",
		"commands":     "exec shell script scripts cmd run",
		"containers":   "container docker_container podman_container quadlets",
		"cron":         "crontab cronjobs jobs",
		"sshkeys":      "authorized_key authorized_keys",
		"resources":    "plugin plugins",
	} {
		for guess := range strings.FieldsSeq(guesses) {
			all[guess] = key
		}
	}

	return all
}

// addSynonyms does the same as topLevelSynonyms for the fields of a resource. Each guess maps to the first of its
// candidates that the resource has.
func addSynonyms(s *yamldoc.Shape) {
	s.Synonyms = map[string]string{}
	for guess, candidates := range map[string]string{
		"dest":                            "path",
		"src":                             "source target device",
		"state":                           "ensure running",
		"ensure":                          "running",
		"user":                            "owner",
		"permissions":                     "mode",
		"regexp":                          "match",
		"job":                             "command",
		"cmd":                             "run command",
		"command":                         "run",
		"unless":                          "check",
		"env":                             "environment",
		"repo":                            "url",
		"default":                         "value",
		"loop":                            "each",
		"with_items":                      "each",
		"if":                              "when",
		"recurse":                         "recursive",
		"paths":                           "path",
		"file_type":                       "type",
		"ignoreerrors":                    "optional",
		"ignore_errors":                   "optional",
		"group":                           "loginGroup",
		"comment":                         "fullName",
		"users":                           "members",
		"lock":                            "accountLocked",
		"locked":                          "accountLocked",
		"disabled":                        "accountLocked",
		"expiry":                          "expires",
		"password_lock":                   "password",
		"update_password":                 "keepPassword",
		"password_expire_max":             "passwordMaxDays",
		"password_expire_min":             "passwordMinDays",
		"password_expire_warn":            "passwordWarnDays",
		"password_expire_account_disable": "passwordInactiveDays",
		"with_dict":                       "each",
		"become_user":                     "user",
		"chdir":                           "directory",
		"create_home":                     "createHome",
		"insertafter":                     "after",
		"option":                          "key",
	} {
		for key := range strings.FieldsSeq(candidates) {
			if s.Fields[key] != nil && s.Synonyms[guess] == "" {
				s.Synonyms[guess] = key
			}
		}
	}
}

// resourceHints says what to do about the keywords of Ansible's tasks that have no field.
func resourceHints() map[string]string {
	return map[string]string{
		"become":       "remove it, because the agent runs as root",
		"tags":         "remove it, or use when with a setting",
		"register":     "a resource can't use the result of another: put both steps in one command",
		"creates":      "write a check, such as check: test -e PATH",
		"changed_when": "write a check, which decides whether the command runs",
		"update_cache": "remove it, because the agent refreshes the package index when it needs to",
		"backup":       "remove it, because the agent always keeps the original",
	}
}
