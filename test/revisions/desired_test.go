package revisions

import (
	"maps"
	"slices"
	"strings"
)

// The kinds of rows.
const (
	settingRow = "setting" // the value is a token, or for the host list the tier that it selects
	appRow     = "app"     // the value is the token with which the template starts; see hasOnce and isOff
	roleRow    = "role"    // the value is "SELECTOR APP,APP", followed by ">ROLE" if it comes after a role
	labelRow   = "label"   // the value is the host's tier
	installRow = "install" // the value is "yes"
)

// row names a unit of the desired state. Two revisions overlap if they write the same row.
type row struct {
	kind  string
	owner string // "org", an environment, a role or a host; "" for an application or a role
	name  string
}

func (r row) String() string { return strings.Join(strings.Fields(r.kind+" "+r.owner+" "+r.name), "/") }

// tierInAllEnvironments is the tier whose host list names every environment. For the other tiers, a reader sees only the
// hosts in its own environment.
const tierInAllEnvironments = "a"

// hostList is the row of the setting that lists the hosts of a tier.
func hostList() row { return row{settingRow, "org", "peers"} }

// desired is the oracle's own representation of a desired state. A row with the value "" does not exist.
type desired map[row]string

// The random test uses these applications and roles. Only the role web has ordinary settings, so roles never conflict.
func appNames() []string  { return []string{"web", "motd", "lb"} }
func roleNames() []string { return []string{"web", "base", "edge", "spare"} }

// initialState returns the state in which a random sequence starts, except for the labels of hosts.
func initialState() desired {
	return desired{
		{appRow, "", "web"}:    "W0",
		{appRow, "", "motd"}:   "M0",
		{appRow, "", "lb"}:     "L0",
		{roleRow, "", "web"}:   "label.tier:a web",
		{roleRow, "", "base"}:  "* motd",
		{roleRow, "", "edge"}:  "label.tier:b lb",
		{roleRow, "", "spare"}: "label.tier:c lb", // only for future hosts
		hostList():             "a",
	}
}

// template returns the template of an application. It must agree with desired.render.
func template(app, token string) string {
	switch app {
	case "web":
		return token + " ${v} ${w} ${x}"
	case "lb":
		return token + " ${v} |<#list peers as peer> ${peer.name}</#list>"
	}

	return token + " ${w}"
}

// parseRole splits the value of a role's row.
func parseRole(value string) (selector string, apps []string) {
	selector, names, _ := strings.Cut(withAfter(value, ""), " ")
	return selector, strings.FieldsFunc(names, func(r rune) bool { return r == ',' })
}

// afterOf returns the role that comes first according to the value of a role's row, or "".
func afterOf(value string) string {
	_, after, _ := strings.Cut(value, ">")
	return after
}

// withAfter returns the value of a role's row with another role that comes first, or with none.
func withAfter(value, after string) string {
	value, _, _ = strings.Cut(value, ">")
	return strings.TrimSuffix(value+">"+after, ">")
}

// oncePrefix starts the token of a version of web that has the command migrate, whose text is the setting w.
const oncePrefix = "once-"

func hasOnce(token string) bool { return strings.HasPrefix(token, oncePrefix) }

// The application web also has a service, and a second file that restarts it.
const (
	webService   = "webd"
	unitFile     = "/unit/web"
	unitTemplate = "${v} ${w}"

	// offMark is in the token of a version of web whose service is disabled.
	offMark = "off-"
)

func isOff(token string) bool { return strings.Contains(token, offMark) }

// unitFor returns the content of unitFile that belongs to the main file of web.
func unitFor(file string) string {
	if file == "" {
		return ""
	}

	return strings.Join(strings.Fields(file)[1:3], " ")
}

// variantOf returns the start of a token, which decides everything about its application but the template.
func variantOf(token string) (variant string) {
	if hasOnce(token) {
		variant = oncePrefix
	}

	if isOff(token) {
		variant += offMark
	}

	return variant
}

// applicationFor returns the version of an application with a token.
func applicationFor(name, token string) object {
	app := withKeyHandler(application(name), "v")
	if name != "web" {
		return app
	}

	app["services"] = []object{{"name": webService, "enabled": !isOff(token)}}
	app["files"] = append(app["files"].([]object), object{"name": "unit", "path": unitFile})

	// A machine that has missed a variant lacks its version of this command.
	for _, command := range app["resources"].([]object) {
		if command["name"] == "uninstall-web" {
			command["attributes"] = object{"run": "drop " + variantOf(token) + "data"}
		}
	}

	if hasOnce(token) {
		return withMigration(app, "w")
	}

	return app
}

// hasRole reports whether a host matches the selector of a role.
func (d desired) hasRole(m *machine, role string) bool {
	selector, _ := parseRole(d[row{roleRow, "", role}])
	return selector == "*" || selector == "env:"+m.env || selector == "label.tier:"+d[row{labelRow, m.name, ""}]
}

func (d desired) hasApp(m *machine, app string) bool {
	for _, role := range roleNames() {
		if _, apps := parseRole(d[row{roleRow, "", role}]); slices.Contains(apps, app) && d.hasRole(m, role) {
			return true
		}
	}

	return d[row{installRow, m.name, app}] != ""
}

// referenceToW is a value of the setting v that refers to the setting w.
const referenceToW = "!ref w"

// setting returns the value of a setting on a host.
func (d desired) setting(m *machine, key string) string {
	value := d.declaredSetting(m, key)
	if value == referenceToW {
		return d.setting(m, "w")
	}

	return value
}

// declaredSetting is like setting, but doesn't resolve a reference.
func (d desired) declaredSetting(m *machine, key string) string {
	for _, owner := range []string{m.name, "web", m.env, "org"} {
		value := d[row{settingRow, owner, key}]
		if value == "" || (owner == "web" && !d.hasRole(m, "web")) {
			continue
		}

		return value
	}

	return key + "0"
}

// render returns the file of each application that a host has. The members of the host list are not versioned, so they
// are omitted.
func (d desired) render(m *machine) map[string]string {
	files := map[string]string{}
	for _, app := range appNames() {
		if !d.hasApp(m, app) {
			continue
		}

		text, _, _ := strings.Cut(template(app, d[row{appRow, "", app}]), " |")
		text = strings.Replace(text, "${x}", "${x}"+d.items(m), 1)
		for _, key := range []string{"v", "w", "x"} {
			text = strings.ReplaceAll(text, "${"+key+"}", d.setting(m, key))
		}

		files[app] = text
	}

	return files
}

// stateOf returns the desired state that results from the revisions, in order, for which include returns true.
func stateOf(revisions []*revision, include func(*revision) bool) desired {
	var withdrawn []*revision
	for _, r := range revisions {
		if include(r) {
			withdrawn = append(withdrawn, r.withdraws...)
		}
	}

	state := desired{}
	for _, r := range revisions {
		if include(r) && !slices.Contains(withdrawn, r) {
			maps.Copy(state, r.rows)
		}
	}

	return state
}

func (d desired) overlaps(other desired) bool {
	for r := range d {
		if _, ok := other[r]; ok {
			return true
		}
	}

	return false
}

// withNamedRoles returns the rows together with the roles that they depend on: the ones that they come after, and the
// ones that own their settings. A role without applications has members only while it has a setting.
func (d desired) withNamedRoles() desired {
	all := maps.Clone(d)
	for written, value := range d {
		if written.kind == roleRow && afterOf(value) != "" {
			named := row{roleRow, "", afterOf(value)}
			all[named] = d[named]
		}

		if written.kind == settingRow && slices.Contains(roleNames(), written.owner) {
			owner := row{roleRow, "", written.owner}
			all[owner] = d[owner]
		}
	}

	return all
}

// sortedRows returns the rows in a fixed order.
func (d desired) sortedRows() []row {
	return slices.SortedFunc(maps.Keys(d), func(a, b row) int { return strings.Compare(a.String(), b.String()) })
}

func (d desired) String() string {
	var parts []string
	for _, r := range d.sortedRows() {
		parts = append(parts, r.String()+"="+d[r])
	}

	return strings.Join(parts, "; ")
}
