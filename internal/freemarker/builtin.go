package freemarker

import (
	"strings"
	"unicode"
)

// builtin describes a built-in, which is FreeMarker's term for a function that is applied with ?name.
type builtin struct {
	min, max int // number of arguments
	fn       func(c *call) *Value
	lambda   bool   // arguments may be x -> y
	keyed    bool   // the argument may come as .name or [...]
	loop     bool   // for loop variables only
	maybe    bool   // accepts a missing operand
	refused  string // why it is not supported
}

// call is one invocation of a built-in. Its methods report errors by panicking with *Error.
type call struct {
	r *renderer
	x *builtinExpr
	v *Value // the operand, left of the "?"; nil only if it may be missing or is a loop variable
}

// findBuiltin looks up a built-in by its name, in either snake_case or camelCase.
func findBuiltin(name string) (builtin, bool) {
	name = snakeCase(name)
	for _, find := range []func(string) (builtin, bool){
		missingBuiltin, loopBuiltin, kindBuiltin, textBuiltin, partBuiltin, escapeBuiltin, regexBuiltin,
		numberBuiltin, listBuiltin, lambdaBuiltin,
		dateBuiltin, evalBuiltin, dataBuiltin, refusedBuiltin,
	} {
		if b, ok := find(name); ok {
			return b, true
		}
	}

	return builtin{}, false
}

// snakeCase converts camelCase to snake_case.
func snakeCase(name string) string {
	var b strings.Builder
	for i, c := range name {
		if unicode.IsUpper(c) && i > 0 {
			b.WriteByte('_')
		}

		b.WriteRune(unicode.ToLower(c))
	}

	return b.String()
}

func (x *builtinExpr) eval(r *renderer) *Value {
	c := &call{r: r, x: x}
	switch {
	case x.spec.loop:
	case x.spec.maybe:
		c.v = r.evalOptional(x.of)
	default:
		c.v = r.evalRequired(x.of)
	}

	v := x.spec.fn(c)
	if v != nil && v.kind == kindText {
		r.charge(x.start, len(v.text))
	}

	return v
}

func (c *call) fail(kind Kind, format string, args ...any) {
	c.r.fail(c.x, kind, format, args...)
}

// failType fails with a type error. want names the types that the built-in accepts.
func (c *call) failType(want string) {
	c.r.fail(c.x.of, Type, "?%s is for %s, and %s is %s", c.x.name, want, c.r.code(c.x.of), c.v.kindName())
}

// text returns the operand as a string. It formats numbers, and also booleans if boolean_format is set.
func (c *call) text() string {
	if !c.v.isText() && c.v.kind != kindNumber && (c.v.kind != kindBool || c.r.format.yes == "") {
		c.failType("strings")
	}

	return c.r.text(c.x.of, c.v)
}

func (c *call) num() decimal {
	if c.v.kind != kindNumber {
		c.failType("numbers")
	}

	return c.v.num
}

func (c *call) list() *Value {
	if !c.v.isList() {
		c.failType("lists")
	}

	return c.v
}

// items returns the items of the operand, which must be a list, and charges them to the rendering's memory limit.
func (c *call) items() []*Value {
	v := c.list()
	n := v.size()
	c.r.chargeCopy(c.x.start, v, n)
	if v.rng == nil {
		return v.items
	}

	out := make([]*Value, n)
	for i := range n {
		out[i] = v.at(i)
	}

	return out
}

func (c *call) has(i int) bool { return i < len(c.x.args) }

func (c *call) arg(i int) *Value { return c.r.evalRequired(c.x.args[i]) }

// textArg returns argument i as a string. It fails unless the argument is a string or a number.
func (c *call) textArg(i int) string {
	v := c.arg(i)
	if !v.isText() && v.kind != kindNumber {
		c.r.fail(c.x.args[i], Type, "?%s needs a string here, and %s is %s", c.x.name, c.r.code(c.x.args[i]), v.kindName())
	}

	return c.r.text(c.x.args[i], v)
}

// textArgOr is textArg with a default.
func (c *call) textArgOr(i int, other string) string {
	if c.has(i) {
		return c.textArg(i)
	}

	return other
}

func (c *call) intArg(i int) int { return int(c.r.whole(c.x.args[i])) }

// onText turns a string function into a built-in without arguments.
func onText(f func(string) string) builtin {
	return builtin{fn: func(c *call) *Value { return Text(f(c.text())) }}
}

// missingBuiltin looks up the FreeMarker built-ins (functions written as value?name) that accept a missing operand,
// such as ?has_content and ?default. It returns false for other names. In the returned functions, c.v is the operand,
// and nil means that it is missing.
func missingBuiltin(name string) (builtin, bool) {
	switch name {
	case "has_content":
		return builtin{maybe: true, fn: func(c *call) *Value { return Bool(hasContent(c.v)) }}, true
	case "exists":
		return builtin{maybe: true, fn: func(c *call) *Value { return Bool(c.v != nil) }}, true
	case "if_exists":
		return builtin{
			maybe: true,
			fn: func(c *call) *Value {
				if c.v == nil {
					// The non-nil extra field distinguishes this empty value from the result of x!, because only this one may also be
					// used as false.
					return &Value{kind: kindEmpty, extra: struct{}{}}
				}

				return c.v
			},
		}, true
	case "default":
		return builtin{
			maybe: true,
			min:   1,
			max:   9,
			fn: func(c *call) *Value {
				for i := 0; c.v == nil && c.has(i); i++ {
					c.v = c.r.evalOptional(c.x.args[i])
				}

				return c.v
			},
		}, true
	}

	return builtin{}, false
}

func hasContent(v *Value) bool {
	switch {
	case v == nil, v.kind == kindEmpty:
		return false
	case v.kind == kindText, v.kind == kindGroups:
		return v.text != ""
	case v.kind == kindList, v.kind == kindObject, v.kind == kindMatch:
		return v.size() > 0
	}

	return true
}

// loopBuiltin looks up the FreeMarker built-ins that describe the current iteration of a #list, such as item?index.
// Their operand is the loop variable. It returns false for other names.
func loopBuiltin(name string) (builtin, bool) {
	onLoop := func(f func(l *loop) *Value) (builtin, bool) {
		return builtin{loop: true, fn: func(c *call) *Value { return f(c.loop()) }}, true
	}
	switch name {
	case "index":
		return onLoop(func(l *loop) *Value { return Int(l.index) })
	case "counter":
		return onLoop(func(l *loop) *Value { return Int(l.index + 1) })
	case "has_next":
		return onLoop(func(l *loop) *Value { return Bool(!l.isLast()) })
	case "is_first":
		return onLoop(func(l *loop) *Value { return Bool(l.index == 0) })
	case "is_last":
		return onLoop(func(l *loop) *Value { return Bool(l.isLast()) })
	// FreeMarker counts items from 1 for parity, so index 0 is odd.
	case "is_even_item":
		return onLoop(func(l *loop) *Value { return Bool(l.index%2 == 1) })
	case "is_odd_item":
		return onLoop(func(l *loop) *Value { return Bool(l.index%2 == 0) })
	case "item_parity":
		return onLoop(func(l *loop) *Value { return Text([]string{"odd", "even"}[l.index%2]) })
	case "item_parity_cap":
		return onLoop(func(l *loop) *Value { return Text([]string{"Odd", "Even"}[l.index%2]) })
	case "item_cycle":
		return builtin{
			loop: true,
			min:  1,
			max:  100,
			fn: func(c *call) *Value {
				return c.arg(int(c.loop().index % int64(len(c.x.args))))
			},
		}, true
	}

	return builtin{}, false
}

// loop returns the loop whose variable is the operand. The parser has already checked that the operand is a name.
func (c *call) loop() *loop {
	l := c.r.loopOf(c.x.of.(*nameExpr).name)
	if l == nil {
		c.fail(Type, "?%s is for the loop variable of a list only", c.x.name)
	}

	return l
}

// kindBuiltin looks up FreeMarker's type tests, such as ?is_string, and the conditionals ?then and ?switch. It returns
// false for other names. In the returned functions, c.v is the operand left of the "?". Tests for types that this
// engine lacks are always false.
func kindBuiltin(name string) (builtin, bool) {
	is := func(f func(v *Value) bool) (builtin, bool) {
		return builtin{fn: func(c *call) *Value { return Bool(f(c.v)) }}, true
	}
	switch name {
	case "is_string":
		return is((*Value).isText)
	case "is_number":
		return is(func(v *Value) bool { return v.kind == kindNumber })
	case "is_boolean":
		return is(func(v *Value) bool { return v.isBool() })
	case "is_sequence", "is_enumerable", "is_indexable":
		return is((*Value).isList)
	case "is_hash", "is_hash_ex":
		return is((*Value).isObject)
	case "is_date", "is_date_like":
		return is(func(v *Value) bool { return v.kind == kindDate })
	case "is_macro":
		return is(func(v *Value) bool { return v.kind == kindMacro && !v.extra.(*macroNode).function })
	case "is_method", "is_directive":
		return is(func(v *Value) bool {
			return v.kind == kindMacro && (v.extra.(*macroNode).function == (name == "is_method"))
		})
	case "is_infinite", "is_nan", "is_node", "is_collection_ex":
		return is(func(*Value) bool { return false })
	case "is_collection":
		return is(func(v *Value) bool { return v.isCollection || v.kind == kindMatch })
	case "then":
		return builtin{
			min: 2,
			max: 2,
			fn: func(c *call) *Value {
				if !c.v.isBool() {
					c.failType("booleans")
				}

				if c.v.flag {
					return c.arg(0)
				}

				return c.arg(1)
			},
		}, true
	case "switch":
		return builtin{min: 2, max: 99, fn: (*call).choose}, true
	}

	return builtin{}, false
}

// choose implements ?switch(case, result, ..., default).
func (c *call) choose() *Value {
	args := c.x.args
	for len(args) >= 2 {
		if c.r.compare(&binaryExpr{c.x.place, "==", c.x.of, args[0]}, c.v, c.r.evalRequired(args[0])) {
			return c.r.evalRequired(args[1])
		}

		args = args[2:]
	}

	if len(args) == 1 {
		return c.r.evalRequired(args[0])
	}

	c.fail(BadValue, "no case of ?switch fits, and it has no default")
	return nil
}

// refusedBuiltins returns the names of the FreeMarker built-ins that this package does not support, by the reason. A
// name that ends with * stands for all other built-ins with that prefix.
func refusedBuiltins() map[string]string {
	return map[string]string{
		"it reaches into the engine's own objects": "new api has_api",
		"there are no XML nodes":                   "parent children root ancestors node_* previous_sibling next_sibling",
		"there are no output formats":              "esc no_esc markup_string is_markup_output",
		"Muster does not implement it": "rtf namespace is_transform is_unknown_date_like absolute_template_name " +
			"with_args* byte short float double date_if_unknown time_if_unknown datetime_if_unknown truncate_m " +
			"truncate_c_m truncate_w_m sequence iso* cn blank_to_null empty_to_null trim_to_null",
	}
}

// refusedBuiltin looks up the FreeMarker built-ins that this package does not support, so that the parser can say why.
func refusedBuiltin(name string) (builtin, bool) {
	for reason, names := range refusedBuiltins() {
		for refused := range strings.FieldsSeq(names) {
			prefix, isPrefix := strings.CutSuffix(refused, "*")
			if name == refused || (isPrefix && strings.HasPrefix(name, prefix)) {
				return builtin{refused: reason}, true
			}
		}
	}

	return builtin{}, false
}
