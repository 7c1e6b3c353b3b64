package check

import (
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/redact"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// harmlessValue matches what keys with secret names hold besides secrets: switches, paths, and the placeholder of the
// documentation.
var harmlessValue = regexp.MustCompile(`(?i)^(|yes|no|true|false|on|off|none|(prohibit|without)-password|[!*]+|` +
	`/[\w.-]+/[\w./-]+|change me)$`)

// checkSecrets warns about secrets that the site has in plain text.
func (c *checker) checkSecrets() {
	for _, s := range c.settings {
		isSecret := model.ParseSecrecy(s.Schema) != nil || c.isSecretParameter(s.row.BaseKey())
		if at := findPlainSecret(s.node, s.Key, isSecret); at != nil {
			c.warn(at, "the setting %q has a secret in plain text: encrypt it with muster secret seal, "+
				"or use !sops, !env or !file", s.Key)
		}
	}

	for _, app := range c.applications {
		if app.FromLibrary || app.row == nil {
			continue
		}

		for _, key := range app.keys {
			if at := findPlainSecret(app.parameterNode(key).Get("value"), key, c.isSecretParameter(key)); at != nil {
				c.warn(at, "%s: the default of %s has a secret in plain text: remove it, and use a sealed setting",
					app.Title(), key)
			}
		}
	}
}

// isSecretParameter reports whether an application marks the value of a key, or a part of it, as secret.
func (c *checker) isSecretParameter(key string) bool {
	return slices.ContainsFunc(c.applications, func(app *application) bool {
		if app.row == nil {
			return false
		}

		param := app.row.Document.Parameter(key)
		return param != nil && model.ParseSecrecy(param.Schema) != nil
	})
}

// findPlainSecret returns the first string in the value of a key that seems to be a secret, or nil. Within lists and
// objects, only the names of the fields count.
func findPlainSecret(n *yamldoc.Node, key string, isSecret bool) *yamldoc.Node {
	switch {
	case n == nil:
		return nil
	case n.Tag == "!setting":
		return findPlainSecret(n.Get("value"), key, isSecret)
	case n.Tag != "":
		return nil
	case n.Kind == "string":
		text := n.Text()
		isSecret = isSecret || redact.IsSecretName(key) || strings.Contains(text, "PRIVATE KEY-----")
		if isSecret && !harmlessValue.MatchString(text) && !resourcetype.IsTemplate(text) {
			return n
		}
	}

	for _, item := range n.Items {
		if found := findPlainSecret(item, key, false); found != nil {
			return found
		}
	}

	for _, field := range n.Keys {
		if found := findPlainSecret(n.Fields[field], field, false); found != nil {
			return found
		}
	}

	return nil
}
