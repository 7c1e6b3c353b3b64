package freemarker

import (
	"slices"
	"strings"
)

// listBuiltin looks up the FreeMarker built-ins (functions written as value?name) for lists and objects, except for
// those that take a lambda (see lambdaBuiltin). It returns false for other names. min and max bound the number of
// arguments.
func listBuiltin(name string) (builtin, bool) {
	switch name {
	case "size":
		return builtin{fn: func(c *call) *Value {
			if !c.v.isList() && !c.v.isObject() {
				c.failType("lists and objects")
			}

			return Int(c.v.size())
		}}, true
	case "first":
		return builtin{fn: func(c *call) *Value {
			if l := c.list(); l.size() > 0 {
				return l.at(0)
			}

			return nil
		}}, true
	case "last":
		return builtin{fn: func(c *call) *Value { return c.list().at(c.v.size() - 1) }}, true
	case "join":
		return builtin{min: 1, max: 3, fn: (*call).join}, true
	case "reverse":
		return builtin{fn: func(c *call) *Value {
			items := slices.Clone(c.items())
			slices.Reverse(items)
			return List(items...)
		}}, true
	case "sort":
		return builtin{fn: func(c *call) *Value { return c.sorted(nil) }}, true
	case "sort_by":
		return builtin{min: 1, max: 1, fn: func(c *call) *Value { return c.sorted(c.path()) }}, true
	case "seq_contains", "seq_index_of", "seq_last_index_of":
		return builtin{min: 1, max: 2, fn: (*call).find}, true
	case "min", "max":
		return builtin{fn: (*call).extreme}, true
	case "keys", "values":
		return builtin{fn: (*call).fields}, true
	case "chunk":
		return builtin{min: 1, max: 2, fn: (*call).chunk}, true
	}

	return builtin{}, false
}

// join implements ?join(separator, ifEmpty, suffix). It skips null items. If no items remain, it returns ifEmpty, and
// otherwise it appends suffix. Items that cannot be printed are an error.
func (c *call) join() *Value {
	items := c.items()
	sep := c.textArg(0)
	var b strings.Builder
	for i, v := range items {
		if v == nil {
			continue
		}

		// charge always fails for this size, which stops the string from growing any further.
		if b.Len() > MaxTextBytes {
			c.r.charge(c.x.start, b.Len())
		}

		switch v.kind {
		case kindBool:
			// A boolean can be printed only if the template has set boolean_format.
			if c.r.format.yes == "" {
				c.fail(Type, "item %d of %s is a boolean, which ?join cannot print; write ?map(x -> x?c) before it",
					i+1, c.r.code(c.x.of))
			}
		case kindList, kindObject, kindMacro, kindMatch, kindMarkup:
			c.fail(Type, "item %d of %s is %s, which ?join cannot print", i+1, c.r.code(c.x.of), v.kindName())
		}

		// Earlier items may have been empty strings, which still need a separator.
		if b.Len() > 0 || (i > 0 && slices.ContainsFunc(items[:i], func(v *Value) bool { return v != nil })) {
			b.WriteString(sep)
		}

		b.WriteString(c.r.text(c.x.of, v))
	}

	if slices.ContainsFunc(items, func(v *Value) bool { return v != nil }) {
		return Text(b.String() + c.textArgOr(2, ""))
	}

	return Text(c.textArgOr(1, ""))
}

// path returns the argument of ?sort_by, which is a key or a list of nested keys.
func (c *call) path() []string {
	v := c.arg(0)
	if v.isText() {
		return []string{v.text}
	}

	if !v.isList() || v.size() == 0 || v.rng != nil {
		c.fail(BadValue, "?sort_by needs the name of a field, or a list of names")
	}

	var path []string
	for _, p := range v.items {
		if p == nil || !p.isText() {
			c.fail(BadValue, "?sort_by needs names that are strings")
		}

		path = append(path, p.text)
	}

	return path
}

// sorted implements ?sort and ?sort_by. It stably sorts the items by the field at path, or by the items themselves if
// path is empty. All sort keys must have the same type: string, number, boolean or date.
func (c *call) sorted(path []string) *Value {
	items := c.items()
	entries := make([]sortEntry, len(items))
	for i, item := range items {
		key := fieldAt(item, path)
		switch {
		case key == nil:
			c.fail(BadValue, "?%s: item %d of %s has nothing to sort by", c.x.name, i+1, c.r.code(c.x.of))
		case key.kind != kindText && key.kind != kindNumber && key.kind != kindBool && key.kind != kindDate:
			c.fail(BadValue, "?%s: item %d of %s is %s, which has no order", c.x.name, i+1, c.r.code(c.x.of), key.kindName())
		case i > 0 && key.kind != entries[0].key.kind:
			c.fail(BadValue, "?%s: %s mixes %s and %s", c.x.name, c.r.code(c.x.of), entries[0].key.kindName(), key.kindName())
		}

		entries[i] = sortEntry{key: key, item: item}
		if key.kind == kindText {
			// A collation key is far larger than its string, so it counts against the memory limit.
			c.r.charge(c.x.start, 48*len(key.text))
			entries[i].collation = collationKey(key.text)
		}
	}

	slices.SortStableFunc(entries, compareEntries)

	out := make([]*Value, len(entries))
	for i, entry := range entries {
		out[i] = entry.item
	}

	return List(out...)
}

// sortEntry is a list item with its sort key.
type sortEntry struct {
	key       *Value
	item      *Value
	collation []int // the collationKey, if key is a string
}

// compareEntries orders two entries whose keys have the same type. False sorts before true.
func compareEntries(a, b sortEntry) int {
	switch a.key.kind {
	case kindNumber:
		return a.key.num.cmp(b.key.num)
	case kindDate:
		return a.key.extra.(date).at.Compare(b.key.extra.(date).at)
	case kindBool:
		switch {
		case a.key.flag == b.key.flag:
			return 0
		case b.key.flag:
			return -1
		}

		return 1
	}

	return slices.Compare(a.collation, b.collation)
}

// fieldAt follows a path of keys through nested objects. It returns nil if there is no such field.
func fieldAt(v *Value, path []string) *Value {
	for _, key := range path {
		if v == nil || v.kind != kindObject {
			return nil
		}

		v = v.obj.get(key)
	}

	return v
}

// find implements ?seq_contains, ?seq_index_of and ?seq_last_index_of. The optional second argument is the index at
// which the search starts. The index built-ins return -1 if the value is not found.
func (c *call) find() *Value {
	items := c.items()
	want := c.r.eval(c.x.args[0])
	name := snakeCase(c.x.name)
	backward := name == "seq_last_index_of"

	from := 0
	to := len(items) - 1
	if c.has(1) && backward {
		to = min(c.intArg(1), to)
	} else if c.has(1) {
		from = max(c.intArg(1), 0)
	}

	index := -1
	for i := from; i <= to; i++ {
		if isSameScalar(items[i], want) {
			index = i
			if !backward {
				break
			}
		}
	}

	if name == "seq_contains" {
		return Bool(index >= 0)
	}

	return Int(int64(index))
}

// isSameScalar reports whether a and b are equal numbers, strings, booleans or dates. Unlike the == operator, it treats
// missing values and mismatched types as unequal instead of failing.
func isSameScalar(a, b *Value) bool {
	switch {
	case a == nil || b == nil:
		return false
	case a.kind == kindNumber && b.kind == kindNumber:
		return a.num.cmp(b.num) == 0
	case a.isText() && b.isText():
		return a.text == b.text
	case a.isBool() && b.isBool():
		return a.flag == b.flag
	case a.kind == kindDate && b.kind == kindDate:
		return a.extra.(date).at.Equal(b.extra.(date).at)
	}

	return false
}

// extreme implements ?min and ?max. It skips null items, and returns nil for an empty list.
func (c *call) extreme() *Value {
	var best *Value
	op := map[string]string{"min": "<", "max": ">"}[c.x.name]
	for _, v := range c.items() {
		if v == nil {
			continue
		}

		if best == nil || c.r.compare(&binaryExpr{c.x.place, op, c.x.of, c.x.of}, v, best) {
			best = v
		}
	}

	return best
}

// fields implements ?keys and ?values.
func (c *call) fields() *Value {
	if !c.v.isObject() {
		c.failType("objects")
	}

	if c.v.obj == nil {
		return List()
	}

	if c.x.name == "keys" {
		c.r.chargeValues(c.x.start, c.v.size())
		v := textList(c.v.obj.keys)
		v.isCollection = true
		return v
	}

	c.r.chargeSlots(c.x.start, c.v.size())
	out := make([]*Value, 0, len(c.v.obj.keys))
	for _, k := range c.v.obj.keys {
		out = append(out, c.v.obj.get(k))
	}

	return &Value{kind: kindList, items: out, isCollection: true}
}

// chunk implements ?chunk(n, filler), which splits a list into rows of n items. If there is a filler, it pads the last
// row.
func (c *call) chunk() *Value {
	items := c.items()
	n := c.intArg(0)
	if n < 1 {
		c.fail(BadValue, "?chunk needs a size of at least 1")
	}

	c.r.chargeValues(c.x.start, int64(len(items)/n)+1)
	var rows []*Value
	for row := range slices.Chunk(items, n) {
		row = slices.Clone(row)
		if c.has(1) {
			c.r.chargeSlots(c.x.start, int64(n))
			for fill := c.arg(1); len(row) < n; {
				row = append(row, fill)
			}
		}

		rows = append(rows, List(row...))
	}

	return List(rows...)
}

func lambdaBuiltin(name string) (builtin, bool) {
	switch name {
	case "filter", "map", "take_while", "drop_while":
		return builtin{min: 1, max: 1, lambda: true, fn: (*call).each}, true
	}

	return builtin{}, false
}

// apply calls the argument, a lambda or a function, with v.
func (c *call) apply(v *Value) *Value {
	r := c.r
	r.step(c.x.start)
	if l, ok := c.x.args[0].(*lambda); ok {
		before := r.scope
		r.scope = &scope{parent: before, name: l.name, value: v, shadows: true}
		out := r.evalRequired(l.body)
		r.scope = before
		return out
	}

	start, end := c.x.args[0].span()
	out := r.eval(&callExpr{place{start, end}, c.x.args[0], []expr{&literal{place{start, end}, v}}})
	if out == nil {
		r.failMissing(c.x.args[0])
	}

	return out
}

// each implements ?filter, ?map, ?take_while and ?drop_while, which apply a lambda or function to the items of a list.
// Unlike FreeMarker, it evaluates eagerly.
func (c *call) each() *Value {
	name := snakeCase(c.x.name)
	var out []*Value
	dropping := true
	for _, v := range c.items() {
		result := c.apply(v)
		if name == "map" {
			c.r.chargeValues(c.x.start, 1)
			out = append(out, result)
			continue
		}

		if !result.isBool() {
			c.r.fail(c.x.args[0], Type, "?%s needs a condition, and %s is %s", c.x.name,
				c.r.code(c.x.args[0]), result.kindName())
		}

		if name == "take_while" && !result.flag {
			break
		}

		// ?drop_while keeps everything from the first false result on. The others keep the items with a true result.
		dropping = dropping && result.flag
		if (name == "drop_while" && !dropping) || (name != "drop_while" && result.flag) {
			out = append(out, v)
		}
	}

	// Count the new list against the rendering's memory limit.
	c.r.chargeSlots(c.x.start, int64(len(out)))
	return List(out...)
}
