package plan

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// templateResult is the outcome of one template in an attribute.
type templateResult struct {
	template string
	uses     freemarker.Uses // the variables that the template mentions
	read     []model.Source  // the settings that it has read
	text     string          // its output, or value as text
	value    json.RawMessage // its value, or nil if it was rendered as text
}

// scalars returns the strings that the result can contribute to its attribute.
func (t templateResult) scalars() []string {
	if t.value == nil {
		return []string{t.text}
	}

	object, _ := resourcetype.ParseObject(model.ToJSON(map[string]json.RawMessage{"value": t.value}))
	return scalarsOf(object)
}

// scalarsOf returns the strings, numbers and booleans in a decoded JSON value, as strings.
func scalarsOf(value any) (scalars []string) {
	switch v := value.(type) {
	case nil:
	case []any:
		for _, element := range v {
			scalars = append(scalars, scalarsOf(element)...)
		}
	case map[string]any:
		return scalarsOf(slices.Collect(maps.Values(v)))
	default:
		return []string{fmt.Sprint(v)}
	}

	return scalars
}

// secretTextsOf returns the strings that the agent must mask for an attribute that has read secrets. value is the
// rendered attribute, source is the attribute as its author wrote it, and results are the outcomes of its templates.
//
// A template can transform a secret beyond recognition, so every string of the value counts as a secret unless we know
// where it comes from: the author wrote it, its template read no secret, or its template only copied secrets. In the
// last case, such as a database URL, the copied secrets are masked instead of the whole string.
func (re *Renderer) secretTextsOf(value, source any, results []templateResult) (secrets []string) {
	explained := map[string]bool{}
	for _, literal := range scalarsOf(source) {
		explained[literal] = !resourcetype.IsTemplate(literal)
	}

	for _, result := range results {
		var copied []string
		if len(resolve.SecretOwners(result.read)) > 0 {
			var isCopy bool
			if copied, isCopy = re.copiedSecrets(result); !isCopy {
				continue
			}
		}

		scalars := result.scalars()
		for _, text := range scalars {
			explained[text] = true
		}

		// The separator keeps a secret from matching across two strings. A needless match would only mask more.
		output := strings.Join(scalars, "\x00")
		secrets = append(secrets, slices.DeleteFunc(copied, func(s string) bool { return !strings.Contains(output, s) })...)
	}

	return append(secrets, slices.DeleteFunc(resourcetype.TextsOf(value), func(s string) bool { return explained[s] })...)
}

// copiedSecrets returns the secrets that a template may have copied into its result. isCopy is false unless the
// template consists of literal text and plain variables, so that every secret in the result appears unchanged.
func (re *Renderer) copiedSecrets(result templateResult) (secrets []string, isCopy bool) {
	literal := regexp.MustCompile(`\$\{\s*[\w.]+\s*\}`).ReplaceAllString(result.template, " ")
	if resourcetype.IsTemplate(literal) || strings.Contains(literal, "#{") || result.uses.Any {
		return nil, false
	}

	for key := range result.uses.Names {
		// A computed default or a list item is itself the result of a template.
		sources, isComputed := re.derived[key]
		secrecy := re.marks.Secrecy(re.chain, key)
		if len(resolve.SecretOwners(sources)) > 0 || (isComputed && secrecy != nil) {
			return nil, false
		}

		if setting, ok := re.chain.Get(re.r, key); ok {
			setting, _ = re.chain.Blindfolded(re.r, setting)
			secrets = append(secrets, secrecy.Texts(setting.Value)...)
		}
	}

	// A number is not copied but formatted, as in 1,234.
	isNumber := func(secret string) bool { return json.Valid([]byte(secret)) }
	return secrets, !slices.ContainsFunc(secrets, isNumber)
}
