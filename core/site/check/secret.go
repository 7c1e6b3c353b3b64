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

// checkSecretFiles warns about files that contain a secret and have the default mode.
func (in *installation) checkSecretFiles() {
	for _, file := range in.expanded.Files {
		if file.Mode != "" || file.Ensure == model.Absent {
			continue
		}

		if key := in.firstSecretIn(model.InstanceOf(file.Name)); key != "" {
			in.warnAt(in.app.nodeOf(&file), "every user of the host can read the secret %s in %s: "+
				`set the file's owner, and a mode such as "600"`, key, file.Path)
		}
	}
}

// firstSecretIn returns the first key with a wholly secret value that a file's content reads, or "".
func (in *installation) firstSecretIn(fileName string) string {
	for _, t := range in.app.templates {
		for _, ref := range t.references {
			if t.file == fileName && in.isWhollySecret(ref.Name) {
				return ref.Name
			}
		}
	}

	return ""
}

func (in *installation) isWhollySecret(key string) bool {
	if s := in.active[key]; s != nil && model.ParseSecrecy(s.row.Schema).Whole() {
		return true
	}

	param := in.app.row.Document.Parameter(key)
	return param != nil && (param.Generate != 0 || model.ParseSecrecy(param.Schema).Whole())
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
	case n.Tag != "" && n.Tag != "!add":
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
