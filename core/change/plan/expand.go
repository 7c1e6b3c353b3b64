package plan

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/jsonschema"
)

// compiled holds the parsed templates of an application. All hosts share it.
type compiled struct {
	templates map[string]parsed             // templates in fields and defaults, by their text
	uses      freemarker.Uses               // variables that those templates read, and the keys of parameters
	fields    freemarker.Uses               // variables that the fields alone read, which decide what is declared
	defaults  map[string]freemarker.Uses    // variables that each default that is a template reads, by key
	schemas   map[string]*jsonschema.Schema // by key
	schemaErr error                         // why schemas is incomplete
	usage     *usage                        // of all those templates
	entries   *usage                        // of the attributes of entries

	setsDrift bool // the application or one of its resources may have its own drift mode

	orgID    string
	digest   string          // of the application's document
	rowBytes int             // approximate memory of the application's row
	cost     freemarker.Cost // of parsing the templates and compiling the schemas
}

// expansion is the result of expanding an application.
type expansion struct {
	app       *model.ApplicationRow
	err       error
	cost      freemarker.Cost // of the defaults and fields
	exhausted bool            // err is due to the budget
}

// expansionKey is the cache key of expansion.
type expansionKey struct {
	app    compiledKey
	inputs string // see compiled.inputs
}

// compiledKey is the cache key of compiled.
type compiledKey indexKey

// compile parses the templates of an application. The result is cached for each version of its row.
func compile(r state.Reader, app *model.ApplicationRow) *compiled {
	if app.Document.Behavior.Literal {
		return &compiled{usage: &usage{}}
	}

	key := compiledKey{app, app.Version}
	if c, ok := state.NodeCache(r).Get(key).(*compiled); ok {
		return c
	}

	c := newCompiled(r, app)
	state.NodeCache(r).Put(key, c, c.rowBytes+c.cost.Bytes)
	return c
}

// newCompiled parses the templates in the fields and parameter defaults of an application, and compiles its parameter
// schemas. It also records which variables and facts the templates read, so that hosts that agree on those can share
// one cached expansion, that is, one evaluated copy of the application. Parse errors are stored with their templates,
// and reported on use.
func newCompiled(r state.Reader, app *model.ApplicationRow) *compiled {
	budget := newBudget(r, app.OrgID)
	document := model.ToJSON(app.Document)
	c := &compiled{
		templates: map[string]parsed{},
		uses:      freemarker.Uses{Names: map[string]bool{}},
		defaults:  map[string]freemarker.Uses{},
		schemas:   map[string]*jsonschema.Schema{},
		orgID:     app.OrgID,
		digest:    state.Digest(document),
		entries:   entryUsage(r, app),
		setsDrift: bytes.Contains(document, []byte(`"drift":`)),
		rowBytes:  documentMemory(document) + bytesPerResource*len(app.Document.Files) + treeMemory(&app.Document),
	}

	var readFacts []string

	// addTemplate parses a template once, and records and returns the variables that it reads.
	addTemplate := func(text string) freemarker.Uses {
		p := c.template(budget, text)
		c.templates[text] = p
		c.uses = addUses(c.uses, p.uses)
		if p.uses.Names[FactsVariable] {
			readFacts = append(readFacts, text)
		}

		return p.uses
	}

	for _, t := range app.Document.FieldTemplates() {
		c.fields = addUses(c.fields, addTemplate(t.Text))
	}

	for _, p := range app.Document.Parameters {
		for _, text := range model.TemplatesIn(p.Value) {
			c.defaults[p.Key] = addUses(c.defaults[p.Key], addTemplate(text))
		}
	}

	c.schemaErr = c.compileSchemas(budget, app.Document.Parameters)
	for key := range c.defaults {
		c.uses.Names[key] = true
	}

	if dependsOnSystem(&app.Document) {
		c.uses.Names[model.AcceptedSystemsKey] = true
	}

	c.usage = templateUsage(strings.Join(readFacts, "\n"), c.uses)
	c.cost = budget.Used()
	return c
}

// compileSchemas compiles the valid schemas of parameters. It returns an error if they exhaust the budget.
func (c *compiled) compileSchemas(budget *freemarker.Budget, parameters []model.Parameter) error {
	checker := newChecker(budget)
	for _, p := range parameters {
		if len(p.Schema) == 0 {
			continue
		}

		var cost freemarker.Cost
		if schema, err := checker.Compile(p.Schema); err == nil {
			c.schemas[p.Key] = schema
			c.uses.Names[p.Key] = true
			cost.Bytes = schema.Memory()
		}

		if budget.Spend(cost) != nil {
			stopIfCanceled(budget)
			return fmt.Errorf("the schemas and templates take more than %d MiB or %d steps together: "+
				"use fewer rules, and shorter repetitions in patterns", freemarker.MaxWorkBytes>>20, freemarker.MaxSteps)
		}
	}

	return nil
}

// clock matches the special variable with the current time.
var clock = regexp.MustCompile(`(^|[^\w)\]])\.now\b`)

func parseField(budget *freemarker.Budget, text string) parsed {
	if clock.MatchString(text) {
		return parsed{err: errors.New("only contents may read the time: remove .now")}
	}

	return parse(budget, "field", text,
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
func (c *compiled) template(budget *freemarker.Budget, text string) parsed {
	if p, ok := c.templates[text]; ok {
		return p
	}

	return parseField(budget, text)
}

// usesIn returns the variables that the templates in a JSON value may read.
func (c *compiled) usesIn(r state.Reader, value json.RawMessage) (uses freemarker.Uses) {
	budget := newBudget(r, c.orgID)
	for _, text := range model.TemplatesIn(value) {
		uses = addUses(uses, c.template(budget, text).uses)
	}

	return uses
}

// withDependents returns keys, and the parameters whose defaults may read one of them, directly or through others.
func withDependents(r state.Reader, app *model.ApplicationRow, keys []string) []string {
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

	// In a literal application, only the items of the "resources" list have templates in the document.
	if err := checkEntryTemplates(r, app); err != nil || !doc.IsTemplate() {
		return err
	}

	c := newCompiled(r, app)
	for _, t := range doc.FieldTemplates() {
		if err := c.templates[t.Text].err; err != nil {
			return model.InvalidAt(t.Place, "%s: %v", t.Place, err)
		}
	}

	if err := c.checkDefaults(doc.Parameters); err != nil {
		return err
	}

	if c.schemaErr != nil {
		return model.InvalidAt("parameters", "parameters: %v", c.schemaErr)
	}

	for i := range doc.Files {
		f := &doc.Files[i]
		if f.Content == nil {
			continue
		}

		if err := CheckTemplate(r, app.OrgID, f, []byte(*f.Content)); err != nil {
			path := model.ItemPath("files", i) + ".content"
			return model.InvalidAt(path, "%s: %v", path, err).AtLine(TemplateLine(err))
		}
	}

	return nil
}

// checkDefaults returns an Invalid error if a parameter's default is an invalid template, or reads itself or a later
// parameter. Defaults are evaluated in order.
func (c *compiled) checkDefaults(parameters []model.Parameter) error {
	for i, p := range parameters {
		path := model.ItemPath("parameters", i) + ".value"
		for _, text := range model.TemplatesIn(p.Value) {
			if err := c.templates[text].err; err != nil {
				return model.InvalidAt(path, "%s: %v", path, err)
			}
		}

		for _, later := range parameters[i:] {
			if c.defaults[p.Key].Names[later.Key] {
				return model.InvalidAt(path,
					"%s: it reads %q, but may read only earlier parameters: change their order", path, later.Key)
			}
		}
	}

	return nil
}

// Expansion returns an installation's application, expanded for its host. If the expansion fails, it returns the
// application without resources, and an Invalid error that names the application, field and host. The row is nil if the
// application was deleted. It is shared, and must not be modified.
func Expansion(r revision.View, installation *model.InstallationRow) (*model.ApplicationRow, error) {
	app, ok := state.Get[model.ApplicationRow](r, installation.AppID)
	if !ok || !app.Document.IsTemplate() {
		return app, nil
	}

	host, ok := state.Get[model.HostRow](r, installation.HostID)
	if !ok {
		return app.Unexpanded(), nil
	}

	chain := resolve.ListedChain(r, lookup.OwnerOf(installation))
	expanded, err := expandFor(r, host, app, chain, resolve.SeeAll)
	if err != nil {
		return expanded, err
	}

	return checkExpansion(r, host, expanded, chain)
}

// checkExpansion completes Expansion with the checks that depend on the host's other applications.
func checkExpansion(
	r revision.View, host *model.HostRow, expanded *model.ApplicationRow, chain resolve.Chain,
) (*model.ApplicationRow, error) {
	app := chain.Application()
	if err := checkFollowers(r, host, expanded); err != nil {
		return app.Unexpanded(), err
	}

	return expanded, nil
}

// MaySetDriftMode reports whether an application of a host may override the host's drift mode. It expands nothing.
func MaySetDriftMode(r revision.View) bool {
	return slices.ContainsFunc(InstallationsByPosition(r, r.HostID()), func(installed *model.InstallationRow) bool {
		app, ok := state.Get[model.ApplicationRow](r, installed.AppID)
		return ok && (!app.Document.IsTemplate() || compile(r, app).setsDrift)
	})
}

// ApplicationOn is like Expansion, for callers that only inspect the result. If the application cannot be expanded, it
// returns the last successful expansion, because that is what the machine still has. Do not render or apply its
// resources. It returns false if the application was deleted.
func ApplicationOn(r revision.View, installation *model.InstallationRow) (*model.ApplicationRow, bool) {
	app, err := Expansion(r, installation)
	if err != nil { // the error appears as a failing task when a change is planned
		app = lastExpansion(r, installation, app)
	}

	return app, app != nil
}

// Installed finds an application on a host by name, and returns its installation and its Expansion. It can fail with a
// NotFound or Invalid error.
func Installed(r revision.View, orgID, hostID, appName string) (*model.InstallationRow, *model.ApplicationRow, error) {
	installation, _, err := lookup.InstallationByName(r, orgID, hostID, appName)
	if err != nil {
		return nil, nil, err
	}

	app, err := Expansion(r, installation)
	return installation, app, err
}

// expandFor expands an application for a host: it evaluates the templates in its fields with the settings that the host
// inherits through chain, which yields a plain list of resources. Secrets, and settings that the permission check see
// hides, are replaced by masks, so the result can be cached and shown. The result is shared and must not be modified.
//
// On failure it returns the application without resources and an Invalid error.
func expandFor(
	r state.Reader, host *model.HostRow, app *model.ApplicationRow, chain resolve.Chain, see resolve.See,
) (*model.ApplicationRow, error) {
	if app.Document.Behavior.Literal {
		return app, nil
	}

	chain.Templated = app
	renderer, vars := resolveChain(r, host.OrgID, chain, func(o model.Owner, secret bool) bool {
		return !secret && see(o, false)
	})
	templates := compile(r, app)
	facts := renderer.facts(host)

	costs := costsOf(r, host.ID)
	if err := costs.check(app.ID); err != nil {
		return app.Unexpanded(), expansionFailure(app, host, err)
	}

	// Hosts that agree on every value that the templates read share one cached result.
	inputs := templates.inputs(hostSeenBy(r, chain, host), app, renderer.withUnresolved(vars), renderer.defaults, facts)
	key := expansionKey{compiledKey{app, app.Version}, inputs}
	result, ok := state.NodeCache(r).Get(key).(expansion)
	if !ok {
		if err := storedExhaustion(r, host.ID, app.ID, key.inputs); err != nil {
			costs.note(app.ID, freemarker.Cost{Steps: freemarker.MaxSteps})
			return app.Unexpanded(), err
		}

		result = templates.expandOnce(renderer, host, app, vars, facts)
		state.NodeCache(r).Put(key, result, templates.rowBytes+result.size())
	}

	// The intermediate values are gone by now, so they count only for the time that they took.
	steps := result.cost.Steps + result.cost.Bytes/bytesPerStep
	if result.exhausted {
		steps = freemarker.MaxSteps
	}

	costs.note(app.ID, freemarker.Cost{Steps: steps})

	switch {
	case result.exhausted:
		return app.Unexpanded(), &exhaustedError{expansionFailure(app, host, result.err), key.inputs}
	case result.err != nil:
		return app.Unexpanded(), expansionFailure(app, host, result.err)
	}

	return result.app, nil
}

// expansionFailure returns the Invalid error for an expansion that failed with err. It names the part of the
// application that failed, if it is known.
func expansionFailure(app *model.ApplicationRow, host *model.HostRow, err error) error {
	failure, ok := errors.AsType[*model.ExpansionError](err)
	if !ok {
		failure = &model.ExpansionError{}
	}

	if failure.Part == "" {
		return model.InvalidAt(failure.Path, "application %s on %s: %v", app.Name, host.Name, err)
	}

	return model.InvalidAt(failure.Path, "application %s: %s on %s: %v", app.Name, failure.Part, host.Name, failure.Err)
}

// inputs returns a digest of everything that an expansion may depend on: the application, and the settings, computed
// defaults, facts and host attributes that its templates read. It is the same on every node.
func (c *compiled) inputs(
	host resolve.HostAttributes, app *model.ApplicationRow, vars, defaults, facts variables,
) string {
	digest := sha256.New()
	fmt.Fprintln(digest, c.digest)

	size := 0
	for _, name := range slices.Sorted(maps.Keys(vars)) {
		// Links can repeat a large value many times. Beyond this size the expansion fails, whatever the values are.
		size += len(vars[name])
		if size > freemarker.MaxDataMemory {
			fmt.Fprintln(digest, "too large")
			break
		}

		if c.uses.Reads(name) {
			fmt.Fprintf(digest, "%q=%s\n", name, vars[name])
		}
	}

	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		fmt.Fprintf(digest, "default %q=%s\n", name, defaults[name])
	}

	// Any two hosts differ in some fact, so include only the facts that the templates mention.
	checksSystem := dependsOnSystem(&app.Document)
	for _, name := range slices.Sorted(maps.Keys(facts)) {
		decidesCompatibility := checksSystem && identifiesSystem(name)
		if decidesCompatibility || c.usage.readsFact(name) {
			fmt.Fprintf(digest, "fact %q=%s\n", name, facts[name])
		}
	}

	if c.uses.Reads(HostVariable) {
		fmt.Fprintf(digest, "%q", host)
	}

	return hex.EncodeToString(digest.Sum(nil))
}

// size estimates the memory that an expansion needs in addition to its application.
func (x expansion) size() int {
	if x.app == nil {
		return len(x.err.Error())
	}

	withoutTrees := x.app.Document
	withoutTrees.Trees = nil
	return x.app.Cost.Size + bytesPerResource*len(withoutTrees.Resources()) + treeMemory(&x.app.Document)
}

// expandOnce evaluates the defaults and fields of an application with a renderer that has no data yet. It does not use
// the cache.
func (c *compiled) expandOnce(
	renderer *Renderer, host *model.HostRow, app *model.ApplicationRow, vars, facts variables,
) (result expansion) {
	renderer.load(host, vars)
	ofDefaults := renderer.budget.Used()
	result.app, result.err = c.expand(renderer, app, vars, facts)
	stopIfCanceled(renderer.budget)

	result.cost = renderer.budget.Used()
	if result.err != nil {
		result.exhausted = renderer.budget.Err() != nil
		return result
	}

	// The renderer for the contents evaluates the defaults again, so they must not count twice.
	ofFields := result.cost.Minus(ofDefaults)
	result.app.Cost.Steps = ofFields.Steps
	result.app.Cost.Bytes = ofFields.Bytes
	return result
}

// expand evaluates the templates in an application's fields with the renderer's data, and returns the application as a
// plain list of resources. It first checks that the application supports the host's
// operating system and that the parameter values match their schemas.
func (c *compiled) expand(
	renderer *Renderer, app *model.ApplicationRow, vars, facts variables,
) (_ *model.ApplicationRow, err error) {
	// A panic fails the application on this host like a mistake in it, instead of the transaction with all its hosts.
	defer state.CatchBug(renderer.r, &err)

	if err := checkCompatibility(&app.Document, vars, facts); err != nil {
		return nil, &model.ExpansionError{Part: "compatibility", Path: "compatibility", Err: err}
	}

	if renderer.err != nil {
		return nil, renderer.err
	}

	if c.schemaErr != nil {
		return nil, &model.ExpansionError{Part: "parameters", Path: "parameters", Err: c.schemaErr}
	}

	checker := newChecker(renderer.budget)
	for i, p := range app.Document.Parameters {
		if err := c.checkValue(renderer, checker, i, p.Key, vars); err != nil {
			return nil, err
		}
	}

	expanded, err := app.Expand(renderer.fieldEvaluator())
	if err != nil {
		return expanded, err
	}

	// Only now is it known whether the host gets any of the containers.
	if err := checkPodman(&expanded.Document, vars, facts); err != nil {
		return nil, &model.ExpansionError{Part: "containers", Err: err}
	}

	return expanded, nil
}

// fieldEvaluator returns the function that evaluates the templates in an application's fields.
func (re *Renderer) fieldEvaluator() model.Evaluator {
	// The fields of an instance are evaluated one after another, so each item is decoded only once.
	var lastItem json.RawMessage
	var itemData *freemarker.Value
	return func(text string, item json.RawMessage) (json.RawMessage, error) {
		template, err := re.field(text)
		if err != nil {
			return nil, err
		}

		data := re.data
		if item != nil { // the resource is repeated for each item of a list
			if !bytes.Equal(item, lastItem) {
				if itemData, err = re.withItem(item); err != nil {
					return nil, err
				}

				lastItem = item
			}

			data = itemData
		}

		value, read, err := template.Evaluate(re.budget, data)
		return value, re.checkResolved(read, err)
	}
}

// checkValue returns an error if the value of the parameter at index does not match its schema.
func (c *compiled) checkValue(re *Renderer, checker *jsonschema.Checker, index int, key string, vars variables) error {
	schema := c.schemas[key]
	if schema == nil {
		return nil
	}

	if err := checker.CheckMasked(schema, vars[key], c.maskOf(key, vars)); err != nil {
		err = re.blameEmptyList(map[string]bool{key: true}, err)
		return &model.ExpansionError{
			Part:      "parameter " + key,
			Parameter: key,
			Path:      model.ItemPath("parameters", index),
			Err:       fmt.Errorf("the value does not match the schema: %w", err),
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
