package appyaml

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxJinjaWarnings limits the warnings about one string, which may be a whole Jinja template.
const maxJinjaWarnings = 10

// Text is a string in a resource, a handler or a parameter's default.
type Text struct {
	*yamldoc.Node
	List     string        // such as "files"
	Item     *yamldoc.Node // the item of that list
	Field    string        // the item's field or attribute that is or contains the string
	IsScript bool          // it is never a template
}

// Texts returns the strings of an application that are meant for hosts, except in verbatim resources. app need
// not be valid, and Expand may have failed on it.
func Texts(app *yamldoc.Node) []Text {
	types := typesByKey()
	var all []Text
	for _, list := range app.Keys {
		items := app.List(list)
		if list == "defaults" {
			items = []*yamldoc.Node{app.Fields[list]}
		}

		for _, item := range items {
			definition, isType := types[list]
			if !isType {
				definition, _ = resourcetype.Get(item.Get("collection").Text())
			}

			all = appendTexts(all, Text{Node: item, List: list, Item: item}, definition)
		}
	}

	return slices.DeleteFunc(all, func(t Text) bool {
		verbatim := t.Item.Get("verbatim")
		isCondition := t.Field == "when" || t.Field == "each"
		isUnrendered := verbatim != nil && verbatim.Scalar != false && !isCondition
		switch t.List {
		case "parameters":
			return t.Field != "value"
		case "files":
			return (isUnrendered && t.Field == "content") || slices.Contains([]string{"template", "delimiter"}, t.Field)
		}

		return isUnrendered || t.Field == "delimiter"
	})
}

// appendTexts appends the strings within t.Node.
func appendTexts(all []Text, t Text, definition resourcetype.Definition) []Text {
	if t.Kind == "string" {
		t.IsScript = definition.IsScript(t.Field)
		return append(all, t)
	}

	for _, item := range t.Items {
		inner := t
		inner.Node = item
		all = appendTexts(all, inner, definition)
	}

	for _, key := range t.Keys {
		inner := t
		inner.Node = t.Fields[key]
		if t.Field == "" || t.Field == "attributes" {
			inner.Field = key
		}

		all = appendTexts(all, inner, definition)
	}

	return all
}

// Keys returns the keys of the settings that an application declares. Expand may have failed on it.
func Keys(app *yamldoc.Node) []string {
	var keys []string
	if defaults := app.Get("defaults"); defaults != nil {
		keys = slices.Clone(defaults.Keys)
	}

	for _, parameter := range app.List("parameters") {
		keys = append(keys, parameter.Get("key").Text())
	}

	return keys
}

// Warning is about something that is valid, but probably not what its author meant.
type Warning struct {
	At      *yamldoc.Node
	Message string
}

var (
	jinjaTag = regexp.MustCompile(`(?s)<#no[pP]arse>.*?</#no[pP]arse>|\{\{[^{}]*\}\}|\{# [^\n]*#\}|` +
		`\{%[-+]?\s*(?:if|elif|for|set|macro|include|import|raw|block|extends|filter)\b[^\n]*?%\}`)
	// jinjaName matches a variable. In Go's templates, which Prometheus and Docker use, names follow . or $.
	jinjaName   = regexp.MustCompile(`"[^"]*"|'[^']*'|[.$]?[A-Za-z_]\w*`)
	jinjaSimple = regexp.MustCompile(`^\{\{\s*([A-Za-z_][\w.]*)\s*\}\}$`)
	// ansibleExpression matches Ansible's own variables and its most common filters.
	ansibleExpression = regexp.MustCompile(`[{(\s](item|ansible_\w+|inventory_hostname\w*|hostvars|groups|lookup)\b|` +
		`\|\s*(default|join|replace)\(|^\{\{ [a-z]+_\w+ \}\}$`)
)

// FindJinja returns a warning for each Jinja tag in a string, which would reach the host unchanged. Other programs use
// double braces too, so these count only if they look like Ansible's, or if isKey is true for a name in them.
func FindJinja(t Text, isKey func(name string) bool) []Warning {
	var warnings []Warning
	text := t.Text()
	for _, span := range jinjaTag.FindAllStringIndex(text, -1) {
		tag := text[span[0]:span[1]]
		isExpression := strings.HasPrefix(tag, "{{")
		isJinja := !isExpression || t.Field == "path" || ansibleExpression.MatchString(tag) ||
			slices.ContainsFunc(jinjaName.FindAllString(tag, -1), isKey)
		isFreeMarker := strings.HasPrefix(tag, "<#") || strings.HasSuffix(text[:span[0]], "$") // ${{…}} is an object
		if !isJinja || isFreeMarker || len(warnings) == maxJinjaWarnings {
			continue
		}

		message := fmt.Sprintf("%.60s is Jinja, which would reach the host unchanged: %s",
			strings.Join(strings.Fields(tag), " "), jinjaAdvice(t, tag))
		warnings = append(warnings, Warning{t.AtOffset(span[0]), message})
	}

	return warnings
}

func jinjaAdvice(t Text, tag string) string {
	advice := "write ${…} with a FreeMarker expression"
	switch simple := jinjaSimple.FindStringSubmatch(tag); {
	case t.IsScript:
		advice = "pass values to a script under environment"
	case strings.HasPrefix(tag, "{%"):
		advice = "use a directive such as <#if …> or <#list … as …>"
	case strings.HasPrefix(tag, "{#"):
		advice = "write <#-- … -->"
	case simple != nil && (strings.HasPrefix(simple[1], "ansible_") || strings.HasPrefix(simple[1], "inventory_")):
		advice = "write ${_facts.NAME} or ${_host.name}"
	case simple != nil:
		advice = "write ${" + simple[1] + "}"
	}

	if t.IsScript {
		return advice + ", or set verbatim: true if you mean it"
	}

	return advice + ", or put it in <#noparse> if you mean it"
}

// Warnings returns the likely mistakes in an application's YAML, with their positions.
func (a *Application) Warnings() []string {
	if a.node == nil {
		return nil
	}

	keys := Keys(a.node)
	var messages []string
	for _, text := range Texts(a.node) {
		for _, warning := range FindJinja(text, func(name string) bool { return slices.Contains(keys, name) }) {
			messages = append(messages, warning.At.At()+": "+warning.Message)
		}
	}

	return slices.Compact(messages)
}
