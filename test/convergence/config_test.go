package convergence

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

const (
	staging = "Staging"
	prod    = "Prod"

	// badValue starts the values that make a service refuse its configuration.
	badValue = "bad"
)

// The kinds of objects that edits create. An object's ID is its kind and a number, and survives a rename.
const (
	kindApp  = "app"
	kindFile = "file"
	kindRole = "role"
)

func settingKeys() []string { return []string{"color", "size", "build"} }
func labelKeys() []string   { return []string{"web", "db"} }

// field names one value in a site. Its object is an ID, an environment, or "" for the organization.
type field struct{ object, name string }

// config is what a site declares. It is flat, so that edits can be merged and undone field by field.
type config map[field]string

func (c config) get(object, name string) string { return c[field{object, name}] }

// set stores a value. The empty string removes the field.
func (c config) set(object, name, value string) {
	if value == "" {
		delete(c, field{object, name})
		return
	}

	c[field{object, name}] = value
}

// list returns the IDs of the objects of a kind, ordered by a field. It omits the objects without that field.
func (c config) list(kind, by string) (ids []string) {
	for f := range c {
		if f.name == by && strings.HasPrefix(f.object, kind) {
			ids = append(ids, f.object)
		}
	}

	slices.SortFunc(ids, func(a, b string) int {
		return cmp.Or(cmp.Compare(c.get(a, by), c.get(b, by)), cmp.Compare(a, b))
	})

	return ids
}

// hostIDs returns the paths of the hosts, which no edit changes.
func (c config) hostIDs() []string { return strings.Fields(c.get("", "hosts")) }

// prune removes the fields that belong or refer to a removed object.
func (c config) prune() {
	for _, file := range c.list(kindFile, "name") {
		if c.get(c.get(file, "owner"), "name") == "" {
			c.set(file, "name", "")
		}
	}

	isRemoved := func(id string) bool {
		kind := strings.TrimRight(id, "0123456789")
		return slices.Contains([]string{kindApp, kindFile, kindRole}, kind) && c.get(id, "name") == ""
	}

	maps.DeleteFunc(c, func(f field, _ string) bool { return isRemoved(f.object) || isRemoved(f.name) })
}

// appsOf returns a role's applications in order. Each has its position in a field that is named after the role.
func (c config) appsOf(role string) []string { return c.list(kindApp, role) }

func (c config) names(ids []string) (names []string) {
	for _, id := range ids {
		names = append(names, c.get(id, "name"))
	}

	return names
}

// template is a file of an application.
type template struct{ path, text string }

// templatesOf returns an application's files in order. A shared file keeps its path when it moves to another
// application, and no service loads it.
func (c config) templatesOf(app string) []template {
	all := []template{{"etc/" + app + "/main.conf", "color=${color}\ntoken=${token}\n"}}
	for _, file := range c.list(kindFile, "position") {
		if c.get(file, "owner") == app {
			text := fmt.Sprintf("%s\nsize=${size}\n%s\n", c.get(file, "head"), c.get(file, "tail"))
			all = append(all, template{c.pathOf(file), text})
		}
	}

	return all
}

func (c config) pathOf(file string) string {
	return "etc/" + cmp.Or(c.get(file, "directory"), c.get(file, "owner")) + "/" + c.get(file, "name")
}

// patch is the difference between two versions of a site.
type patch struct{ before, after config }

func (p patch) reversed() patch { return patch{p.after, p.before} }

func (p patch) fields() []field {
	all := slices.AppendSeq(slices.Collect(maps.Keys(p.before)), maps.Keys(p.after))
	return slices.DeleteFunc(all, func(f field) bool { return p.before[f] == p.after[f] })
}

// with returns a copy of c with a patch. In a conflict, c keeps its value.
func (c config) with(p patch) config {
	merged := maps.Clone(c)
	for _, f := range p.fields() {
		if c[f] == p.before[f] {
			merged.set(f.object, f.name, p.after[f])
		}
	}

	merged.prune()
	return merged
}

// contains reports whether c has all the edits of a patch that isn't empty.
func (c config) contains(p patch) bool {
	fields := p.fields()
	return len(fields) > 0 && !slices.ContainsFunc(fields, func(f field) bool { return c[f] != p.after[f] })
}

type object = map[string]any

// document returns the content of muster.yaml.
func (c config) document() object {
	apps := object{}
	for _, app := range c.list(kindApp, "name") {
		apps[c.get(app, "name")] = c.withCommonKeys(app, c.application(app))
	}

	roles := object{}
	for _, role := range c.list(kindRole, "name") {
		roles[c.get(role, "name")] = c.withCommonKeys(role, object{
			"hosts":        c.get(role, "selects") + "=member",
			"applications": c.names(c.appsOf(role)),
			"priority":     &yaml.Node{Kind: yaml.ScalarNode, Value: c.get(role, "priority")},
		})
	}

	hosts := object{}
	for _, id := range c.hostIDs() {
		hosts[id] = c.withCommonKeys(id, object{})
	}

	settings := c.values("", settingKeys())
	settings["token"] = &yaml.Node{Kind: yaml.ScalarNode, Tag: "!generate", Value: "32"}
	return object{
		"site":         "shop",
		"settings":     settings,
		"applications": apps,
		"roles":        roles,
		"hosts":        hosts,
		"environments": object{
			staging: c.withCommonKeys(staging, object{}),
			prod:    c.withCommonKeys(prod, object{"promoteFrom": staging}),
		},
	}
}

// withCommonKeys adds the optional keys of an object to its document. Like a person, it omits the empty ones.
func (c config) withCommonKeys(id string, doc object) object {
	for key, names := range map[string][]string{"settings": settingKeys(), "labels": labelKeys(), "waves": {"batch"}} {
		if values := c.values(id, names); len(values) > 0 {
			doc[key] = values
		}
	}

	maps.Copy(doc, c.values(id, []string{"renamedFrom"}))
	return doc
}

func (c config) values(id string, names []string) object {
	values := object{}
	for _, name := range names {
		if value := c.get(id, name); value != "" {
			values[name] = value
		}
	}

	return values
}

// The scripts of an application, which run in the agent's root. Files in the directory trouble make them fail.
const (
	// reloadScript stands in for a service, which loads all files in its directory. It logs the values that it refuses.
	reloadScript = `test ! -e trouble/handler; if grep -s =bad etc/APP/* >>run/refused; then exit 1; fi; ` +
		`cat etc/APP/* >run/APP.loaded 2>/dev/null || :`
	buildScript = `test ! -e trouble/step; echo "$BUILD" >run/APP.built; echo APP >>run/order`
	builtScript = `grep -qsx "$BUILD" run/APP.built`

	// These two are the handlers for _install and _uninstall.
	createScript = `echo data >run/APP.data`
	dropScript   = `test ! -e trouble/removal; : >run/APP.data; echo NAME >>run/dropped`
)

func (c config) application(app string) object {
	var files []object
	for _, file := range c.templatesOf(app) {
		files = append(files, object{"path": "/" + file.path, "content": file.text, "notify": "run reload"})
	}

	// The agent rolls back a change that has a risky file if a step of the same application fails.
	if c.get(app, "risky") != "" {
		files[0]["risky"] = object{"timeout": 60}
	}

	var handlers []object
	for _, handler := range []struct{ on, command string }{{"_install", "create"}, {"_uninstall", "drop"}} {
		action := object{"action": "execute", "resource": "resource://commands/" + handler.command}
		handlers = append(handlers, object{"on": []string{handler.on}, "do": []object{action}})
	}

	defaults := object{"probe": ""}
	for _, key := range settingKeys() {
		defaults[key] = "default"
	}

	script := strings.NewReplacer("APP", app, "NAME", c.get(app, "name")).Replace
	return object{"defaults": defaults, "files": files, "handlers": handlers, "commands": []object{
		{"name": "create", "run": script(createScript)},
		{"name": "drop", "run": script(dropScript)},
		{"name": "reload", "run": script(reloadScript)},
		{
			"name":        "build",
			"run":         script(buildScript),
			"check":       script(builtScript),
			"environment": object{"BUILD": "${build}${probe}"},
		},
	}}
}
