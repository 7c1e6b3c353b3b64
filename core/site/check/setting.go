package check

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/sshkey"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/jsonschema"
	"github.com/muster-hq/muster/internal/typo"
)

// sampleMembers makes up the members of a host list.
func (s *setting) sampleMembers() []model.ListedHost {
	members := []model.ListedHost{
		{Name: sampleName, Environment: sampleName, Address: "192.0.2.10"},
		{Name: sampleName + "2", Environment: sampleName, Address: "192.0.2.11"},
	}
	if s.PublicKey != "" {
		for i := range members {
			members[i].PublicKey = sshkey.Placeholder(members[i].Name)
		}
	}

	return members
}

// useStandIn makes up the setting's value if only the server knows it.
func (s *setting) useStandIn() {
	switch tag := cmp.Or(s.node.Get("value"), s.node).Tag; {
	case s.Hosts != "":
		s.doubt = unknownValue
		s.row.Value = model.ToJSON(s.sampleMembers())
	case s.Sealed != "", tag == "!jsonfile", tag == "!sops", tag == "!vault":
		s.doubt = unknownType
		s.row.Value = []byte(lookup.Mask)
		s.row.Schema = model.SecretSchema(nil)
	case s.Generate > 0, string(s.Value) == lookup.Mask:
		s.doubt = unknownValue
		s.row.Value = []byte(lookup.Mask)
		s.row.Schema = model.SecretSchema(nil)
	case s.Kind() != model.SettingSimple || len(s.Value) == 0:
		s.doubt = unknownType
		s.row.Value = model.ToJSON(sampleName)
	}
}

// checkAsServer runs the server's checks of selectors, settings, parameters and templates.
func (c *checker) checkAsServer() {
	for _, compiled := range fleet.NewRoleMatcher(c.rows, c.org.ID).Roles {
		if r := c.roleWithRow(compiled.RoleRow); compiled.Err != nil {
			c.fail(r.Node.Get("hosts"), "%s: the selector would not work: %v", r.Title(), compiled.Err)
		}
	}

	failedLines := c.failedLines()
	for _, s := range c.settings {
		// The server checks the entries of an addition without the values of its references.
		isCheckable := s.doubt == certain
		if s.IsAddition() {
			isCheckable = !failedLines[s.node.At()]
		}

		if !isCheckable {
			continue
		}

		// At the organization, the parameters of all applications count.
		owner := lookup.OwnerOf(c.org)
		if s.row.IsForOneApplication() {
			owner = s.row.Owner
		}

		if err := orchestrate.CheckSettingValue(c.rows, owner, &s.Setting); err != nil {
			c.fail(s.node, "%s: %v", s.owner.Title(), err)
			s.doubt = unknownType // don't report its consequences too
		}
	}

	for _, app := range c.applications {
		if app.row != nil && !app.FromLibrary {
			c.checkApplication(app)
		}
	}
}

func (c *checker) roleWithRow(row *model.RoleRow) *role {
	return c.roles[slices.IndexFunc(c.roles, func(r *role) bool { return r.row.ID == row.ID })]
}

func (c *checker) checkApplication(app *application) {
	doc := &app.row.Document
	var schemas jsonschema.Checker
	for i, param := range doc.Parameters {
		if string(param.Value) == lookup.Mask {
			param.Value = nil // the secret is unknown, and its mask need not fit the schema
		}

		if err := orchestrate.CheckParameter(app.row, &param, &schemas); err != nil {
			c.fail(app.Node.List("parameters")[i], "%s: %v", app.Title(), err)
		}
	}

	// This would only repeat the first of the syntax errors.
	if slices.ContainsFunc(app.templates, func(t *template) bool { return t.isInvalid }) {
		return
	}

	err := CheckTemplates(doc, app.contents())
	if invalid, ok := errors.AsType[*model.Error](err); ok {
		c.fail(appyaml.Locate(app.Node, invalid, 0), "%s: %s", app.Title(), appyaml.AsWritten(app.Node, invalid, 0))
	} else if err != nil {
		c.fail(app.Node, "%s: %v", app.Title(), err)
	}
}

// checkSettingTexts warns about settings that nothing reads, and about values that look like templates.
func (c *checker) checkSettingTexts() {
	used, isComplete := c.usedKeys()
	known := slices.Sorted(maps.Keys(used))

	// The drivers of platforms read settings that no template names. Those can't be set on roles or applications.
	hasDrivers := slices.ContainsFunc(c.others, isForMachines)
	for _, s := range c.settings {
		c.checkLiteral(s, s.node, used)
		key := s.row.BaseKey()
		if used[key] || len(c.applications) == 0 || c.isMentionedElsewhere(key) || c.isGeneratedSecret(s) {
			continue
		}

		mayBeForDriver := hasDrivers && s.owner.Type.Name != "role" && s.owner.Type.Name != "context"
		if similar := similarKey(key, known); similar != "" {
			c.warn(s.node, "nothing in this site reads the setting %q: did you mean %q?", s.Key, similar)
		} else if isComplete && !mayBeForDriver {
			c.warn(s.node, "nothing in this site reads the setting %q: remove it, or correct its key", s.Key)
		}
	}
}

// isGeneratedSecret reports whether a host's setting APPLICATION:KEY supplies a secret that Muster would generate.
func (c *checker) isGeneratedSecret(s *setting) bool {
	name, key := model.SplitKey(s.Key)
	app := c.application(name)
	if s.owner.Type.Name != "host" || app == nil || app.row == nil {
		return false
	}

	param := model.ParameterFor(app.row, key)
	return param != nil && param.Generate != 0
}

// usedKeys returns the keys that the site's applications declare or read. isComplete is false if they may read others.
func (c *checker) usedKeys() (keys map[string]bool, isComplete bool) {
	keys = map[string]bool{model.AcceptedSystemsKey: true}
	isComplete = true
	for _, app := range c.applications {
		isComplete = isComplete && app.row != nil
		for _, key := range app.keys {
			keys[key] = true
		}

		for _, t := range app.templates {
			maps.Copy(keys, t.uses.Names)
			isComplete = isComplete && !t.uses.Any && !t.isInvalid
		}

		for _, handler := range app.Node.List("handlers") {
			for _, trigger := range handler.List("on") {
				keys[trigger.Text()] = true
			}
		}
	}

	return keys, isComplete
}

// isMentionedElsewhere reports whether a link, a reference, a workflow, a platform or another object that is not an
// application contains a key.
func (c *checker) isMentionedElsewhere(key string) bool {
	for _, d := range c.others {
		texts := append(slices.Collect(maps.Values(d.Contents)), model.ToJSON(d.Doc))
		if slices.ContainsFunc(texts, func(text []byte) bool { return bytes.Contains(text, []byte(key)) }) {
			return true
		}
	}

	return slices.ContainsFunc(c.settings, func(s *setting) bool {
		referenced, _ := model.ReferencedKeys(s.Value)
		return strings.HasSuffix(s.Link, "/"+key) || slices.Contains(referenced, key)
	})
}

// similarKey returns the known key that was probably meant, or "". That includes a key with an application's prefix.
func similarKey(key string, known []string) string {
	if nearest := typo.Nearest(key, known); typo.Likely(key, nearest) || strings.EqualFold(key, nearest) {
		return nearest
	}

	for _, other := range known {
		if strings.HasSuffix(other, "_"+key) {
			return other
		}
	}

	return ""
}

// leadingVariable matches the start of an expression in FreeMarker or Jinja.
var leadingVariable = regexp.MustCompile(`(?:\$\{|\{\{\s*)([A-Za-z_]\w*)`)

// addressVariable matches the facts that have a host's IPv4 address.
var addressVariable = regexp.MustCompile(`_facts\W+(address|ip)\b|ansible_\w+.ipv4`)

// computingAdvice says what to do instead of writing the template text in a setting.
func (c *checker) computingAdvice(s *setting, text string) string {
	if addressVariable.MatchString(text) {
		return "for the host's address, write !setting {property: ip.INTERFACE}"
	}

	for _, app := range c.applications {
		if app.FromLibrary && slices.Contains(app.keys, s.row.BaseKey()) {
			return "set the value for each host, or copy " + app.Name + " from the library and compute it in its defaults"
		}
	}

	return "compute the value in the application's defaults instead"
}

// checkLiteral warns if a string within n, which is part of a setting's value, tries to read a variable.
func (c *checker) checkLiteral(s *setting, n *yamldoc.Node, used map[string]bool) {
	for _, found := range leadingVariable.FindAllStringSubmatch(n.Text(), -1) {
		name := found[1]
		if c.byKey[name] != nil {
			c.warn(n, "the value of the setting %q is not a template, so it can't read %s: write !ref %[2]s for the whole "+
				"string, or build the string in the application", s.Key, name)
			return
		}

		if used[name] || isBuiltIn(name) || isAnsibleVariable(name) {
			c.warn(n, "the value of the setting %q is not a template, so it can't read %s: %s",
				s.Key, name, c.computingAdvice(s, n.Text()))
			return
		}
	}

	for _, inner := range slices.Concat(n.Items, slices.Collect(maps.Values(n.Fields))) {
		c.checkLiteral(s, inner, used)
	}
}

// checkEnvironmentSettings warns about an environment's settings that roles override for every application.
func (c *checker) checkEnvironmentSettings() {
	for _, s := range c.settings {
		if s.owner.Type.Name != "environment" {
			continue
		}

		if r := c.overridingRole(s.owner.Name, s.Key); r != nil {
			c.warn(s.node, "the setting %q of %s has no effect, because %s sets it too, and roles take precedence: "+
				"move the role's value to the settings at the top of the site", s.Key, s.owner.Title(), r.Title())
		}
	}
}

// overridingRole returns a role that sets a key, if roles set it wherever the site assigns an application that reads it
// in an environment. Otherwise it returns nil.
func (c *checker) overridingRole(environment, key string) (found *role) {
	assignments := slices.Clone(c.roles)
	for _, h := range c.hosts {
		row := &model.RoleRow{Selector: model.Term("env", h.environment.Name)}
		assignments = append(assignments, &role{row: row, applications: h.applications})
	}

	for _, assigning := range assignments {
		for _, name := range assigning.applications {
			if !c.application(name).reads(key) || !revision.CanMatchIn(assigning.row.Selector, environment) {
				continue
			}

			covering := []string{"*", model.Term("env", environment), assigning.row.Selector}
			i := slices.IndexFunc(c.roles, func(r *role) bool {
				return slices.Contains(covering, r.row.Selector) && r.replaces(name, key)
			})
			if i < 0 {
				return nil
			}

			found = c.roles[i]
		}
	}

	return found
}

// reads reports whether an application, which may be nil, declares a key or uses it in a template.
func (app *application) reads(key string) bool {
	return app != nil && (slices.Contains(app.keys, key) ||
		slices.ContainsFunc(app.templates, func(t *template) bool { return t.uses.Names[key] }))
}

// replaces reports whether a role sets a key for an application, without extending or referring to another value of
// that key.
func (r *role) replaces(application, key string) bool {
	return slices.ContainsFunc(r.settings, func(s *setting) bool {
		referenced, _ := model.ReferencedKeys(s.Value)
		isKey := s.Key == key || s.Key == model.QualifiedKey(application, key)
		return isKey && !s.IsAddition() && !slices.Contains(referenced, key)
	})
}
