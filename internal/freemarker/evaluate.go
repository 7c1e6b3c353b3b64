package freemarker

import (
	"context"
	"maps"
	"slices"

	"github.com/go-json-experiment/json/jsontext"
)

// Evaluate is RenderWithUses with a result in JSON. A template that is exactly one ${…} gives the value of its expression with its type,
// and null for the nothing of `x!`. Any other template gives its text as a string.
func (t *Template) Evaluate(ctx context.Context, data *Value) (value []byte, read Uses, err error) {
	var only *interpNode
	if len(t.body) == 1 {
		only, _ = t.body[0].(*interpNode)
	}
	if only == nil || only.format != nil || only.start > 0 || data == nil || data.kind != kindObject {
		text, read, err := t.RenderWithUses(ctx, data)
		if err != nil {
			return nil, read, err
		}
		return quote(text), read, nil
	}
	ctx, cancel := context.WithTimeout(ctx, t.limits.Time)
	defer cancel()
	r := newRenderer(ctx, t, data)
	defer func() { read = r.read }()
	defer catch(&err)
	r.writeJSON(only, r.need(only.of), 0)
	return []byte(r.out.String()), r.read, nil
}

func quote(text string) []byte {
	quoted, _ := jsontext.AppendQuote(nil, text) // it replaces what is not UTF-8
	return quoted
}

// writeJSON writes the value of an interpolation, or a part of it at a depth.
func (r *renderer) writeJSON(n *interpNode, v *Value, depth int) {
	r.step(n.start)
	switch {
	case depth > MaxDataDepth:
		r.fail(n.of, Limit, "lists and objects nest deeper than %d", MaxDataDepth)
	case v == nil || v.kind == kindEmpty:
		r.write(n.start, "null")
	case v.isBool() && v.flag:
		r.write(n.start, "true")
	case v.isBool():
		r.write(n.start, "false")
	case v.kind == kindNumber:
		r.write(n.start, v.num.String())
	case v.kind == kindList:
		r.write(n.start, "[")
		for i := range v.size() {
			if i > 0 {
				r.write(n.start, ",")
			}
			r.writeJSON(n, v.at(i), depth+1)
		}
		r.write(n.start, "]")
	case v.kind == kindObject:
		r.write(n.start, "{")
		for i, key := range v.obj.keys {
			if i > 0 {
				r.write(n.start, ",")
			}
			r.write(n.start, string(quote(key))+":")
			r.writeJSON(n, v.obj.get(key), depth+1)
		}
		r.write(n.start, "}")
	default:
		r.write(n.start, string(quote(r.text(n.of, v))))
	}
}

// With returns a copy of an object in which a key has another value.
func (v *Value) With(key string, value *Value) *Value {
	o := &Object{keys: slices.Clip(v.obj.keys), values: maps.Clone(v.obj.values)}
	o.Set(key, value)
	return o.Value()
}
