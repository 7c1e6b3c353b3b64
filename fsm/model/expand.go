package model

import (
	"bytes"
	"cmp"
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

	"github.com/muster-hq/muster/internal/collection"
)

// Limits of an expansion, beyond those of every application.
const (
	maxItems         = 2 * MaxFiles // of all lists together, including those that when leaves out
	maxExpandedBytes = 4 << 20      // of the parts that templates make
)

// Evaluator returns the value of a template as JSON. item is the variable of that name, or nil.
type Evaluator func(template string, item json.RawMessage) (json.RawMessage, error)

// ExpansionError says why an application cannot be expanded. It names no host, since hosts with equal values share it.
type ExpansionError struct {
	Part string // such as "file site"; "" for the whole application
	Err  error
}

func (e *ExpansionError) Error() string { return strings.TrimPrefix(e.Part+": "+e.Err.Error(), ": ") }

// Unwrap returns the cause.
func (e *ExpansionError) Unwrap() error { return e.Err }

// Expand returns the application that a template of format 2 stands for. It depends only on the row and on what
// evaluate returns, which must see secrets as masks. Contents, and attributes other than ids, stay templates. The
// result is valid, and shares memory with the row. Errors are *ExpansionError.
func (a *ApplicationRow) Expand(evaluate Evaluator) (*ApplicationRow, error) {
	x := expander{
		from:      a,
		to:        a.Unexpanded(),
		evaluate:  evaluate,
		instances: map[string][]string{},
		seen:      map[string]bool{},
	}

	doc := &x.to.Document
	for _, p := range a.Document.parts() {
		if err := x.part(p); err != nil {
			return nil, &ExpansionError{p.label(), err}
		}
	}

	if len(TemplatesIn(ToJSON(a.Document.Risky))) > 0 {
		fields := part{value: &Service{Handling: a.Document.Handling}}.fields()
		value, err := x.field(fields["risky"], reflect.TypeFor[Risky](), nil, false)
		doc.Risky = new(Risky)
		if err == nil {
			err = doc.Risky.UnmarshalJSON(ToJSON(value))
		}

		if err != nil {
			return nil, &ExpansionError{"risky", err}
		}
	}

	if err := doc.Validate(); err != nil {
		return nil, &ExpansionError{Err: err}
	}

	return x.to, nil
}

// Unexpanded returns an application of format 2 without resources and handlers, as it stands for a host on which it
// cannot be expanded.
func (a *ApplicationRow) Unexpanded() *ApplicationRow {
	from := &a.Document
	out := &ApplicationRow{
		Templated: a.Templated,
		Manifests: a.Manifests,
		Document: Application{
			Format:        from.Format,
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

// EncodeExpansion returns the resources and handlers of an expanded application for DecodeExpansion.
func (a *ApplicationRow) EncodeExpansion() []byte {
	doc := a.Document
	doc.Parameters = nil
	return ToJSON(doc)
}

// DecodeExpansion returns an earlier expansion with the name, drift rule and entries of trees that the application has
// now. It names resources, but cannot render them. So its handlers have no action update.
func (a *ApplicationRow) DecodeExpansion(data []byte) (*ApplicationRow, error) {
	doc, err := Decode[Application](data)
	if err != nil {
		return nil, err
	}

	out := a.Unexpanded()
	doc.Name = a.Document.Name
	doc.Parameters = a.Document.Parameters
	doc.DriftRule = a.Document.DriftRule
	doc.expanded = true
	for i := range doc.Entries {
		e := &doc.Entries[i]
		e.binding.Expanded = doc.Format == Format2
		if e.binding.Expanded && InstanceOf(e.Name) != e.Name {
			e.binding.Each = "[]"
		}
	}

	for i := range doc.Trees {
		out.ExpandTree(&doc.Trees[i], cmp.Or(a.Document.Tree(doc.Trees[i].Name), &Tree{}).entries)
	}

	for i := range doc.Handlers {
		doc.Handlers[i].Do = slices.DeleteFunc(doc.Handlers[i].Do, func(do Action) bool { return do.Action == "update" })
	}

	out.Document = doc
	return out, nil
}

// expander is the state of one expansion.
type expander struct {
	from, to     *ApplicationRow
	evaluate     Evaluator
	instances    map[string][]string // addresses of the parts so far, by their declared address
	seen         map[string]bool     // packages, services and accounts so far, as JSON
	items, bytes int
}

// part adds the instances of a part.
func (x *expander) part(p part) error {
	d := p.declaration()
	items := []Item{{}}
	if address := p.address(p.name()); x.instances[address] == nil {
		x.instances[address] = []string{}
	}

	if len(d.Each) > 0 {
		var err error
		if items, err = Items(d.Each, x.with(nil)); err != nil {
			return fmt.Errorf("each: %w", err)
		}
	}

	x.items += len(items)
	if x.items > maxItems {
		return fmt.Errorf("each: the application would have more than %d items", maxItems)
	}

	fields := p.fields()
	first := map[string]int{}
	for i, item := range items {
		wanted, err := x.when(d.When, item.Value)
		if other, twice := first[item.Key]; wanted && twice && hasInstances(p) {
			return fmt.Errorf("each: items %d and %d are both named %.80q", other, i, item.Key)
		}

		if wanted {
			first[item.Key] = i
			err = x.instance(p, maps.Clone(fields), item, Binding{
				Expanded: true,
				Each:     string(d.Each),
				Index:    i,
				Count:    len(items),
			})
		}

		if err != nil && item.Value != nil {
			return fmt.Errorf("item %.80q: %w", item.Key, err)
		} else if err != nil {
			return err
		}
	}

	return nil
}

func (x *expander) with(item json.RawMessage) collection.Evaluator {
	return func(template string) (json.RawMessage, error) { return x.evaluate(template, item) }
}

func (x *expander) when(condition, item json.RawMessage) (bool, error) {
	if len(condition) == 0 {
		return true, nil
	}

	value, err := EvaluateJSON(condition, x.with(item))
	if err != nil {
		return false, fmt.Errorf("when: %w", err)
	}

	if text := string(value); text != "true" && text != "false" {
		return false, fmt.Errorf("when: gives %s, not true or false", JSONKind(jsontext.Value(value).Kind()))
	}

	return string(value) == "true", nil
}

// errSecret refuses a value that was made from a mask.
var errSecret = errors.New(
	"it reads a secret, which only contents, attributes that are no ids, passwords and locations of repositories may")

// field evaluates the value of a field. late says that it is evaluated again with the secrets.
func (x *expander) field(value any, t reflect.Type, item json.RawMessage, late bool) (any, error) {
	if len(templatesIn(value)) == 0 {
		return value, nil
	}

	return collection.Evaluate(value, t, x.withoutSecrets(item, late))
}

func (x *expander) withoutSecrets(item json.RawMessage, late bool) collection.Evaluator {
	return func(template string) (json.RawMessage, error) {
		value, err := x.evaluate(template, item)
		x.bytes += len(value)
		if x.bytes > maxExpandedBytes {
			return nil, errExpansionTooLarge
		}

		if !late && bytes.Contains(value, []byte(MaskText)) && !strings.Contains(template, MaskText) {
			return nil, errSecret
		}

		return value, err
	}
}

var errExpansionTooLarge = fmt.Errorf("the expanded application would have more than %d bytes", maxExpandedBytes)

// instance adds a part for one item.
func (x *expander) instance(p part, fields map[string]any, item Item, b Binding) (err error) {
	delete(fields, "when")
	delete(fields, "each")
	if p.list == "handlers" {
		x.nameInstances(fields)
	}

	for _, f := range fieldsOf(nil, reflect.ValueOf(p.value).Elem()) {
		if fields[f.name] == nil || !p.expands(f.name) {
			continue
		}

		text, _ := fields[f.name].(string)
		late := (f.name == "password" || f.name == "location") && collection.IsTemplate(text)
		if late {
			b.Secret = text
		}

		if fields[f.name], err = x.field(fields[f.name], f.value.Type(), item.Value, late); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
	}

	if e, ok := p.value.(*Entry); ok {
		if fields["attributes"], err = x.ids(e, item.Value); err != nil {
			return err
		}
	}

	if b.Each != "" && hasInstances(p) {
		fields["name"] = InstanceName(p.name(), item.Key)
	}

	text := string(ToJSON(fields))
	x.bytes += len(text)
	if x.bytes > maxExpandedBytes {
		return errExpansionTooLarge
	}

	if p.list != "handlers" && b.Secret == "" && x.seen[p.list+text] { // two lists may name one package
		return nil
	}

	x.seen[p.list+text] = true
	v, err := decodePart(p, fields)
	if err != nil {
		return err
	}

	if d, ok := v.(declared); ok {
		d.declaration().binding = b
	}

	return x.add(p, v)
}

// ids returns the attributes of an entry with the values of those that identify it.
func (x *expander) ids(e *Entry, item json.RawMessage) (given map[string]any, err error) {
	d, _ := collection.Get(e.Collection)
	given = e.attributes()
	for _, name := range e.templatedIDs() {
		if given[name], err = d.Evaluate(name, given[name], x.withoutSecrets(item, false)); err != nil {
			return nil, fmt.Errorf("attribute %q: %w", name, err)
		}
	}

	return given, nil
}

// add appends an expanded part to its list.
func (x *expander) add(p part, v preserver) error {
	switch v := v.(type) {
	case *File:
		stored := x.from.Files[p.name()]
		if stored.Content == "" && v.NeedsContent() {
			return errors.New("it has no content: give or upload one, or state keepContent")
		}

		x.to.Files[v.Name] = stored
	case *Tree:
		x.to.ExpandTree(v, p.value.(*Tree).entries)
	case *Handler:
		if err := x.resolveActions(v); err != nil {
			return err
		}
	}

	address := p.address(p.name())
	x.instances[address] = append(x.instances[address], p.address(part{value: v}.name()))
	for _, f := range fieldsOf(nil, reflect.ValueOf(&x.to.Document).Elem()) {
		if f.name == p.list {
			f.value.Set(reflect.Append(f.value, reflect.ValueOf(v).Elem()))
		}
	}

	return nil
}

// nameInstances replaces the addresses in a handler that repeat the templated name of a package or service, such as
// service://${item}, by those of its instances.
func (x *expander) nameInstances(handler map[string]any) {
	instances := func(address any) []any {
		text, _ := address.(string)
		names, ok := x.instances[text]
		if !ok || !collection.IsTemplate(text) {
			return []any{address}
		}

		var out []any
		for _, name := range names {
			out = append(out, name)
		}

		return out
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

// resolveActions repeats the actions of a handler for all instances of their resources. Those that when has removed
// have none.
func (x *expander) resolveActions(h *Handler) error {
	var actions []Action
	for _, do := range h.Do {
		addresses, declared := x.instances[do.Resource]
		kind, name, _ := do.Target()
		if tree, inTree := TreeOf(name); kind == "file" && inTree && x.from.Document.Tree(tree) != nil {
			declared = x.to.Document.Tree(tree) == nil
		}

		if !declared { // Validate reports it unless it is a rendered name
			addresses = []string{do.Resource}
		}

		x.items += len(addresses)
		if x.items > maxItems {
			return fmt.Errorf("do: the application would have more than %d items", maxItems)
		}

		for _, address := range addresses {
			actions = append(actions, Action{Action: do.Action, Resource: address})
		}
	}

	h.Do = actions
	return nil
}

// Item is an element of what each gives.
type Item struct {
	Key   string          // names its instance
	Value json.RawMessage // the variable item
}

// Items evaluates each. The items of an object have key and value, and are sorted by key.
func Items(each json.RawMessage, evaluate collection.Evaluator) ([]Item, error) {
	value, err := EvaluateJSON(each, evaluate)
	if err != nil {
		return nil, err
	}

	var list []json.RawMessage
	var object map[string]json.RawMessage
	var items []Item
	switch kind := jsontext.Value(value).Kind(); {
	case kind == 'n':
	case string(value) == mask:
		return nil, errors.New(`it reads a secret: mark only the secret parts of the list in the schema, not the whole list`)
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

// keyOf returns the name of an item, or else the item itself: as a digest, if it is a list or an object.
func keyOf(item json.RawMessage) string {
	var decoded any
	decoder := json.NewDecoder(bytes.NewReader(item))
	decoder.UseNumber()
	_ = decoder.Decode(&decoded) // it is a part of valid JSON
	if object, ok := decoded.(map[string]any); ok && object["name"] != nil {
		decoded = object["name"]
	}

	switch decoded.(type) {
	case map[string]any, []any, nil:
		return fmt.Sprintf("%.6x", sha256.Sum256(ToJSON(decoded)))
	}

	return fmt.Sprint(decoded)
}

// EvaluateJSON returns a JSON value with the values of its templates. Objects keep their order.
func EvaluateJSON(value json.RawMessage, evaluate collection.Evaluator) (json.RawMessage, error) {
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

		in, length := dec.StackIndex(dec.StackDepth())
		if isKey := in == '{' && length%2 == 1; token.Kind() != '"' || isKey || !collection.IsTemplate(token.String()) {
			err = enc.WriteToken(token)
		} else if result, failure := evaluate(token.String()); failure != nil {
			err = failure
		} else {
			err = enc.WriteValue(jsontext.Value(result))
		}

		if enc.OutputOffset() > maxExpandedBytes {
			err = cmp.Or(err, errExpansionTooLarge)
		}

		if err != nil {
			return nil, err
		}
	}
}

// NeedsContent reports whether a file of format 2 is incomplete without a content.
func (f *File) NeedsContent() bool {
	return f.Ensure != Absent && !f.KeepContent
}
