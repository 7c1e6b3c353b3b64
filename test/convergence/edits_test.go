package convergence

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// editor makes random edits of a site.
type editor struct {
	random  *rand.Rand
	config  config
	counter int
}

// pick returns a random item, or the zero value if there is none.
func pick[T any](e *editor, items []T) (item T) {
	if len(items) == 0 {
		return item
	}

	return items[e.random.IntN(len(items))]
}

func (e *editor) oneIn(n int) bool { return e.random.IntN(n) == 0 }

// unique returns a string that was never used before. Later strings sort after earlier ones.
func (e *editor) unique(prefix string) string {
	e.counter++
	return fmt.Sprint(prefix, 100+e.counter)
}

// word is like unique, but its results sort in random order.
func (e *editor) word() string { return e.unique(string(rune('a' + e.random.IntN(26)))) }

// some returns the ID of a random object. If there is none, it returns an ID that config.prune discards.
func (e *editor) some(kind string) string {
	if id := pick(e, e.config.list(kind, "name")); id != "" {
		return id
	}

	return kind
}

// someField returns a random field that has one of the names, or the zero value.
func (e *editor) someField(objects, names []string) field {
	var found []field
	for _, id := range objects {
		for _, name := range names {
			if e.config.get(id, name) != "" {
				found = append(found, field{id, name})
			}
		}
	}

	return pick(e, found)
}

// levels returns the objects that can have settings.
func (e *editor) levels() []string {
	roles := e.config.list(kindRole, "name")
	return slices.Concat([]string{"", "", staging, prod}, roles, roles, e.config.hostIDs())
}

func (e *editor) someSetting() field { return e.someField(e.levels(), settingKeys()) }
func (e *editor) someLabel() field   { return e.someField(e.config.hostIDs(), labelKeys()) }

func (e *editor) someAssignment() field {
	return e.someField(e.config.list(kindApp, "name"), e.config.list(kindRole, "name"))
}

// step is something that can happen in a history.
type step struct {
	name string
	run  func()
}

// edits returns all kinds of edits. An edit may have no effect.
func (e *editor) edits() []step {
	c := e.config
	return []step{
		{"Add a file", func() { e.addFile(e.some(kindApp)) }},
		{"Edit a file", func() { c.set(e.some(kindFile), "tail", e.word()) }},
		{"Remove a file", func() { c.set(e.some(kindFile), "name", "") }},
		{"Rename a file", func() { e.rename(e.some(kindFile), false) }},
		{"Reorder files", func() { c.set(e.some(kindFile), "position", e.word()) }},
		{"Move a file", func() { c.set(e.some(kindFile), "owner", e.some(kindApp)) }},

		{"Set a setting", e.setSetting},
		{"Remove a setting", func() { delete(c, e.someSetting()) }},
		{"Rename a setting", func() { e.renameField(e.someSetting(), pick(e, settingKeys())) }},
		{"Move a setting", func() { e.moveField(e.someSetting(), pick(e, e.levels())) }},

		{"Add an application", func() { e.addApp(e.some(kindRole)) }},
		{"Assign an application", func() { c.set(e.some(kindApp), e.some(kindRole), e.word()) }},
		{"Unassign an application", func() { delete(c, e.someAssignment()) }},
		{"Remove an application", func() { c.set(e.some(kindApp), "name", "") }},
		{"Rename an application", func() { e.rename(e.some(kindApp), e.oneIn(2)) }},
		{"Reorder applications", e.reorderApps},
		{"Move an application", func() { e.renameField(e.someAssignment(), e.some(kindRole)) }},

		{"Add a role", func() { e.addRole(pick(e, labelKeys())) }},
		{"Remove a role", func() { c.set(e.some(kindRole), "name", "") }},
		{"Rename a role", func() { e.rename(e.some(kindRole), e.oneIn(2)) }},
		{"Reorder roles", func() { c.set(e.some(kindRole), "priority", e.unique("")) }},
		{"Move a role", func() { c.set(e.some(kindRole), "selects", pick(e, labelKeys())) }},

		{"Add a label", func() { c.set(pick(e, c.hostIDs()), pick(e, labelKeys()), "member") }},
		{"Remove a label", func() { delete(c, e.someLabel()) }},
		{"Rename a label", func() { e.renameField(e.someLabel(), pick(e, labelKeys())) }},
		{"Move a label", func() { e.moveField(e.someLabel(), pick(e, c.hostIDs())) }},
	}
}

// createSite fills an empty site.
func (e *editor) createSite() {
	for _, label := range labelKeys() {
		e.addRole(label)
		e.setSetting()
	}

	e.addApp(e.some(kindRole))
	for i, id := range e.config.hostIDs() {
		e.config.set(id, labelKeys()[i%2], "member")
		e.config.set(id, pick(e, labelKeys()), "member")
	}

	for _, env := range []string{staging, prod} {
		e.config.set(env, "batch", pick(e, []string{"", "1"}))
	}
}

func (e *editor) add(kind string) string {
	id := e.unique(kind)
	e.config.set(id, "name", e.word())
	return id
}

func (e *editor) addRole(label string) {
	role := e.add(kindRole)
	e.config.set(role, "selects", label)
	e.config.set(role, "priority", e.unique(""))
	e.addApp(role)
}

func (e *editor) addApp(role string) {
	app := e.add(kindApp)
	e.config.set(app, role, e.word())
	e.addFile(app)
}

func (e *editor) addFile(app string) string {
	file := e.add(kindFile)
	e.config.set(file, "owner", app)
	e.config.set(file, "directory", pick(e, []string{"", "", "shared"}))
	for _, name := range []string{"position", "head", "tail"} {
		e.config.set(file, name, e.word())
	}

	return file
}

func (e *editor) setSetting() { e.config.set(pick(e, e.levels()), pick(e, settingKeys()), e.word()) }

// rename gives an object a new name. Unless the rename is declared, Muster sees a removal and a new object.
func (e *editor) rename(id string, isDeclared bool) {
	old := e.config.get(id, "name")
	if old == "" {
		return
	}

	e.config.set(id, "name", e.word())
	e.config.set(id, "renamedFrom", "")
	if isDeclared {
		e.config.set(id, "renamedFrom", old)
	}
}

func (e *editor) reorderApps() {
	role := e.some(kindRole)
	for _, app := range slices.Backward(e.config.appsOf(role)) {
		e.config.set(app, role, e.unique("m"))
	}
}

func (e *editor) renameField(from field, name string) { e.replaceField(from, field{from.object, name}) }
func (e *editor) moveField(from field, id string)     { e.replaceField(from, field{id, from.name}) }

func (e *editor) replaceField(from, to field) {
	if value, ok := e.config[from]; ok {
		delete(e.config, from)
		e.config[to] = value
	}
}
