package model

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/muster-hq/muster/internal/exactjson"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
)

// These limits apply to an expansion, in addition to the limits for all applications.
const (
	maxItems         = 2 * MaxFiles // items in all lists together, including the ones that "when" skips
	maxExpandedBytes = 4 << 20      // total size of the expanded parts
)

// Evaluator returns the value of a template as JSON. item is the variable of that name, or nil.
type Evaluator func(template string, item json.RawMessage) (json.RawMessage, error)

// ExpansionError says why an application can't be expanded. It doesn't name a host, because hosts with the same values
// share the error.
type ExpansionError struct {
	Part  string // such as "file site"; "" for the whole application
	Place string // such as "files[2]", if the part is an item of one of the application's lists
	Path  string // of the field that failed, such as "files[2].when", if it is known
	Err   error

	Parameter string // the key, if the part is a parameter
}

func (e *ExpansionError) Error() string { return strings.TrimPrefix(e.Part+": "+e.Err.Error(), ": ") }

// Unwrap returns the cause.
func (e *ExpansionError) Unwrap() error { return e.Err }

// fieldError is an error in one field of a part.
type fieldError struct {
	field string
	err   error
}

func (e *fieldError) Error() string { return e.field + ": " + e.err.Error() }
func (e *fieldError) Unwrap() error { return e.err }

// failure returns the error for a part whose expansion failed with err.
func (p part) failure(err error) *ExpansionError {
	path := p.place()
	if inField, ok := errors.AsType[*fieldError](err); ok {
		path += "." + inField.field
	}

	return &ExpansionError{Part: p.label(), Place: p.place(), Path: path, Err: err}
}

// Expand returns the application as it applies to one host. It evaluates "when", "each" and the templates in fields by
// calling evaluate, which supplies the host's settings and facts and must mask secrets. File contents, and attributes
// that don't identify a resource, remain templates.
//
// The result depends only on the row and on what evaluate returns. It has been validated, and it shares memory with the
// row. Errors have the type *ExpansionError.
func (a *ApplicationRow) Expand(evaluate Evaluator) (*ApplicationRow, error) {
	x := a.newExpander(evaluate)

	// The parts are the declared resources, trees and handlers. Handlers come last, so the expanded resources that they
	// refer to exist by then.
	for _, p := range a.Document.parts() {
		if err := x.part(p); err != nil {
			return nil, p.failure(err)
		}
	}

	if failure := x.finish(); failure != nil {
		return nil, failure
	}

	return x.to, nil
}

// ExpandPartly is like Expand, but skips the parts that fail and returns an error for each of them. It is for finding
// mistakes. Never send the result to a host, which would remove the missing resources.
func (a *ApplicationRow) ExpandPartly(evaluate Evaluator) (*ApplicationRow, []*ExpansionError) {
	x := a.newExpander(evaluate)
	x.early = &checker{}

	var failures []*ExpansionError
	for _, p := range a.Document.parts() {
		if err := x.part(p); err != nil {
			failures = append(failures, p.failure(err))
		}
	}

	if failures != nil { // handlers may refer to what was skipped
		x.to.Document.Handlers = nil
	}

	if failure := x.finish(); failure != nil {
		failures = append(failures, failure)
	}

	return x.to, failures
}

func (a *ApplicationRow) newExpander(evaluate Evaluator) *expander {
	return &expander{
		from:      a,
		to:        a.Unexpanded(),
		evaluate:  evaluate,
		instances: map[string][]string{},
		loops:     map[string]*loop{},
		seen:      map[string]bool{},
		origins:   map[string]string{},
	}
}

// finish evaluates the fields that are not in any part, and validates the result.
func (x *expander) finish() *ExpansionError {
	doc := &x.to.Document
	if len(TemplatesIn(ToJSON(x.from.Document.Risky))) > 0 {
		// The application's own risky field, which asks the agent to undo a change that breaks the machine, is not in any
		// part. Wrap it in a dummy service to get it as decoded JSON.
		fields := part{value: &Service{Handling: x.from.Document.Handling}}.fields()
		value, err := x.field(fields["risky"], reflect.TypeFor[Risky](), nil, false)
		if err != nil {
			return &ExpansionError{Part: "risky", Path: "risky", Err: err}
		}

		doc.Risky = new(Risky)
		if err := doc.Risky.UnmarshalJSON(ToJSON(value)); err != nil {
			return &ExpansionError{Part: "risky", Path: "risky", Err: err}
		}
	}

	if failure := x.requirements(); failure != nil {
		return failure
	}

	for i := range doc.Entries {
		entry := &doc.Entries[i]
		entry.known = knownRef{entry.Ref(), entry.Attributes}
	}

	if err := doc.Validate(); err != nil {
		return &ExpansionError{Path: x.originOf(err), Err: err}
	}

	x.to.Cost.Size = x.bytes
	return nil
}

// originOf returns the path of the declared field that caused the first problem in the expanded application, or "".
// The paths in err don't fit the declaration, because "when" and "each" shift the items of a list.
func (x *expander) originOf(err error) string {
	path := FieldAtFault(err)
	instance, field, _ := strings.Cut(path, ".")
	if !strings.Contains(instance, "[") {
		return path
	}

	origin, ok := x.origins[instance]
	if !ok {
		return ""
	}

	field, _, _ = strings.Cut(field, "[") // the items of the part's own lists may have shifted too
	return joinPath(origin, field)
}

// Unexpanded returns a copy of an application without its resources and handlers. It is the starting point of
// an expansion, and stands in for the application on a host where expansion fails.
func (a *ApplicationRow) Unexpanded() *ApplicationRow {
	from := &a.Document
	out := &ApplicationRow{
		Templated: a.Templated,
		Manifests: a.Manifests,
		Document: Application{
			Behavior:      from.Behavior,
			Name:          from.Name,
			Description:   from.Description,
			Parameters:    from.Parameters,
			Compatibility: from.Compatibility,
			Handling:      from.Handling,
			expanded:      true,
		},
	}

	out.Files = map[string]FileState{}
	return out
}

// expander is the state of one expansion.
type expander struct {
	from, to     *ApplicationRow
	evaluate     Evaluator
	instances    map[string][]string // addresses of the parts so far, by their declared address
	loops        map[string]*loop    // the parts with "each" so far, by their declared address
	seen         map[string]bool     // packages, services and accounts so far, as JSON
	origins      map[string]string   // paths of the declared parts, by the paths of their instances
	items, bytes int

	// early validates each resource before it is added, so that errors can name their part. If it is nil, only the
	// finished application is validated.
	early *checker

	trees TreeBudget
}

// part evaluates the templates of one declared resource, tree or handler (a part) for a host, and adds the results to
// the output application. A part with an "each" field yields one instance per item, and any other part yields one.
// Instances whose "when" condition is false are skipped.
func (x *expander) part(p part) error {
	if handler, ok := p.value.(*Handler); ok && x.followsItems(handler) {
		return x.splitHandler(p, handler)
	}

	declaration := p.declaration()

	// Register the part even if it yields no instances. Handlers that refer to it then drop the action, instead of failing
	// validation with an unknown resource.
	if address := p.address(p.name()); x.instances[address] == nil {
		x.instances[address] = []string{}
	}

	items, err := x.itemsOf(declaration)
	if err != nil {
		return &fieldError{"each", err}
	}

	fields := p.fields()
	each := string(declaration.Each) // all instances share this copy, because the list may be long
	if address := p.address(p.name()); each != "" && x.loops[address] == nil {
		x.loops[address] = &loop{each: each}
	}

	indexOfKey := map[string]int{}
	for i, item := range items {
		wanted, err := x.when(declaration.When, item.Value)
		if err != nil {
			return itemError(item, err)
		}

		if !wanted {
			continue
		}

		// The key becomes part of the instance's name, so it has to be unique.
		if other, duplicate := indexOfKey[item.Key]; duplicate && hasInstances(p) {
			return &fieldError{"each", fmt.Errorf("items %d and %d are both named %.80q", other, i, item.Key)}
		}

		indexOfKey[item.Key] = i

		// The binding ties the instance to its item, for templates that are rendered later.
		binding := Binding{Expanded: true, Each: each, Index: i, Count: len(items)}
		if err := x.instance(p, maps.Clone(fields), item, binding); err != nil {
			return itemError(item, err)
		}
	}

	return nil
}

// itemsOf evaluates a declaration's "each" field and counts the items toward maxItems. Without that field, it returns a
// single empty item.
func (x *expander) itemsOf(d Declaration) ([]Item, error) {
	items := []Item{{}}
	if len(d.Each) > 0 {
		var err error
		if items, err = Items(d.Each, x.with(nil)); err != nil {
			return nil, err
		}
	}

	x.items += len(items)
	if x.items > maxItems {
		return nil, fmt.Errorf("the application would have more than %d items", maxItems)
	}

	return items, nil
}

// itemError adds the item's key to err, unless the item is the empty one of a part without "each".
func itemError(item Item, err error) error {
	if item.Value == nil {
		return err
	}

	return fmt.Errorf("item %.80q: %w", item.Key, err)
}

// with returns an evaluator in which the template variable "item" is set to item.
func (x *expander) with(item json.RawMessage) resourcetype.Evaluator {
	return func(template string) (json.RawMessage, error) { return x.evaluate(template, item) }
}

// when evaluates a "when" condition for an item. An empty condition is true.
func (x *expander) when(condition, item json.RawMessage) (bool, error) {
	if len(condition) == 0 {
		return true, nil
	}

	value, err := EvaluateJSON(condition, x.with(item))
	if err != nil {
		return false, &fieldError{"when", err}
	}

	if text := string(value); text != "true" && text != "false" {
		kind := JSONKind(jsontext.Value(value).Kind())
		return false, &fieldError{"when", fmt.Errorf("gives %s, %w", kind, ErrNotBoolean)}
	}

	return string(value) == "true", nil
}

// ErrNotBoolean is wrapped by the error for a condition that gives something else.
var ErrNotBoolean = errors.New("not true or false")

// errSecret is the error for a value that was computed from a masked secret.
var errSecret = fmt.Errorf("%w, which is allowed only in file contents, passwords, repository locations, "+
	"and attributes that don't identify the resource", resourcetype.ErrReadsSecret)

// field evaluates the templates in the value of a field of type t. Reading a secret is an error unless allowSecrets is
// true, which means that the field is evaluated again later with the real secrets.
func (x *expander) field(value any, t reflect.Type, item json.RawMessage, allowSecrets bool) (any, error) {
	if len(templatesIn(value)) == 0 {
		return value, nil
	}

	return resourcetype.Evaluate(value, t, x.withoutSecrets(item, allowSecrets))
}

// withoutSecrets returns an evaluator for item that enforces maxExpandedBytes and, unless allowSecrets is true, fails
// if a result contains a masked secret.
func (x *expander) withoutSecrets(item json.RawMessage, allowSecrets bool) resourcetype.Evaluator {
	return func(template string) (json.RawMessage, error) {
		value, err := x.evaluate(template, item)
		x.bytes += len(value)
		if x.bytes > maxExpandedBytes {
			return nil, errExpansionTooLarge
		}

		if !allowSecrets && bytes.Contains(value, []byte(MaskText)) && !strings.Contains(template, MaskText) {
			return nil, errSecret
		}

		return value, err
	}
}

var errExpansionTooLarge = fmt.Errorf("the expanded application would have more than %d bytes", maxExpandedBytes)

// instance builds the instance of p (a declared resource, tree or handler) for one item of its "each" list, and adds it
// to the output application. fields is p as decoded JSON, and is modified: its templates are replaced with their
// values. The binding is attached to the new resource, so that templates that need secrets can be rendered for the same
// item later.
func (x *expander) instance(p part, fields map[string]any, item Item, binding Binding) (err error) {
	delete(fields, "when")
	delete(fields, "each")

	// Replace references to resources with templated names before the handler's own templates are evaluated.
	if p.list == "handlers" {
		x.nameInstances(fields)
	}

	if binding.Secret, err = x.evaluateFields(p, fields, item); err != nil {
		return err
	}

	// Include the item's key in the name, so that the instances can be told apart.
	if binding.Each != "" && hasInstances(p) {
		fields["name"] = InstanceName(p.name(), item.Key)
	}

	encoded := string(ToJSON(fields))
	x.bytes += len(encoded)
	if x.bytes > maxExpandedBytes {
		return errExpansionTooLarge
	}

	// Two declarations may yield the same resource, such as a package that is in two lists, so keep only the first. A
	// resource with a secret is never merged, because different secrets look the same while they are masked.
	if p.list != "handlers" && binding.Secret == "" && x.seen[p.list+encoded] {
		return nil
	}

	x.seen[p.list+encoded] = true

	expanded, err := decodePart(p, fields)
	if err != nil {
		return err
	}

	if resource, ok := expanded.(declared); ok {
		resource.declaration().binding = binding
	}

	if resource, ok := expanded.(Resource); ok && x.early != nil {
		x.early = &checker{seen: x.early.seen}
		resource.validate(x.early)
		if err := x.early.err(); err != nil {
			return err
		}
	}

	if binding.Each != "" {
		own := x.loops[p.address(p.name())]
		own.instances = append(own.instances, loopInstance{p.address(part{value: expanded}.name()), item})
	}

	return x.add(p, expanded)
}

// evaluateFields replaces the templates in fields, which is p as decoded JSON, with their values for item.
//
// A user's password and a repository's location may read secrets, which are masked during expansion. If p has a
// template in such a field, evaluateFields returns it so that it can be rendered again with the real values.
func (x *expander) evaluateFields(p part, fields map[string]any, item Item) (secretTemplate string, err error) {
	for _, f := range fieldsOf(nil, reflect.ValueOf(p.value).Elem()) {
		if fields[f.name] == nil || !p.expands(f.name) {
			continue
		}

		text, _ := fields[f.name].(string)
		allowSecrets := (f.name == "password" || f.name == "location") && resourcetype.IsTemplate(text)
		if allowSecrets {
			secretTemplate = text
		}

		if fields[f.name], err = x.field(fields[f.name], f.value.Type(), item.Value, allowSecrets); err != nil {
			return "", &fieldError{f.name, err}
		}
	}

	if entry, ok := p.value.(*Entry); ok {
		if fields["attributes"], err = x.ids(entry, item.Value); err != nil {
			return "", err
		}
	}

	return secretTemplate, nil
}

// ids returns an entry's attributes, with templates evaluated in only the attributes that identify the entry.
func (x *expander) ids(e *Entry, item json.RawMessage) (given map[string]any, err error) {
	d, _ := resourcetype.Get(e.Type)
	given = e.attributes()
	for _, name := range e.templatedIDs() {
		if given[name], err = d.Evaluate(name, given[name], x.withoutSecrets(item, false)); err != nil {
			return nil, resourcetype.InAttribute(name, err)
		}
	}

	return given, nil
}

// add appends v, which is the declared resource, tree or handler p with its templates evaluated, to the matching list
// in the output application. It first attaches what the instance needs: a file's stored content, a tree's entries, or a
// handler's resolved actions. It also records the instance's address for later handlers.
func (x *expander) add(p part, v preserver) error {
	switch v := v.(type) {
	case *File:
		stored := x.from.Files[p.name()]
		if stored.Content == "" && v.NeedsContent() {
			return errors.New("it has no content: add or upload the content, or set keepContent")
		}

		x.to.Files[v.Name] = stored
	case *Tree:
		entries := p.value.(*Tree).entries
		if err := x.trees.Spend(v, entries); err != nil {
			return err
		}

		x.to.expandTreeOf(&x.from.Document, v, entries)
	case *Handler:
		if err := x.resolveActions(v); err != nil {
			return err
		}
	}

	address := p.address(p.name())
	x.instances[address] = append(x.instances[address], p.address(part{value: v}.name()))

	// p.list is the JSON name of the application's list, such as "files".
	for _, f := range fieldsOf(nil, reflect.ValueOf(&x.to.Document).Elem()) {
		if f.name == p.list {
			x.origins[ItemPath(p.list, f.value.Len())] = p.place()
			f.value.Set(reflect.Append(f.value, reflect.ValueOf(v).Elem()))
		}
	}

	return nil
}

// nameInstances rewrites the "on" and "do" lists of a handler, which is passed as decoded JSON and modified in place. A
// handler can refer to a package or service with a templated name by repeating the template, as in service://${item}.
// That template can't be evaluated for a trigger without an item, so each such address is replaced with the
// addresses of all instances of the resource.
func (x *expander) nameInstances(handler map[string]any) {
	instances := func(address any) []any {
		text, _ := address.(string)
		names, ok := x.instances[text]
		if !ok || !resourcetype.IsTemplate(text) {
			return []any{address}
		}

		return slicesx.Map(names, func(name string) any { return name })
	}

	if list, ok := handler["on"].([]any); ok {
		on := []any{}
		for _, address := range list {
			on = append(on, instances(address)...)
		}

		handler["on"] = on
	}

	if list, ok := handler["do"].([]any); ok {
		do := []any{}
		for _, action := range list {
			fields, _ := action.(map[string]any)
			for _, address := range instances(fields["resource"]) {
				do = append(do, map[string]any{"action": fields["action"], "resource": address})
			}
		}

		handler["do"] = do
	}
}

// resolveActions replaces each action of a handler with one action per instance of the action's target, because a
// resource with "each" expands to several instances. If the target's "when" condition is false, the action is dropped.
func (x *expander) resolveActions(h *Handler) error {
	var actions []Action
	for _, do := range h.Do {
		addresses, useAddresses := x.instances[do.Resource]

		// A file in a tree (a managed directory) is named TREE/PATH and is not in x.instances, so addresses is empty. If the
		// tree's condition has excluded it from the output, use that empty list, which drops the action. Otherwise keep the
		// action as it is written.
		kind, name, _ := do.Target()
		if tree, inTree := TreeOf(name); kind == "file" && inTree && x.from.Document.Tree(tree) != nil {
			useAddresses = x.to.Document.Tree(tree) == nil
		}

		// The target is not the name of a declaration. It may still be the name that a template evaluated to, so keep it. If
		// no such resource exists, the later validation reports that.
		if !useAddresses {
			addresses = []string{do.Resource}
		}

		x.items += len(addresses)
		if x.items > maxItems {
			return &fieldError{"do", fmt.Errorf("the application would have more than %d items", maxItems)}
		}

		for _, address := range addresses {
			actions = append(actions, Action{Action: do.Action, Resource: address})
		}
	}

	// A handler without actions cancels the automatic restart, which the commands of a checkout must not do.
	if len(actions) == 0 && h.OnlyExecutes() {
		h.On = slices.DeleteFunc(h.On, IsCodeAddress)
	}

	h.Do = actions
	return nil
}

// Item is one element of the list or object in an "each" field.
type Item struct {
	Key   string          // names its instance
	Value json.RawMessage // the variable item
}

// Items evaluates the "each" field of a resource, which repeats the resource for every item, and returns its items. A
// list yields its elements in order. An object yields one {"key": ..., "value": ...} item per member, sorted by key.
// Null yields no items, and any other value is an error.
func Items(each json.RawMessage, evaluate resourcetype.Evaluator) ([]Item, error) {
	value, err := EvaluateJSON(each, evaluate)
	if err != nil {
		return nil, err
	}

	var list []json.RawMessage
	var object map[string]json.RawMessage
	var items []Item
	switch kind := jsontext.Value(value).Kind(); {
	case kind == 'n':
	// The whole value is a secret, which the evaluator has masked.
	case string(value) == mask:
		return nil, fmt.Errorf("%w: mark only the secret parts of the list in the schema, not the whole list",
			resourcetype.ErrReadsSecret)
	case kind == '[' && json.Unmarshal(value, &list) == nil:
		for _, element := range list {
			items = append(items, Item{keyOf(element), element})
		}
	case kind == '{' && json.Unmarshal(value, &object) == nil:
		for _, key := range slices.Sorted(maps.Keys(object)) {
			items = append(items, Item{key, ToJSON(map[string]any{"key": key, "value": object[key]})})
		}
	default:
		return nil, fmt.Errorf("gives %s, not a list or an object", JSONKind(kind))
	}

	return items, nil
}

// keyOf returns the key that names a list item's instance. That is the item's "name" field if it has one, and otherwise
// the item itself. A list, an object or null is replaced with a short digest.
func keyOf(item json.RawMessage) string {
	var decoded any
	_ = exactjson.Decode(item, &decoded) // it is a part of valid JSON
	if object, ok := decoded.(map[string]any); ok && object["name"] != nil {
		decoded = object["name"]
	}

	switch decoded.(type) {
	case map[string]any, []any, nil:
		return fmt.Sprintf("%.6x", sha256.Sum256(ToJSON(decoded)))
	}

	return fmt.Sprint(decoded)
}

// EvaluateJSON returns value with each template string replaced by its result, which can be any JSON value. Object keys
// are not evaluated, and they keep their order. It returns an error if the output exceeds maxExpandedBytes.
func EvaluateJSON(value json.RawMessage, evaluate resourcetype.Evaluator) (json.RawMessage, error) {
	var out bytes.Buffer
	dec := jsontext.NewDecoder(bytes.NewReader(value))
	enc := jsontext.NewEncoder(&out)
	for {
		token, err := dec.ReadToken()
		if errors.Is(err, io.EOF) {
			return bytes.TrimSpace(out.Bytes()), nil
		} else if err != nil {
			return nil, err
		}

		// Within an object, every odd-numbered token is a key.
		container, length := dec.StackIndex(dec.StackDepth())
		isKey := container == '{' && length%2 == 1
		if token.Kind() == '"' && !isKey && resourcetype.IsTemplate(token.String()) {
			err = writeEvaluated(enc, token.String(), evaluate)
		} else {
			err = enc.WriteToken(token)
		}

		if err != nil {
			return nil, err
		}

		if enc.OutputOffset() > maxExpandedBytes {
			return nil, errExpansionTooLarge
		}
	}
}

// writeEvaluated writes the value of a template to enc.
func writeEvaluated(enc *jsontext.Encoder, template string, evaluate resourcetype.Evaluator) error {
	result, err := evaluate(template)
	if err != nil {
		return err
	}

	return enc.WriteValue(jsontext.Value(result))
}

// NeedsContent reports whether a file in an application must have content. A file that is absent or has
// KeepContent set doesn't need any.
func (f *File) NeedsContent() bool {
	return f.Ensure != Absent && !f.KeepContent
}
