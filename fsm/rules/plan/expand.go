package plan

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/revision"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/jsonschema"
)

// maxCachedResources is how many resources the cached expansions of one application have together.
const maxCachedResources = 2 * model.MaxFiles

// compiled holds the parsed templates of a format 2 application and a cache of its expansions. All hosts share it.
type compiled struct {
	templates  map[string]parsed             // templates in fields and defaults, by their text
	uses       freemarker.Uses               // variables that those templates read, and the keys of parameters
	fields     freemarker.Uses               // variables that the fields alone read, which decide what is declared
	defaults   map[string]freemarker.Uses    // variables that each default that is a template reads, by key
	schemas    map[string]*jsonschema.Schema // by key
	text       string                        // the templates that read facts
	namesFacts bool                          // true if text names every fact that the templates read

	mu        sync.Mutex
	results   map[string]expansion // cached expansions, by a digest of their inputs
	resources int                  // total number of resources in results
}

// expansion is the result of expanding an application.
type expansion struct {
	app *model.ApplicationRow
	err error
}

// compiledKey is the cache key of compiled.
type compiledKey indexKey

// compile parses the templates of an application of format 2, once for each version of its row.
func compile(r state.Reader, app *model.ApplicationRow) *compiled {
	key := compiledKey{app, app.Version}
	if app.Derived == nil {
		return state.Cached(r, key, func() *compiled { return newCompiled(r, app) })
	}

	c, ok := app.Derived.Load(key)
	if !ok {
		c, _ = app.Derived.LoadOrStore(key, newCompiled(r, app))
	}

	return c.(*compiled)
}

// newCompiled parses the templates in the fields and parameter defaults of a format 2 application (one in which any
// field can be a template), and compiles its parameter schemas. It also records which variables and facts the templates
// read, so that hosts that agree on those can share one cached expansion, that is, one evaluated copy of the
// application. Parse errors are stored with their templates, and reported on use.
func newCompiled(r state.Reader, app *model.ApplicationRow) *compiled {
	// Parsing is expensive, so wait until the organization may start such work.
	state.Admit(r, app.OrgID)
	c := &compiled{
		templates: map[string]parsed{},
		uses:      freemarker.Uses{Names: map[string]bool{}},
		defaults:  map[string]freemarker.Uses{},
		schemas:   map[string]*jsonschema.Schema{},
		results:   map[string]expansion{},
	}

	var readFacts []string

	// addTemplate parses a template once, and records and returns the variables that it reads.
	addTemplate := func(text string) (uses freemarker.Uses) {
		p, had := c.templates[text]
		if !had {
			p.template, p.err = parseField(text)
			c.templates[text] = p
		}

		if p.err == nil {
			uses = p.template.Uses()
		}

		c.uses = addUses(c.uses, uses)
		if uses.Names[FactsVariable] {
			readFacts = append(readFacts, text)
		}

		return uses
	}

	for _, t := range app.Document.FieldTemplates() {
		c.fields = addUses(c.fields, addTemplate(t.Text))
	}

	for _, p := range app.Document.Parameters {
		for _, text := range model.TemplatesIn(p.Value) {
			c.defaults[p.Key] = addUses(c.defaults[p.Key], addTemplate(text))
		}

		if s, err := jsonschema.Compile(p.Schema); err == nil && len(p.Schema) > 0 {
			c.schemas[p.Key] = s
			c.uses.Names[p.Key] = true
		}
	}

	for key := range c.defaults {
		c.uses.Names[key] = true
	}

	// Facts describe a machine, and the cache key should include only the ones that the templates read. namesFacts says
	// that searching c.text finds them all. That requires every access to have the form _facts.NAME, with no dynamic
	// lookups (uses.Any) and no backslash escapes that could disguise a name.
	c.text = strings.Join(readFacts, "\n")
	c.namesFacts = !c.uses.Any && strings.Count(c.text, FactsVariable) == len(namedFact.FindAllString(c.text, -1)) &&
		!strings.Contains(c.text, `\`)
	return c
}

// namedFact matches the beginning of a fact that a template reads by its name.
var namedFact = regexp.MustCompile(FactsVariable + `\.\w`)

// clock matches the special variable with the current time.
var clock = regexp.MustCompile(`(^|[^\w)\]])\.now\b`)

func parseField(text string) (*freemarker.Template, error) {
	if clock.MatchString(text) {
		return nil, errors.New("only contents may read the time: remove .now")
	}

	return freemarker.Parse("field", text,
		freemarker.Options{Limits: freemarker.Limits{Output: 1 << 20, Steps: 500_000, Work: 16 << 20}})
}

// addUses adds more to the uses in to, which it may change.
func addUses(to, more freemarker.Uses) freemarker.Uses {
	if to.Names == nil {
		to.Names = map[string]bool{}
	}

	maps.Copy(to.Names, more.Names)
	to.Any = to.Any || more.Any
	return to
}

// template returns the parsed template of a field or default. Text that is not in the document, such as an address that
// Expand has built, is parsed on each call.
func (c *compiled) template(text string) (*freemarker.Template, error) {
	if p, ok := c.templates[text]; ok {
		return p.template, p.err
	}

	return parseField(text)
}

// usesIn returns the variables that the templates in a JSON value may read.
func (c *compiled) usesIn(value json.RawMessage) (uses freemarker.Uses) {
	for _, text := range model.TemplatesIn(value) {
		if t, err := c.template(text); err == nil {
			uses = addUses(uses, t.Uses())
		}
	}

	return uses
}

// withDependents returns keys, and the parameters whose defaults may read one of them, directly or through others.
func withDependents(r state.Reader, app *model.ApplicationRow, keys []string) []string {
	if !app.Document.IsTemplate() {
		return keys
	}

	c := compile(r, app)
	keys = slices.Clone(keys)
	for _, p := range app.Document.Parameters {
		if uses, ok := c.defaults[p.Key]; ok && !slices.Contains(keys, p.Key) && slices.ContainsFunc(keys, uses.Reads) {
			keys = append(keys, p.Key)
		}
	}

	return keys
}

// CheckApplication returns an Invalid error for the first invalid template in an application's document. It checks the
// inline contents of files, but not uploaded contents.
func CheckApplication(r state.Reader, app *model.ApplicationRow) error {
	doc := &app.Document

	// In the older format, only the items of the "resources" list have templates in the document.
	if err := checkEntryTemplates(r, app); err != nil || !doc.IsTemplate() {
		return err
	}

	c := newCompiled(r, app)
	for _, t := range doc.FieldTemplates() {
		if _, err := c.template(t.Text); err != nil {
			return model.Errorf(model.Invalid, "%s: %v", t.Place, err)
		}
	}

	if err := c.checkDefaults(doc.Parameters); err != nil {
		return err
	}

	for i := range doc.Files {
		f := &doc.Files[i]
		if f.Content == nil {
			continue
		}

		if err := CheckTemplate(r, app.OrgID, f, []byte(*f.Content)); err != nil {
			return model.Errorf(model.Invalid, "files[%d].content: %v", i, err)
		}
	}

	return nil
}

// checkDefaults returns an Invalid error if a parameter's default is an invalid template, or reads itself or a later
// parameter. Defaults are evaluated in order.
func (c *compiled) checkDefaults(parameters []model.Parameter) error {
	for i, p := range parameters {
		for _, text := range model.TemplatesIn(p.Value) {
			if _, err := c.template(text); err != nil {
				return model.Errorf(model.Invalid, "parameters[%d].value: %v", i, err)
			}
		}

		for _, later := range parameters[i:] {
			if c.defaults[p.Key].Names[later.Key] {
				return model.Errorf(model.Invalid,
					"parameters[%d].value: it reads %q, but may read only earlier parameters: change their order", i, later.Key)
			}
		}
	}

	return nil
}

// Expansion returns a context's application as it applies to its host, which for format 2 means expanded. If the
// expansion fails, it returns the application without resources, and an Invalid error that names the application, field
// and host. The row is nil if the application was deleted. It is shared, and must not be modified.
func Expansion(r revision.View, ctx *model.ContextRow) (*model.ApplicationRow, error) {
	app, ok := state.Get[model.ApplicationRow](r, ctx.AppID)
	if !ok || !app.Document.IsTemplate() {
		return app, nil
	}

	host, ok := state.Get[model.HostRow](r, ctx.HostID)
	if !ok {
		return app.Unexpanded(), nil
	}

	chain := listedChain(r, lookup.OwnerOf(ctx))
	expanded, err := expandFor(r, host, app, chain, SeeAll)
	if err != nil {
		return expanded, err
	}

	if err := checkEmptyLists(r, host, app, expanded, chain); err != nil {
		return app.Unexpanded(), err
	}

	return expanded, nil
}

// ApplicationOn is like Expansion, for callers that only inspect the result. If the application cannot be expanded, it
// returns the last successful expansion, because that is what the machine still has. Do not render or apply its
// resources. It returns false if the application was deleted.
func ApplicationOn(r revision.View, ctx *model.ContextRow) (*model.ApplicationRow, bool) {
	app, err := Expansion(r, ctx)
	if err != nil { // the error appears as a failing task when a change is planned
		app = lastExpansion(r, ctx, app)
	}

	return app, app != nil
}

// Installed finds an application on a host by name, and returns its context and its Expansion. It can fail with a
// NotFound or Invalid error.
func Installed(r revision.View, orgID, hostID, appName string) (*model.ContextRow, *model.ApplicationRow, error) {
	ctx, _, err := lookup.ContextByName(r, orgID, hostID, appName)
	if err != nil {
		return nil, nil, err
	}

	app, err := Expansion(r, ctx)
	return ctx, app, err
}

// expandFor expands a format 2 application (one in which any field can be a template) for a host: it evaluates the
// templates in its fields with the settings that the host inherits through chain, which yields a plain list of
// resources. Secrets, and settings that the permission check see hides, are replaced by masks, so the result can be
// cached and shown. The result is shared and must not be modified.
//
// On failure it returns the application without resources and an Invalid error.
func expandFor(
	r state.Reader, host *model.HostRow, app *model.ApplicationRow, chain Chain, see See,
) (*model.ApplicationRow, error) {
	chain.Templated = app
	renderer, vars := resolveChain(r, host.OrgID, chain, func(o model.Owner, secret bool) bool {
		return !secret && see(o, false)
	})
	templates := compile(r, app)
	facts := renderer.facts(host)

	// Hosts that agree on every value that the templates read share one cached result.
	key := templates.key(r, host, app, vars, facts) + string(model.ToJSON(renderer.defaults))
	templates.mu.Lock()
	result, ok := templates.results[key]
	templates.mu.Unlock()
	if !ok {
		renderer.load(host, vars)
		result.app, result.err = templates.expand(renderer, app, vars, facts)
		if !errors.Is(result.err, context.DeadlineExceeded) { // a timeout may not happen again
			templates.store(key, result)
		}
	}

	if result.err == nil {
		return result.app, nil
	}

	// Name the part of the application that failed, if it is known.
	failure, ok := errors.AsType[*model.ExpansionError](result.err)
	if !ok || failure.Part == "" {
		return app.Unexpanded(), model.Errorf(model.Invalid, "application %s on %s: %v", app.Name, host.Name, result.err)
	}

	return app.Unexpanded(), model.Errorf(model.Invalid, "application %s: %s on %s: %v",
		app.Name, failure.Part, host.Name, failure.Err)
}

// key returns the cache key of an expansion: a digest of the settings, facts and host attributes that it may depend on.
func (c *compiled) key(r state.Reader, host *model.HostRow, app *model.ApplicationRow, vars, facts variables) string {
	var b []byte
	for _, name := range slices.Sorted(maps.Keys(vars)) {
		if c.uses.Reads(name) {
			b = fmt.Appendf(b, "%q=%s\n", name, vars[name])
		}
	}

	// Any two hosts differ in some fact, so include only the facts that the templates mention.
	for _, name := range slices.Sorted(maps.Keys(facts)) {
		decidesCompatibility := len(app.Document.Compatibility) > 0 && (name == "os" || name == "osVersion")
		if !c.namesFacts || decidesCompatibility || strings.Contains(c.text, FactsVariable+"."+name) {
			b = fmt.Appendf(b, "fact %q=%s\n", name, facts[name])
		}
	}

	if c.uses.Reads(HostVariable) {
		b = fmt.Appendf(b, "%s %q %q", host.ID, lookup.Path(r, host), host.Description)
	}

	return state.Digest(b)
}

func (c *compiled) store(key string, x expansion) {
	size := 16
	if x.app != nil {
		size += len(x.app.Document.Resources())
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	c.resources += size
	if c.resources > maxCachedResources {
		clear(c.results)
		c.resources = size
	}

	c.results[key] = x
}

// expand evaluates the templates in an application's fields with the renderer's data, and returns the application as a
// plain list of resources. It does not use the cache. It first checks that the application supports the host's
// operating system and that the parameter values match their schemas. All templates share one time limit.
func (c *compiled) expand(
	renderer *Renderer, app *model.ApplicationRow, vars, facts variables,
) (*model.ApplicationRow, error) {
	if err := checkCompatibility(app.Document.Compatibility, textOf(facts["os"]), textOf(facts["osVersion"])); err != nil {
		return nil, &model.ExpansionError{Part: "compatibility", Err: err}
	}

	if renderer.err != nil {
		return nil, renderer.err
	}

	if err := c.checkValues(app.Document.Parameters, vars); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(context.Background(), freemarker.MaxTime)
	defer cancel()
	return app.Expand(func(text string, item json.RawMessage) (json.RawMessage, error) {
		template, err := c.template(text)
		if err != nil {
			return nil, err
		}

		if err := ctx.Err(); err != nil {
			return nil, err
		}

		data := renderer.data
		if item != nil { // the resource is repeated for each item of a list
			value, err := freemarker.DecodeJSON(item)
			if err != nil {
				return nil, err
			}

			data = data.With(itemVariable, value)
		}

		value, _, err := template.Evaluate(ctx, data)
		return value, err
	})
}

// checkValues returns an error for the first parameter whose value does not match its schema.
func (c *compiled) checkValues(parameters []model.Parameter, vars variables) error {
	var checker jsonschema.Checker
	for _, p := range parameters {
		schema := c.schemas[p.Key]
		if schema == nil {
			continue
		}

		if err := checker.CheckMasked(schema, vars[p.Key], c.maskOf(p.Key, vars)); err != nil {
			return &model.ExpansionError{
				Part: "parameter " + p.Key,
				Err:  fmt.Errorf("the value does not match the schema: %w", err),
			}
		}
	}

	return nil
}

// maskOf tells the schema checker how to recognize masked secrets in a parameter's value. Only a default that reads a
// secret can have a mask inside a longer string. In a setting, that would be ordinary text and must match the schema.
func (c *compiled) maskOf(key string, vars variables) jsonschema.Mask {
	mask := jsonschema.Mask{Text: model.MaskText}
	if uses, ok := c.defaults[key]; ok {
		for name, value := range vars {
			mask.Inside = mask.Inside || (name != key && uses.Reads(name) && strings.Contains(string(value), mask.Text))
		}
	}

	return mask
}

// checkCompatibility returns an error unless the list is empty or includes the operating system. A listed version 9
// also matches 9.4.
func checkCompatibility(list []model.Compatibility, system, version string) error {
	var names []string
	for _, c := range list {
		if strings.EqualFold(c.Type, system) && (c.Version == "" || strings.HasPrefix(version+".", c.Version+".")) {
			return nil
		}

		names = append(names, strings.TrimSpace(c.Type+" "+c.Version))
	}

	switch {
	case len(list) == 0:
		return nil
	case system == "":
		return errors.New("the host has not reported its operating system yet")
	}

	return fmt.Errorf(
		"the host has %.40s %.40s, but the application is made for %s: add the system to the list if it works there",
		system, version, strings.Join(names, ", "))
}
