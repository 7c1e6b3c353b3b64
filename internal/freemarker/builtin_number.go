package freemarker

import (
	"math"
	"math/big"
	"strings"
)

// numberBuiltin looks up the FreeMarker built-ins (functions written as value?name) that round numbers, or convert
// between numbers, booleans and strings. It returns false for other names.
func numberBuiltin(name string) (builtin, bool) {
	rounded := func(how rounding) (builtin, bool) {
		return builtin{fn: func(c *call) *Value { return number(c.num().round(0, how)) }}, true
	}
	switch name {
	case "round":
		return rounded(halfCeiling)
	case "floor":
		return rounded(toFloor)
	case "ceiling":
		return rounded(toCeiling)
	case "int", "long":
		return builtin{fn: func(c *call) *Value {
			// On a date, ?long returns the milliseconds since the Unix epoch.
			if d, ok := c.v.extra.(date); ok && c.v.kind == kindDate && name == "long" {
				return Int(d.at.UnixMilli())
			}

			return c.wrapped(name)
		}}, true
	case "abs":
		return builtin{fn: func(c *call) *Value {
			return number(decimal{new(big.Int).Abs(c.num().big()), c.v.num.scale})
		}}, true
	case "number":
		return builtin{fn: (*call).toNumber}, true
	case "boolean":
		return builtin{fn: (*call).toBoolean}, true
	case "c":
		return builtin{fn: (*call).computer}, true
	case "string":
		return builtin{max: 2, keyed: true, fn: (*call).toText}, true
	case "lower_abc", "upper_abc":
		return builtin{fn: (*call).letters}, true
	}

	return builtin{}, false
}

// wrapped implements ?int and ?long. As in Java, they drop the fraction and wrap around at 32 or 64 bits.
func (c *call) wrapped(name string) *Value {
	if name == "int" {
		return number(c.num().wrap(32))
	}

	return number(c.num().wrap(64))
}

// wrap returns the integer part of d, wrapped around to a signed integer of the given width.
func (d decimal) wrap(bits uint) decimal {
	whole := d.round(0, towardsZero).big()
	span := new(big.Int).Lsh(big.NewInt(1), bits)
	half := new(big.Int).Rsh(span, 1)
	whole = new(big.Int).Mod(new(big.Int).Add(whole, half), span)
	return decimal{whole.Sub(whole, half), 0}
}

// toNumber implements ?number. The error does not quote the string, which may be secret.
func (c *call) toNumber() *Value {
	if c.v.kind == kindNumber {
		return c.v
	}

	d, err := parseDecimal(c.text())
	if err != nil {
		c.fail(Type, "the text %s is not a number that ?number can read, such as 12, -1.5 or 1e3", c.r.code(c.x.of))
	}

	return number(d)
}

func (c *call) toBoolean() *Value {
	if c.v.isBool() {
		return c.v
	}

	switch s := c.text(); {
	case s == "true", c.r.format.yes != "" && s == c.r.format.yes:
		return Bool(true)
	case s == "false", c.r.format.yes != "" && s == c.r.format.no:
		return Bool(false)
	}

	c.fail(Type, "the text %s is neither \"true\" nor \"false\"", c.r.code(c.x.of))
	return nil
}

// computer implements ?c, which formats a number or boolean for programs to read.
func (c *call) computer() *Value {
	switch c.v.kind {
	case kindNumber:
		return Text(c.v.num.String())
	case kindBool, kindMatch, kindEmpty:
		if c.v.kind == kindEmpty && ifExistsResult(c.v) == nil {
			break
		}

		if c.v.flag {
			return Text("true")
		}

		return Text("false")
	}

	c.failType("numbers and booleans")
	return nil
}

// toText implements ?string and its optional arguments.
func (c *call) toText() *Value {
	switch {
	case c.v.isBool():
		return c.boolText()
	case c.has(1):
		c.fail(BadValue, "?string takes two strings on booleans only, and %s is %s", c.r.code(c.x.of), c.v.kindName())
	case !c.has(0):
		return Text(c.r.text(c.x.of, c.v))
	case c.v.kind == kindNumber:
		return Text(c.formatted(c.textArg(0)))
	case c.v.kind == kindDate:
		return Text(c.dateText(c.textArg(0)))
	case c.v.isText() && c.x.byKey:
		return c.r.eval(&indexExpr{c.x.place, &literal{c.x.place, c.v}, c.x.args[0]})
	}

	c.failType("numbers, booleans and dates, when it has an argument")
	return nil
}

func (c *call) boolText() *Value {
	switch {
	case c.has(1):
		yes := c.textArg(0)
		no := c.textArg(1)
		if c.v.flag {
			return Text(yes)
		}

		return Text(no)
	case c.has(0):
		c.fail(BadValue, "?string on a boolean takes two strings, for true and for false")
	case c.r.format.yes != "" || c.r.format.no != "":
		return Text(c.r.text(c.x.of, c.v))
	}

	return c.computer()
}

// formatted prints a number by a named format or a pattern.
func (c *call) formatted(format string) string {
	switch format {
	case "computer", "c":
		return c.v.num.String()
	case "number":
		return numberPattern("#,##0.###").format(c.v.num)
	case "percent":
		return numberPattern("#,##0%").format(c.v.num)
	case "currency":
		return numberPattern("$#,##0.00").format(c.v.num)
	}

	p, err := parsePattern(format)
	if err != nil {
		c.fail(BadValue, "the format of ?string is not a number pattern: %v", err)
	}

	return p.format(c.v.num)
}

// letters implements ?lower_abc and ?upper_abc, which count a, b, ..., z, aa, ab, and so on.
func (c *call) letters() *Value {
	n, ok := c.num().int64()
	if !ok || n < 1 || n > math.MaxInt32 || !c.v.num.isWhole() {
		c.fail(BadValue, "?%s is for whole numbers from 1", c.x.name)
	}

	out := letters(int32(n))
	if strings.HasPrefix(snakeCase(c.x.name), "upper") {
		return Text(strings.ToUpper(string(out)))
	}

	return Text(string(out))
}

// letters returns the nth label in the sequence a, b, ..., z, aa. It reproduces FreeMarker's integer overflow beyond
// 26^6.
func letters(n int32) (out []byte) {
	reached := int32(1)
	weight := int32(1)
	for {
		next := weight * 26
		if reached+next > n {
			break
		}

		weight = next
		reached += next
	}

	for ; weight != 0; weight /= 26 {
		more := (n - reached) / weight
		out = append(out, 'a'+byte(more))
		reached += more * weight
	}

	return out
}
