package plan

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// The variables that only expanded applications have.
const (
	FactsVariable = "_facts"
	itemVariable  = "item"
)

// FactsDigest returns the digest of the facts that an installation's application is expanded with. These are the host's
// facts, unless the installation keeps earlier ones. It returns "" if the host has no facts.
func FactsDigest(r state.Reader, hostID, installationID string) string {
	if row, ok := state.Get[model.FactsRow](r, hostID); ok {
		if held, ok := row.Held[installationID]; ok {
			return held.Digest
		}

		return row.Digest
	}

	if d, ok := state.Get[model.DocumentRow](r, model.DocumentKey(hostID, model.DocumentFacts)); ok {
		return d.Latest.Digest
	}

	return ""
}

// DecodeFacts returns the facts that are stored under a digest, without the boot time and uptime. The result is not
// nil.
func DecodeFacts(r state.Reader, orgID, digest string) map[string]json.RawMessage {
	if digest == "" {
		return variables{}
	}

	// Planning a host asks for its facts many times.
	type key struct{ orgID, digest string }
	facts, ok := state.TxCache(r).Get(key{orgID, digest}).(variables)
	if !ok {
		content, _ := state.Content(r, orgID, digest)
		facts = parseFacts(content)
		state.TxCache(r).Put(key{orgID, digest}, facts, 8*len(content))
	}

	return maps.Clone(facts)
}

func parseFacts(content []byte) variables {
	facts := variables{}
	_ = json.Unmarshal(content, &facts) // the inventory has validated it, if there is any
	delete(facts, "bootTime")
	delete(facts, "uptime")
	if facts == nil {
		return variables{}
	}

	return facts
}

func (re *Renderer) facts(host *model.HostRow) variables {
	if rec := re.chain.Recorded; rec != nil {
		facts := variables{}
		maps.Copy(facts, rec.Facts)
		return facts
	}

	installationID := ""
	if len(re.chain.Owners) > 0 {
		installationID = re.chain.Owners[0].ID
	}

	return DecodeFacts(re.r, host.OrgID, FactsDigest(re.r, host.ID, installationID))
}

// load sets the data that templates are rendered with to vars. For an application in which any field can be a
// template, it first adds the host's facts, and then evaluates the parameter defaults that are templates, in order, so
// that each can read the earlier ones. Both are also added to vars. An error is stored in re.err, and fails every later
// rendering.
func (re *Renderer) load(host *model.HostRow, vars variables) {
	app := re.chain.Template()
	if app != nil {
		vars[FactsVariable] = model.ToJSON(re.facts(host))
		re.compiled = compile(re.r, app)
		re.derived = map[string][]model.Source{}
	}

	re.data, re.err = dataOf(hostSeenBy(re.r, re.chain, host), vars)
	if app == nil {
		return
	}

	for i, param := range app.Document.Parameters {
		template, ok := re.defaults[param.Key]
		if !ok || re.err != nil {
			continue
		}

		value, decoded, sources, err := re.evaluateDefault(template, param.Schema)
		if err != nil {
			re.err = &model.ExpansionError{
				Part:      "parameter " + param.Key,
				Parameter: param.Key,
				Path:      model.ItemPath("parameters", i) + ".value",
				Err:       fmt.Errorf("value: %w", err),
			}
		}

		re.defaults[param.Key] = value
		re.derived[param.Key] = sources
		re.data = re.with(param.Key, decoded)
		if decoded != nil {
			vars[param.Key] = value
		}
	}
}

// evaluateDefault returns the value of a parameter's template, as JSON and decoded. It also returns the JSON and the
// sources with an error.
func (re *Renderer) evaluateDefault(
	template, schema json.RawMessage,
) (value json.RawMessage, decoded *freemarker.Value, sources []model.Source, err error) {
	value, sources, err = re.evaluateJSON(template)

	// The template may have failed only because it read a masked value. Mask its result instead of reporting an
	// error.
	if err != nil && re.see != nil && !re.see.All(sources) {
		value = json.RawMessage(lookup.Mask)
		err = nil
	}

	value = resolve.AsTyped(re.r, value, schema)
	if err != nil {
		return value, nil, sources, err
	}

	// The decoded value stays in memory.
	if err := re.budget.Spend(freemarker.Cost{Bytes: freemarker.JSONMemory(value)}); err != nil {
		return value, nil, sources, err
	}

	decoded, err = freemarker.DecodeJSON(value)
	return value, decoded, sources, err
}

// evaluator returns a function that evaluates templates of fields, and adds their sources to read.
func (re *Renderer) evaluator(read *[]model.Source) func(string) (json.RawMessage, error) {
	return func(text string) (json.RawMessage, error) {
		value, sources, err := re.evaluateField(text)
		*read = append(*read, slices.DeleteFunc(sources, func(s model.Source) bool { return slices.Contains(*read, s) })...)
		return value, err
	}
}

func (re *Renderer) evaluateField(text string) (json.RawMessage, []model.Source, error) {
	t, err := re.field(text)
	if err != nil {
		return nil, re.settle(nil, err), err
	}

	return re.evaluate(t)
}

// field returns the parsed template of a field or default, and charges for finding it by its text.
func (re *Renderer) field(text string) (*freemarker.Template, error) {
	if err := re.budget.Spend(freemarker.Cost{Steps: len(text) / jsonBytesPerStep}); err != nil {
		return nil, err
	}

	p := re.compiled.template(re.budget, text)
	return p.template, p.err
}

func (re *Renderer) evaluateJSON(value json.RawMessage) (_ json.RawMessage, read []model.Source, err error) {
	value, err = model.EvaluateJSON(value, re.evaluator(&read))
	return value, read, err
}

// evaluate is like render, for a template that yields a JSON value rather than text.
func (re *Renderer) evaluate(t *freemarker.Template) (json.RawMessage, []model.Source, error) {
	data, read, err := re.scope()
	if err != nil {
		return nil, re.settle(read, err), err
	}

	value, uses, err := t.Evaluate(re.budget, data)
	err = re.checkRead(uses, err)
	return value, re.settle(re.sourcesOf(uses), err), err
}

// itemList is the result of evaluating an "each" expression with a Renderer's data.
type itemList struct {
	items []model.Item
	read  []model.Source
	err   error
}

// scope returns the template data for the resource that is being rendered. If the resource is one of several that an
// "each" list produces, the data includes its item. The sources are the settings that the item, or the error, may
// depend on.
func (re *Renderer) scope() (*freemarker.Value, []model.Source, error) {
	binding := re.bound
	if re.err != nil { // the error may depend on any setting
		if re.errSources == nil {
			re.errSources = re.sourcesOf(freemarker.Uses{Any: true})
		}

		return nil, slices.Clone(re.errSources), re.err
	}

	// Other organizations may be waiting for the request's CPU slot.
	state.Admit(re.r, re.orgID)
	if err := re.budget.Err(); err != nil {
		return nil, nil, err
	}

	// Forget the sources of the previous resource's item.
	delete(re.derived, itemVariable)
	if binding.Each == "" || re.compiled == nil {
		return re.data, nil, nil
	}

	list, ok := re.items[binding.Each]
	if !ok {
		// The resources were listed with masks in place of secrets, so evaluate the list again with the real values.
		// The binding is cleared meanwhile, because the list itself has no item.
		re.bound = model.Binding{}
		list.items, list.err = model.Items(json.RawMessage(binding.Each), re.evaluator(&list.read))
		re.bound = binding
		re.items[binding.Each] = list
	}

	if list.err != nil {
		return nil, list.read, fmt.Errorf("each: %w", list.err)
	}

	if binding.Index >= len(list.items) || len(list.items) != binding.Count {
		return nil, list.read, errors.New("each: the number of its items depends on a secret")
	}

	data, err := re.withItem(list.items[binding.Index].Value)
	re.derived[itemVariable] = list.read
	return data, list.read, err
}

// chain returns the chain of the current application.
func (p *planner) chain() resolve.Chain {
	if p.recording != nil {
		return p.recording.chain(p.r)
	}

	return resolve.ListedChain(p.r, lookup.OwnerOf(p.installation))
}

// renderer returns the Renderer of the current application.
func (p *planner) renderer() *Renderer {
	if p.data == nil {
		p.data = newChainRenderer(p.r, p.host, p.chain(), nil)
		p.data.afterFields(p.app)
		if err := costsOf(p.r, p.host.ID).check(p.app.ID); err != nil {
			p.data.err = err
		}
	}

	return p.data
}

// withSecrets evaluates the field of a resource that was left as a template when the application was expanded for the
// host, because it may read secrets: a user's password or a repository's location. It returns a copy of the resource
// with the real value, and the owners of the secrets that were read. Other resources are returned unchanged.
func (p *planner) withSecrets(r model.Resource) (model.Resource, []model.Owner, error) {
	binding := model.BindingOf(r)
	if binding.Secret == "" {
		return r, nil, nil
	}

	renderer := p.renderer()
	sources := []model.Source{}
	renderer.bound = binding
	value, err := renderer.evaluator(&sources)(binding.Secret)
	text := textOf(resolve.AsTyped(p.r, value, json.RawMessage(`{"type":"string"}`)))
	switch r := r.(type) {
	case *model.UserResource:
		u := *r
		u.Password = text
		return &u, resolve.SecretOwners(sources), err
	case *model.Repository:
		repository := *r
		repository.Location = text
		if _, invalid := repository.Source(); err == nil && invalid != nil {
			// The real error could quote the location, and with it a secret.
			return r, resolve.SecretOwners(sources), errors.New("with its secrets, the location is invalid")
		}

		return &repository, resolve.SecretOwners(sources), err
	}

	return r, nil, nil
}

// WithComputedDefaults returns the settings of an installation, with each default that is a template replaced by its
// value. The values may contain secrets.
func WithComputedDefaults(
	latest state.Reader, installation *model.InstallationRow, settings []resolve.Effective,
) []resolve.Effective {
	r := revision.ViewOf(latest, installation.HostID)
	p := newPlanner(r, installation)
	if p == nil {
		return settings
	}

	settings = slices.Clone(settings)
	for i, s := range settings {
		if value, ok := p.renderer().defaults[s.Key]; ok {
			settings[i].Value = value
		}
	}

	return settings
}

// TextOf returns the value of a setting or fact as text: a string without its quotes, and anything else as JSON.
func TextOf(value json.RawMessage) string {
	var text string
	if json.Unmarshal(value, &text) != nil {
		return string(value)
	}

	return text
}
