package freemarker

import (
	"math"
	"time"
)

// eval returns the value of x, or nil if the value is missing.
func (r *renderer) eval(x expr) *Value {
	start, _ := x.span()
	r.descend(start)

	// One element can contain thousands of operators.
	r.evals++
	if r.evals%expressionsPerStep == 0 {
		r.step(start)
	}

	v := x.eval(r)
	r.depth--
	return v
}

// evalRequired is like eval, but fails if the value is missing.
func (r *renderer) evalRequired(x expr) *Value {
	v := r.eval(x)
	if v == nil {
		r.failMissing(x)
	}

	return v
}

// evalOptional evaluates x for an operator that tolerates a missing value, such as ! or ??. In a.b, only b may be
// missing. With parentheses, as in (a.b), any part of the expression may be missing.
func (r *renderer) evalOptional(x expr) (v *Value) {
	if _, ok := x.(*parenExpr); !ok {
		return r.eval(x)
	}

	c := r.checkpoint()
	defer func() {
		if p := recover(); p != nil {
			if e, ok := p.(*Error); !ok || e.Kind != Missing {
				panic(p)
			}

			r.restore(c)
			v = nil
		}
	}()
	return r.eval(x)
}

// truth evaluates a condition.
func (r *renderer) truth(x expr) bool {
	v := r.evalRequired(x)
	if !v.isBool() && ifExistsResult(v) == nil {
		advice := "compare it, or test it with ?? or ?has_content"
		if v.kind == kindNumber { // 0 would pass those tests
			advice = "compare it, for example with != 0"
		}

		r.fail(x, Type, "a condition must be true or false, and %s is %s; %s", r.code(x), v.kindName(), advice)
	}

	return v.flag
}

// text converts v, the value of x, to a string for output. It fails for lists, objects and macros, and for booleans
// unless boolean_format is set. x is used for error messages.
func (r *renderer) text(x expr, v *Value) string {
	switch v.kind {
	case kindText, kindGroups, kindEmpty:
		start, _ := x.span()
		r.spend(start, len(v.text)/stepBytes)
		return v.text
	case kindNumber:
		return r.numberText(x, v.num)
	case kindDate:
		return v.extra.(date).defaultText()
	case kindBool:
		if r.format.yes != "" || r.format.no != "" {
			if v.flag {
				return r.format.yes
			}

			return r.format.no
		}

		r.fail(x, Type, "%s is a boolean, which has no text of its own: write %s?c or %s?string('yes', 'no')",
			r.code(x), r.code(x), r.code(x))
	case kindList:
		r.fail(x, Type, "%s is a list: print one item, or %s?join(', '), or walk it with <#list>", r.code(x), r.code(x))
	}

	r.fail(x, Type, "%s is %s, which cannot be printed", r.code(x), v.kindName())
	return ""
}

func (r *renderer) numberText(x expr, d decimal) string {
	switch r.format.number {
	case "", "computer", "c":
		return d.String()
	case "number":
		return numberPattern("#,##0.###").format(d)
	}

	p, err := parsePattern(r.format.number)
	if err != nil {
		r.fail(x, BadValue, "%v", err)
	}

	return p.format(d)
}

func (x *literal) eval(*renderer) *Value { return x.value }

func (x *mixedText) eval(r *renderer) *Value {
	var text string
	for _, p := range x.parts {
		text += r.text(p, r.evalRequired(p))
		r.charge(x.start, len(text))
	}

	return Text(text)
}

func (x *listLiteral) eval(r *renderer) *Value {
	r.chargeValues(x.start, int64(len(x.items))+1)
	v := &Value{kind: kindList, items: make([]*Value, 0, len(x.items))}
	for _, item := range x.items {
		v.items = append(v.items, r.evalRequired(item))
	}

	return v
}

func (x *objectLiteral) eval(r *renderer) *Value {
	r.chargeValues(x.start, 2*int64(len(x.keys))+2)
	o := NewObject()
	for i, k := range x.keys {
		key := r.evalRequired(k)
		if !key.isText() {
			r.fail(k, Type, "a key must be a string, and %s is %s", r.code(k), key.kindName())
		}

		o.Set(key.text, r.evalRequired(x.values[i]))
	}

	return o.Value()
}

// whole evaluates a number and drops its decimals.
func (r *renderer) whole(x expr) int64 {
	v := r.evalRequired(x)
	if v.kind != kindNumber {
		r.fail(x, Type, "a number is needed, and %s is %s", r.code(x), v.kindName())
	}

	n, ok := v.num.int64()
	if !ok || n > math.MaxInt32 || n < math.MinInt32 {
		r.fail(x, BadValue, "the number %s is too large here", r.code(x))
	}

	return n
}

// eval returns the range as a list that is computed on demand. a..b includes b, a..<b excludes b, a..*n has n items,
// and a.. has no end. A range counts down if b is less than a, or if n is negative.
func (x *rangeExpr) eval(r *renderer) *Value {
	from := r.whole(x.from)
	numbers := &numberRange{from: from, step: 1}
	v := &Value{kind: kindList, rng: numbers}
	if x.to == nil {
		// clamps makes a slice with this range stop at the end of the list instead of failing.
		numbers.open = true
		numbers.clamps = true
		return v
	}

	to := r.whole(x.to)
	switch x.op {
	case "..*":
		numbers.clamps = true
		numbers.size = to
		if to < 0 {
			numbers.size = -to
			numbers.step = -1
		}
	default:
		numbers.size = to - from
		if numbers.size < 0 {
			numbers.size = -numbers.size
			numbers.step = -1
		}

		if x.op == ".." {
			numbers.size++
		}
	}

	return v
}

func (x *nameExpr) eval(r *renderer) *Value { return r.lookup(x.name) }

// eval returns the value of a special variable such as .vars or .now. It returns nil for .locals outside a macro or
// function.
func (x *special) eval(r *renderer) *Value {
	// These variables expose all the data, so we can no longer tell which names the template reads.
	r.read.Any = r.read.Any || x.holdsData()
	switch x.name {
	case "data_model":
		return r.data
	case "globals":
		return r.merged(r.data.obj, r.globals)
	case "main", "namespace":
		return r.main.Value()
	case "vars":
		return r.merged(r.data.obj, r.globals, r.main)
	case "locals":
		if r.frame != nil {
			return r.frame.locals.Value()
		}
	case "now":
		return &Value{kind: kindDate, extra: date{time.Now().UTC(), dateTime}}
	case "locale":
		return Text("en_US")
	case "lang":
		return Text("en")
	case "error":
		return Text(r.failed)
	}

	return nil
}

func (r *renderer) merged(all ...*Object) *Value {
	out := NewObject()
	for _, o := range all {
		r.charge(0, keyBytes*len(o.keys))
		for _, k := range o.keys {
			out.Set(k, o.get(k))
		}
	}

	return out.Value()
}

func (x *member) eval(r *renderer) *Value {
	of := r.evalRequired(x.of)
	if !of.isObject() {
		r.fail(x.of, Type, "%s is %s, so it has no field %s", r.code(x.of), of.kindName(), x.name)
	}

	if of.obj == nil {
		return nil
	}

	return of.obj.get(x.name)
}

// eval evaluates x[index]. A range takes a slice, a number selects a list item or a character, and a string selects an
// object's field. An unknown field or list index yields a missing value, but an index outside a string is an error.
func (x *indexExpr) eval(r *renderer) *Value {
	container := r.evalRequired(x.of)
	index := r.evalRequired(x.index)
	switch {
	case index.rng != nil:
		return r.slice(x, container, index.rng)
	case index.kind == kindNumber:
		i, fits := index.num.int64()
		switch {
		case container.isList():
			if !fits {
				return nil
			}

			return container.at(i)
		case container.isText() || container.kind == kindNumber: // a number is indexed like its text
			units := utf16Of(r.text(x.of, container))
			if !fits || i < 0 || i >= int64(len(units)) {
				r.fail(x, BadValue, "the text %s is shorter than the index %s asks for", r.code(x.of), r.code(x.index))
			}

			return Text(fromUTF16(units[i : i+1]))
		}

		r.fail(x.of, Type, "only a list or text has numbered items, and %s is %s", r.code(x.of), container.kindName())
	case index.isText():
		if !container.isObject() {
			r.fail(x.of, Type, "%s is %s, so it has no field %s", r.code(x.of), container.kindName(), r.code(x.index))
		}

		// The empty value of x! counts as an object, but has no fields.
		if container.obj == nil {
			return nil
		}

		return container.obj.get(index.text)
	}

	r.fail(x.index, Type, "an index must be a number, a string or a range, and %s is %s",
		r.code(x.index), index.kindName())
	return nil
}

// slice returns the part of container, a list or string, that the range bounds selects. Strings are indexed in UTF-16
// units and, unlike lists, cannot be sliced backward.
func (r *renderer) slice(x *indexExpr, container *Value, bounds *numberRange) *Value {
	var units []uint16
	var size int64

	// A number is cut like its text.
	isString := (container.isText() && container.kind != kindEmpty) || container.kind == kindNumber
	switch {
	case isString:
		units = utf16Of(r.text(x.of, container))
		size = int64(len(units))
	case container.isList():
		size = container.size()
	default:
		r.fail(x.of, Type, "only a list or text has slices, and %s is %s", r.code(x.of), container.kindName())
	}

	count := r.sliceLength(x, bounds, size)
	if isString {
		if bounds.step < 0 && count > 1 {
			r.fail(x.index, BadValue, "a string is not sliced backwards; %s counts down", r.code(x.index))
		}

		if count == 0 {
			return Text("")
		}

		return Text(fromUTF16(units[bounds.from : bounds.from+count]))
	}

	// Count the copy against the rendering's memory limit.
	r.chargeCopy(x.start, container, count)
	v := &Value{kind: kindList, items: make([]*Value, 0, count)}
	for i := range count {
		v.items = append(v.items, container.at(bounds.from+i*bounds.step))
	}

	return v
}

// sliceLength returns how many items the range g selects from a list or string of the given size. It fails if the range
// is out of bounds, except that the ranges a.. and a..*n stop at the boundary.
func (r *renderer) sliceLength(x *indexExpr, g *numberRange, size int64) int64 {
	if !g.open && g.size == 0 {
		return 0
	}

	// An ascending range that stops at the boundary may start right at the end, where it selects nothing.
	beyond := g.from >= size
	if g.clamps && g.step > 0 {
		beyond = g.from > size
	}

	if g.from < 0 || beyond {
		r.fail(x.index, BadValue, "the range %s begins outside of %s", r.code(x.index), r.code(x.of))
	}

	if g.open {
		return size - g.from
	}

	last := g.from + (g.size-1)*g.step
	if last >= 0 && last < size {
		return g.size
	}

	if !g.clamps {
		r.fail(x.index, BadValue, "the range %s ends outside of %s; write start..*length to take what is there",
			r.code(x.index), r.code(x.of))
	}

	// A descending range stops at index 0.
	if last < 0 {
		return g.from + 1
	}

	return size - g.from
}

// Approximate memory use in bytes, for enforcing Limits.Work.
const (
	itemBytes  = 8   // the place of a value in a list
	valueBytes = 200 // a value
	keyBytes   = 64  // the place of a value in an object
)

// stepBytes is the number of bytes of a string whose processing counts as one step.
const stepBytes = 256

// chargeSlots fails if a list of n items exceeds MaxListItems, and otherwise charges for the list's slots.
func (r *renderer) chargeSlots(at int, n int64) {
	if n > MaxListItems {
		r.failAt(at, Limit, "this makes a list of more than %d items", MaxListItems)
	}

	r.charge(at, int(n)*itemBytes)
}

// chargeValues charges for a list or object with n new values. Call it before allocating the values.
func (r *renderer) chargeValues(at int, n int64) {
	r.chargeSlots(at, n)
	r.charge(at, int(n)*valueBytes)
}

// chargeCopy charges for n items taken from v. A range has no stored items, so its values are charged too.
func (r *renderer) chargeCopy(at int, v *Value, n int64) {
	if v.rng != nil {
		r.chargeValues(at, n)
		return
	}

	r.chargeSlots(at, n)
}

func (x *defaultExpr) eval(r *renderer) *Value {
	if v := r.evalOptional(x.of); v != nil {
		return v
	}

	if x.other == nil {
		return &Value{kind: kindEmpty}
	}

	return r.eval(x.other)
}

func (x *existsExpr) eval(r *renderer) *Value { return Bool(r.evalOptional(x.of) != nil) }

func (x *parenExpr) eval(r *renderer) *Value { return r.eval(x.of) }

func (x *lambda) eval(r *renderer) *Value {
	r.fail(x, Syntax, "a -> b may only stand as the argument of ?filter, ?map and their like")
	return nil
}

func (x *escapedExpr) eval(r *renderer) *Value {
	before := r.scope
	r.scope = &scope{parent: before, name: x.name, lazy: x.of}
	v := r.eval(x.body)
	r.scope = before
	return v
}

func (x *unaryExpr) eval(r *renderer) *Value {
	if x.op == "!" {
		return Bool(!r.truth(x.of))
	}

	v := r.evalRequired(x.of)
	if v.kind != kindNumber {
		r.fail(x.of, Type, "a number is needed after %s, and %s is %s", x.op, r.code(x.of), v.kindName())
	}

	if x.op == "-" {
		return number(v.num.neg())
	}

	return v
}
