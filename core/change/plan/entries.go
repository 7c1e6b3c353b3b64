package plan

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxRenderedEntries limits the total size, in bytes, of the rendered attributes of one application's entries on one
// host.
const maxRenderedEntries = 2 << 20

// maxPlaybookBytes limits the rendered attributes of a playbook, which need more room than others because of its Vault.
const maxPlaybookBytes = model.MaxAttributeBytes + resourcetype.MaxVaultBytes

// attributeKey is the cache key of a template in an attribute.
type attributeKey struct{ text string }

// parseAttribute parses a template in an attribute, with a budget of its own.
func parseAttribute(r state.Reader, orgID, text string) parsed {
	if p, ok := state.TxCache(r).Get(attributeKey{text}).(parsed); ok {
		return p
	}

	limits := freemarker.Limits{Output: maxPlaybookBytes, Steps: 100_000, Work: 4 << 20}
	p := parse(newBudget(r, orgID), "attribute", text, freemarker.Options{Limits: limits})
	state.TxCache(r).Put(attributeKey{text}, p, p.cost.Bytes)
	return p
}

// parseAttribute is like the function parseAttribute, but charges the budget.
func (re *Renderer) parseAttribute(text string) parsed {
	return re.parseOnce(attributeKey{text}, func() parsed { return parseAttribute(re.r, re.orgID, text) })
}

// attributeError adds the attribute's name to a template error. If the error looks like the result of a shell's
// ${NAME}, it also adds a hint.
func attributeError(attribute string, err error) error {
	var templateErr *freemarker.Error
	if errors.As(err, &templateErr) &&
		(templateErr.Phase == freemarker.ParsePhase || templateErr.Kind == freemarker.Missing) {
		err = fmt.Errorf(
			`%w (if the text is not a template, as with a shell's ${NAME}, add "verbatim": true to the resource)`, err)
	}

	return resourcetype.InAttribute(attribute, err)
}

// checkEntryTemplates returns an Invalid error if an attribute of one of the application's entries contains an invalid
// template.
func checkEntryTemplates(r state.Reader, app *model.ApplicationRow) error {
	for i := range app.Document.Entries {
		e := &app.Document.Entries[i]
		for _, t := range e.Templates() {
			if err := parseAttribute(r, app.OrgID, t.Text).err; err != nil {
				path := model.ItemPath("resources", i) + ".attributes." + t.Attribute
				return model.InvalidAt(path, "%s: %v", e.Label(), attributeError(t.Attribute, err))
			}
		}
	}

	return nil
}

// entryUses returns the variables that entries may read.
func entryUses(r state.Reader, orgID string, entries ...model.Entry) freemarker.Uses {
	all := freemarker.Uses{Names: map[string]bool{}}
	for i := range entries {
		for _, text := range entries[i].Templates() {
			all = addUses(all, parseAttribute(r, orgID, text.Text).uses)
		}
	}

	return all
}

// entry renders, in place, the templates in want, which holds the attributes of an entry (an item of an application's
// "resources" list). It returns the attributes and strings that the agent must mask in its output, and the owners of
// the secrets that were read. After an error, those results cover what was rendered so far.
func (re *Renderer) entry(
	item *model.Entry, want map[string]any,
) (secrets resourcetype.Secrets, owners []model.Owner, err error) {
	if item.Verbatim {
		return secrets, nil, nil
	}

	// A resource type that a plugin provides has no built-in definition. The zero value marks no attribute as secret.
	definition, _ := resourcetype.Get(item.Type)

	// If the entry is repeated for a list, this makes its list item available to the templates.
	re.bound = model.BindingOf(item)
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if item.IsData(name) {
			continue
		}

		secret := definition.IsSecret(name)
		literals := want[name]
		var results []templateResult

		// afterRender runs for each template in the attribute. It notes the secrets that were read, and enforces the
		// size limit.
		afterRender := func(result templateResult, err error) error {
			results = append(results, result)
			if secretOwners := resolve.SecretOwners(result.read); len(secretOwners) > 0 {
				secret = true
				owners = model.AddOwners(owners, secretOwners)
				secrets.Texts = append(secrets.Texts, re.secretsIn(result.text, result.uses)...)
			}

			re.entryBytes += len(result.text)
			if re.entryBytes > maxRenderedEntries {
				return fmt.Errorf("the templates of the application's resources give more than %d bytes together",
					maxRenderedEntries)
			}

			return err
		}

		want[name], err = re.attribute(definition, name, want[name], afterRender)
		if err != nil {
			return secrets, owners, attributeError(name, err)
		}

		if secret {
			secrets.Attributes = append(secrets.Attributes, name)
		}

		if secret && !definition.IsSecret(name) {
			secrets.Listed = append(secrets.Listed, name)
			secrets.Texts = model.Union(secrets.Texts, re.secretTextsOf(want[name], literals, results))
		}
	}

	return secrets, owners, nil
}

// attribute renders the templates in the value of one attribute. If the application was expanded, the results keep
// their JSON types. Otherwise they are strings. afterRender is called with the result and the error of each template,
// and returns the error to report.
func (re *Renderer) attribute(
	definition resourcetype.Definition,
	name string,
	value any,
	afterRender func(templateResult, error) error,
) (any, error) {
	if !re.bound.Expanded {
		return definition.Render(name, value, func(template string) (string, error) {
			p := re.parseAttribute(template)
			if p.err != nil {
				return "", afterRender(templateResult{uses: p.uses, read: re.settle(nil, p.err)}, p.err)
			}

			text, read, err := re.render(p.template)
			return text, afterRender(templateResult{template: template, uses: p.uses, read: read, text: text}, err)
		})
	}

	return definition.Evaluate(name, value, func(template string) (json.RawMessage, error) {
		p := re.parseAttribute(template)
		if p.err != nil {
			return nil, afterRender(templateResult{uses: p.uses, read: re.settle(nil, p.err)}, p.err)
		}

		value, read, err := re.evaluate(p.template)
		result := templateResult{
			template: template,
			uses:     p.uses,
			read:     read,
			value:    value,
			text:     cmp.Or(textOf(value), string(value)),
		}
		return value, afterRender(result, err)
	})
}

// secretsIn returns the values of secret settings that a template has copied into a string.
func (re *Renderer) secretsIn(text string, uses freemarker.Uses) (found []string) {
	keys := slices.Sorted(maps.Keys(uses.Names))
	if re.compiled != nil { // items and defaults may contain any of them
		keys = re.chain.Keys(re.r)
	}

	_ = re.budget.Spend(freemarker.Cost{Steps: 4 * len(keys)}) // the next rendering checks it
	for _, key := range keys {
		if re.unresolved[key] != nil { // expanding it again would escape the limit for all references of a chain
			continue
		}

		if e, ok := re.chain.Get(re.r, key); ok {
			e, _ = re.chain.Blindfolded(re.r, e)
			found = append(found, re.marks.Secrecy(re.chain, key).Texts(e.Value)...)
		}
	}

	return slices.DeleteFunc(found, func(secret string) bool {
		// Inside a list or an object, the secret appears with escapes.
		return !strings.Contains(text, secret) && !strings.Contains(text, strings.Trim(strconv.Quote(secret), `"`))
	})
}

// entry completes the task of an entry, and want, which holds its attributes.
func (p *planner) entry(e *model.Entry, t *model.Task, want map[string]any) error {
	if err := p.attributes(e, t, want); err != nil || e.Type != resourcetype.Playbooks {
		return err
	}

	return p.addTree(e, t, want)
}

// attributes renders the attributes of an entry in want, validates the result, and updates t. After an error, want is
// empty.
func (p *planner) attributes(e *model.Entry, t *model.Task, want map[string]any) error {
	t.Place = e.Placed()
	t.Builds = p.isBuild(e, want)

	// The server decides which host runs the command, so the agent never sees this attribute.
	if e.Type == resourcetype.Commands {
		t.Once = want[resourcetype.Once] == true
		delete(want, resourcetype.Once)
		t.Guard = want[resourcetype.Guard] == true
	}

	switch label := e.Ref().Label(); {
	case t.Guard:
		t.Description = "Run guard " + model.DeclaredName(t.Origin.Name)
	case t.Once:
		t.Description = "Prepare " + label + ", which runs once for its role"
	case e.Type == resourcetype.Commands && resourcetype.HasCheck(want):
		t.Description = "Run " + label + ", if its check fails"
	case e.Type == resourcetype.Commands:
		t.Description = "Prepare " + label + ", which runs only when notified"
	case e.Type == resourcetype.Playbooks:
		t.Description = "Run " + label
	}

	if len(e.Templates()) == 0 {
		return nil
	}

	p.draft.noteTemplate(t, string(model.ToJSON(want)))
	secrets, owners, err := p.renderer().entry(e, want)
	t.Secret = len(owners) > 0
	p.draft.Secrets = model.AddOwners(p.draft.Secrets, owners)
	if len(secrets.Attributes) > 0 {
		want[resourcetype.SecretsMember] = secrets
	}

	if err != nil {
		clear(want)
		return err
	}

	if err := checkRendered(t, want); err != nil {
		clear(want)
		return err
	}

	if t.Once && t.Secret {
		t.Inputs = p.onceInputs(e)
	}

	return nil
}

// checkRendered returns the error with which the agent would refuse the attributes of a task.
func checkRendered(t *model.Task, want map[string]any) error {
	rendered, secrets := resourcetype.CutSecrets(model.ToJSON(want))
	limit := model.MaxAttributeBytes
	if t.Type == resourcetype.Playbooks {
		limit = maxPlaybookBytes
	}

	if len(rendered) > limit {
		return fmt.Errorf("the rendered attributes have more than %d bytes", limit)
	}

	d, builtIn := resourcetype.Get(t.Type)
	if !builtIn {
		return nil
	}

	if err := d.CheckSecrets(secrets.Attributes); err != nil {
		return err
	}

	return secrets.MaskError(resourcetype.Decode(t.Resource, rendered, d.New()))
}

// writesInput reports whether the draft writes an input file of the task's entry, in which case the entry must be
// applied again. For an entry with secrets it looks at the unrendered attributes, because the plan must not depend on a
// secret.
func (p *planner) writesInput(t *model.Task) bool {
	if t.Secret && t.Place != "" {
		return p.writesInputOf(p.app.Document.Entry(t.Type + "/" + t.Origin.Name))
	}

	return p.mayBeOutdated(t.Type, t.Origin.Name) || slices.ContainsFunc(resourcetype.InputFiles(t.Type, t.Want), p.writes)
}

// writesInputOf is like writesInput, for a resource that has not been rendered.
func (p *planner) writesInputOf(res model.Resource) bool {
	e, ok := res.(*model.Entry)
	if !ok {
		return false
	}

	// A container's templated mount could be any file. Its task restarts it only if one of its files was replaced.
	inputs := resourcetype.InputFiles(e.Type, e.Attributes)
	if e.Type == resourcetype.Containers && slices.ContainsFunc(inputs, resourcetype.IsTemplate) {
		return slices.ContainsFunc(p.draft.Tasks, func(t model.Task) bool {
			return t.Type == model.TypeFiles && t.Verb == VerbApply
		})
	}

	return p.mayBeOutdated(e.Type, e.Name) || slices.ContainsFunc(inputs, p.writes)
}

func (p *planner) writes(file string) bool {
	_, ok := p.done[doneKey(&model.Task{Type: model.TypeFiles, Resource: file, Verb: VerbApply})]
	return ok
}

// RestartsServices reports whether the services of an application restart when one of its resources changes, unless a
// handler names it.
func RestartsServices(r model.Resource) bool {
	if e, ok := r.(*model.Entry); ok {
		return e.Restarts()
	}

	if placeOf(r) != "" {
		return (&model.Entry{Type: r.Ref().Type}).Restarts()
	}

	if f, ok := r.(*model.File); ok {
		return f.Place != model.AfterServices
	}

	return r.Ref().Type == model.TypeFiles
}

// entryText renders the attributes of a task's entry as text for a diff, one on each line, with secret attributes
// masked. It returns false if the application has no such entry.
func entryText(re *Renderer, app *model.ApplicationRow, t *model.Task) ([]byte, bool, error) {
	e := app.Document.Entry(t.Type + "/" + t.Origin.Name)
	if e == nil || e.Ref().Key != t.Resource {
		return nil, false, nil
	}

	_, want := e.Apply()
	if _, _, err := re.entry(e, want); err != nil {
		return nil, true, err
	}

	d, _ := resourcetype.Get(e.Type)
	var out []byte
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if d.IsSecret(name) {
			want[name] = lookup.MaskText
		}

		out = appendAttribute(out, name+":", want[name])
	}

	return out, true, nil
}

// appendAttribute appends a value after its label. The elements of a list get lines of their own, so that a diff shows
// which has changed.
func appendAttribute(out []byte, label string, value any) []byte {
	switch v := value.(type) {
	case string:
		return fmt.Appendf(out, "%s %s\n", label, strings.ReplaceAll(strings.TrimSuffix(v, "\n"), "\n", "\n    "))
	case []any:
		out = fmt.Appendln(out, label)
		for _, element := range v {
			out = appendAttribute(out, "  -", element)
		}

		return out
	case map[string]any:
		if label == "vars:" { // a playbook may have hundreds of variables
			out = fmt.Appendln(out, label)
			for _, name := range slices.Sorted(maps.Keys(v)) {
				out = fmt.Appendf(out, "  %s: %s\n", name, model.ToJSON(v[name]))
			}

			return out
		}
	}

	return fmt.Appendf(out, "%s %s\n", label, model.ToJSON(value))
}

// EntryID returns the id of a host's first entry with a name or an id, or false.
func EntryID(latest state.Reader, hostID, kind, nameOrID string) (string, bool) {
	r := revision.ViewOf(latest, hostID)
	all, _ := declarations(r, hostID, "")
	for _, d := range all {
		if ref := d.Ref(); ref.Type == kind && (ref.Name == nameOrID || ref.Key == nameOrID) {
			return ref.Key, true
		}
	}

	return "", false
}

// MaskState masks the current and former secrets of a host in the observed state of a resource. The agent masks only
// the resource's own secrets, but it may find others, for example in a line of a file or in a user's full name.
func MaskState(r state.Reader, hostID string, observed json.RawMessage) json.RawMessage {
	secrets := KnownSecrets(r, hostID)
	found, err := resourcetype.ParseObject(observed)
	if secrets.IsEmpty() || err != nil {
		return observed
	}

	changed := false
	masked := resourcetype.MapTexts(found, func(text string) any {
		// A string that contains a secret is replaced as a whole. So is one that is too long to search.
		if len(text) <= MaxMasked && secrets.Mask(text) == text {
			return text
		}

		changed = true
		return resourcetype.Mask
	})

	if !changed {
		return observed
	}

	return model.ToJSON(masked)
}
