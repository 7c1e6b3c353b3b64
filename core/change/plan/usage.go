package plan

import (
	"iter"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// usage is what a template, or all templates of one version of an application, may read.
type usage struct {
	variables freemarker.Uses
	facts     []string        // prefixes of the names of facts, so "" stands for all of them
	handled   map[string]bool // the triggers of the application's handlers
	cost      freemarker.Cost // of parsing the files
}

// uses reports whether a key matters to a template or a handler.
func (u *usage) uses(key string) bool { return u.variables.Reads(key) || u.handled[key] }

func (u *usage) readsFact(name string) bool {
	return slices.ContainsFunc(u.facts, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

func (u *usage) add(other *usage) {
	u.variables = addUses(u.variables, other.variables)
	u.facts = model.Union(u.facts, other.facts)
	u.cost = u.cost.Plus(other.cost)
}

// factAccess matches each mention of the facts, and captures the start of the name that follows it, if any.
var factAccess = regexp.MustCompile(FactsVariable + `(?:\.(\w+))?`)

// templateUsage returns the usage of a template that reads the given variables.
func templateUsage(text string, variables freemarker.Uses) *usage {
	// The names are parts of the template's text, and would keep all of it in memory.
	names := make(map[string]bool, len(variables.Names))
	for name, isRead := range variables.Names {
		names[strings.Clone(name)] = isRead
	}

	u := &usage{variables: freemarker.Uses{Names: names, Any: variables.Any}}
	switch {
	case !variables.Reads(FactsVariable):
	case variables.Any || strings.Contains(text, `\x`): // an escape could disguise the variable
		u.facts = []string{""}
	default:
		for _, match := range factAccess.FindAllStringSubmatch(text, -1) {
			u.facts = append(u.facts, strings.Clone(match[1]))
		}
	}

	return u
}

// bytesPerName is the approximate memory of one name in a usage, apart from its text.
const bytesPerName = 64

// memory estimates the size of the usage in bytes.
func (u *usage) memory() int {
	return nameMemory(maps.Keys(u.variables.Names)) + nameMemory(maps.Keys(u.handled)) + nameMemory(slices.Values(u.facts))
}

func nameMemory(names iter.Seq[string]) (size int) {
	for name := range names {
		size += bytesPerName + len(name)
	}

	return size
}

// fileUsage returns the usage of a file. It is cached by content, so that uploading one file parses no other.
func fileUsage(r state.Reader, k model.TemplatedRow, f *model.File) *usage {
	key := parsedKeyOf(k, f)
	if u, ok := state.NodeCache(r).Get(key).(*usage); ok {
		return u
	}

	p := parsedFile(r, k, f)
	u := templateUsage(string(p.content), p.uses)
	u.cost = p.cost
	if p.err == nil { // missing content may be uploaded again
		state.NodeCache(r).Put(key, u, u.memory())
	}

	return u
}

// isBeyondBudget reports whether files are too large to render, even if cost includes two versions of each.
func isBeyondBudget(cost freemarker.Cost) bool {
	return cost.Steps > 2*freemarker.MaxSteps || cost.Bytes > 2*freemarker.MaxWorkBytes
}

// usageOf returns the usage of an application that is not expanded. It is cached for each version of the row.
func usageOf(r state.Reader, app *model.ApplicationRow) *usage {
	type usageKey versionKey
	return state.CachedBySize(r, usageKey(versionKeyOf(app)), func() (*usage, int) {
		u := documentUsage(r, app)
		for _, f := range model.TemplatesOf(app) {
			if isBeyondBudget(u.cost) { // assume the worst instead of parsing the rest
				u.add(templateUsage("", freemarker.Uses{Any: true}))
				break
			}

			u.add(fileUsage(r, app, f))
		}

		return u, u.memory()
	})
}

// entryUsage returns the usage of the attributes of an application's entries.
func entryUsage(r state.Reader, app *model.ApplicationRow) *usage {
	u := &usage{variables: freemarker.Uses{Names: map[string]bool{}}}
	for _, entry := range app.Document.Entries {
		for _, template := range entry.Templates() {
			u.add(templateUsage(template.Text, parseAttribute(r, app.OrgID, template.Text).uses))
		}

		if entry.Type == resourcetype.Playbooks { // the attribute host defaults to the host's name
			u.variables.Names[HostVariable] = true
		}
	}

	return u
}

// documentUsage is like usageOf, but ignores the contents of files.
func documentUsage(r state.Reader, app *model.ApplicationRow) *usage {
	doc := &app.Document
	u := &usage{variables: freemarker.Uses{Names: map[string]bool{}}, handled: map[string]bool{}}
	for i := range doc.Handlers {
		for _, trigger := range doc.Handlers[i].On {
			u.handled[trigger] = true
		}
	}

	if !doc.IsTemplate() {
		u.add(entryUsage(r, app))
		return u
	}

	templates := compile(r, app)
	u.add(templates.entries)
	u.add(templates.usage)
	if dependsOnSystem(doc) {
		u.variables.Names[FactsVariable] = true
		u.facts = append(u.facts, "os") // see identifiesSystem
	}

	if u.handled[FactsVariable] {
		u.facts = append(u.facts, "")
	}

	return u
}
