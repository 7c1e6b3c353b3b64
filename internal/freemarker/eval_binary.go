package freemarker

import (
	"strings"
	"unicode"
	"unicode/utf16"
)

func utf16Of(s string) []uint16 { return utf16.Encode([]rune(s)) }

// utf16Length is the length of s in UTF-16 units.
func utf16Length(s string) (n int) {
	for _, c := range s {
		n += utf16.RuneLen(c)
	}

	return n
}

// fromUTF16 converts UTF-16 units to a string. Slicing can leave half of a surrogate pair, which becomes a question
// mark, as it does in FreeMarker's output.
func fromUTF16(u []uint16) string {
	var b strings.Builder
	b.Grow(len(u))
	for i := 0; i < len(u); i++ {
		c := rune(u[i])
		if utf16.IsSurrogate(c) {
			next := rune(0)
			if i+1 < len(u) {
				next = rune(u[i+1])
			}

			c = utf16.DecodeRune(c, next)
			if c == unicode.ReplacementChar {
				c = '?'
			} else {
				i++
			}
		}

		b.WriteRune(c)
	}

	return b.String()
}

func (x *binaryExpr) eval(r *renderer) *Value {
	switch x.op {
	case "&&":
		return Bool(r.truth(x.a) && r.truth(x.b))
	case "||":
		return Bool(r.truth(x.a) || r.truth(x.b))
	}

	a := r.evalRequired(x.a)
	if strings.Contains("-*/%", x.op) {
		r.operand(x, x.a, a)
	}

	b := r.evalRequired(x.b)
	if strings.Contains("+-*/%", x.op) {
		return r.arithmetic(x, a, b)
	}

	return Bool(r.compare(x, a, b))
}

// arithmetic applies + - * / or % to two values. Besides adding numbers, + concatenates lists, merges objects, and
// joins anything else as strings.
func (r *renderer) arithmetic(x *binaryExpr, a, b *Value) *Value {
	if a.kind == kindNumber && b.kind == kindNumber {
		return r.calculate(x, a.num, b.num)
	}

	if x.op != "+" {
		r.operand(x, x.a, a)
		r.operand(x, x.b, b)
	}

	switch {
	case a.isList() && b.isList():
		return r.joinLists(x, a, b)
	case a.kind == kindObject && b.isObject(), a.isObject() && b.kind == kindObject:
		return r.joinObjects(x, a, b)
	}

	s := r.text(x.a, a)
	t := r.text(x.b, b)
	r.charge(x.start, len(s)+len(t))
	return Text(s + t)
}

// operand fails unless v, the value of one side of x, is a number.
func (r *renderer) operand(x *binaryExpr, side expr, v *Value) {
	if v.kind != kindNumber {
		r.fail(side, Type, "%s needs numbers, and %s is %s; a string becomes a number by ?number",
			x.op, r.code(side), v.kindName())
	}
}

// calculate applies the arithmetic operator of x to two numbers. It fails on division by zero and on results with too
// many digits, and charges large results to the memory limit.
func (r *renderer) calculate(x *binaryExpr, a, b decimal) *Value {
	var d decimal
	switch x.op {
	case "+":
		d = a.add(b)
	case "-":
		d = a.add(b.neg())
	case "*":
		d = a.mul(b)
	case "/":
		if b.sign() == 0 {
			r.fail(x, BadValue, "division by zero: %s", r.code(x))
		}

		d = a.quo(b)
	case "%":
		// FreeMarker converts both operands to Java longs first.
		a = a.wrap(64)
		b = b.wrap(64)
		if b.whole().Sign() == 0 {
			r.fail(x, BadValue, "division by zero: %s", r.code(x))
		}

		d = a.rem(b)
	}

	if d.isTooLong() {
		r.fail(x, Limit, "the result of %s has more than %d digits", r.code(x), MaxDigits)
	}

	if bits := d.big().BitLen(); bits > 64 {
		r.charge(x.start, bits/8)
	}

	return number(d)
}

func (r *renderer) joinLists(x *binaryExpr, a, b *Value) *Value {
	n := a.size() + b.size()
	r.chargeSlots(x.start, n)
	for _, v := range []*Value{a, b} {
		if v.rng != nil {
			r.charge(x.start, int(v.size())*valueBytes)
		}
	}

	out := &Value{kind: kindList, items: make([]*Value, 0, n)}
	for _, v := range []*Value{a, b} {
		for i := range v.size() {
			out.items = append(out.items, v.at(i))
		}
	}

	return out
}

func (r *renderer) joinObjects(x *binaryExpr, a, b *Value) *Value {
	out := NewObject()
	for _, v := range []*Value{a, b} {
		if v.obj == nil {
			continue
		}

		r.charge(x.start, keyBytes*len(v.obj.keys))
		for _, k := range v.obj.keys {
			out.Set(k, v.obj.get(k))
		}
	}

	return out.Value()
}

// compare applies the comparison operator of x to a and b, which must have the same type. Numbers and dates support all
// operators. Strings and booleans support only == and !=. Anything else ends the rendering with a Type error.
func (r *renderer) compare(x *binaryExpr, a, b *Value) bool {
	var order int
	switch {
	case a.kind == kindNumber && b.kind == kindNumber:
		order = a.num.cmp(b.num)
	case a.kind == kindDate && b.kind == kindDate:
		da := a.extra.(date)
		db := b.extra.(date)
		if da.part != db.part {
			r.fail(x, Type, "a date, a time and a date with time do not compare with one another: %s", r.code(x))
		}

		order = da.at.Compare(db.at)
	case strings.ContainsAny(x.op, "<>"):
		r.fail(x, Type, "%s compares numbers and dates only, and here are %s and %s", x.op, a.kindName(), b.kindName())
	case a.isText() && b.isText():
		// Comparing long strings takes time, so it counts against the step limit.
		r.spend(x.start, min(len(a.text), len(b.text))/stepBytes)
		order = strings.Compare(a.text, b.text)
	case a.isBool() && b.isBool():
		if a.flag != b.flag {
			order = 1
		}
	default:
		r.fail(x, Type,
			"%s compares like with like, and here are %s and %s; a number becomes a string by ?c, "+
				"a string a number by ?number", x.op, a.kindName(), b.kindName())
	}

	switch x.op {
	case "==", "=":
		return order == 0
	case "!=":
		return order != 0
	case "<":
		return order < 0
	case "<=":
		return order <= 0
	case ">":
		return order > 0
	}

	return order >= 0
}
