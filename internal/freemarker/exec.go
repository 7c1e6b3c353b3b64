package freemarker

import (
	"errors"
	"fmt"
	"strings"
)

// exec runs the nodes in order. It stops at the first #break, #continue or #return, and returns that signal.
func (r *renderer) exec(body []node) signal {
	r.descend(0)
	for _, n := range body {
		if s := n.exec(r); s != sigNone {
			r.depth--
			return s
		}
	}

	r.depth--
	return sigNone
}

// descend increments the nesting depth and enforces maxDepth. The caller must decrement r.depth afterward.
func (r *renderer) descend(at int) {
	r.depth++
	if r.depth > maxDepth {
		r.failAt(at, Limit, "the template nests too deep; look for an endless recursion")
	}
}

func (n nodes) exec(r *renderer) signal { return r.exec(n) }

func (n *textNode) exec(r *renderer) signal {
	r.write(n.at, n.text)
	return sigNone
}

func (n *interpNode) exec(r *renderer) signal {
	r.step(n.start)
	v := r.evalRequired(n.of)
	if n.format == nil {
		r.write(n.start, r.text(n.of, v))
		return sigNone
	}

	if v.kind != kindNumber {
		r.fail(n.of, Type, "#{...} prints numbers only, and %s is %s; write ${...}", r.code(n.of), v.kindName())
	}

	r.write(n.start, n.format.format(v.num))
	return sigNone
}

// format formats d for the legacy interpolation #{n; m1M2}, with at least f.min and at most f.max decimals. A negative
// f.max means that no format was specified.
func (f *hashFormat) format(d decimal) string {
	if f.max < 0 {
		return d.String()
	}

	rounded := d.round(f.max, halfEven)
	s := rounded.fixed()
	if d.sign() < 0 && rounded.sign() == 0 {
		s = "-" + s // as Java does
	}

	for decimals := len(s) - strings.IndexByte(s, '.') - 1; strings.Contains(s, ".") &&
		decimals > f.min && s[len(s)-1] == '0'; decimals-- {
		s = s[:len(s)-1]
	}

	s = strings.TrimSuffix(s, ".")
	whole, frac, _ := strings.Cut(s, ".")
	if len(frac) < f.min {
		return whole + "." + frac + strings.Repeat("0", f.min-len(frac))
	}

	return s
}

func (n *ifNode) exec(r *renderer) signal {
	for _, a := range n.arms {
		start, _ := a.test.span()
		r.step(start)
		if r.truth(a.test) {
			return r.exec(a.body)
		}
	}

	return r.exec(n.other)
}

func (n *listNode) exec(r *renderer) signal {
	v := r.evalRequired(n.of)
	l := r.newLoop(n.of, v, n.vars)
	if l.size == 0 {
		return r.exec(n.other)
	}

	if n.vars.first != "" {
		return r.walk(l, n.body)
	}

	before := r.scope
	r.scope = &scope{parent: before, loop: l}
	s := r.exec(n.body)
	r.scope = before
	return afterLoop(s)
}

func afterLoop(s signal) signal {
	if s == sigReturn {
		return s
	}

	return sigNone
}

// newLoop prepares a loop over v, the value of x. It fails unless the number of loop variables suits v: one for a list,
// or two for an object. Without variables, either is accepted, and a nested #items checks it.
func (r *renderer) newLoop(x expr, v *Value, vars loopVars) *loop {
	l := &loop{of: v, expr: x, vars: vars}
	switch {
	case vars.first == "" && v.kind == kindObject, vars.second != "" && v.isObject():
		if v.obj != nil {
			l.keys = v.obj.keys
		}

		l.size = int64(len(l.keys))
	case vars.second != "":
		r.fail(x, Type, "a loop with two variables walks an object, and %s is %s", r.code(x), v.kindName())
	case v.isList():
		l.size = v.size()
	case v.kind == kindObject:
		r.fail(x, Type, "%s is an object: walk it with <#list %s as key, value>, or walk %s?keys",
			r.code(x), r.code(x), r.code(x))
	default:
		r.fail(x, Type, "a loop walks a list, and %s is %s", r.code(x), v.kindName())
	}

	return l
}

// walk runs body once for each item of the loop, with the loop variables in scope. It handles #break and #continue
// itself, and passes a #return on to the caller.
func (r *renderer) walk(l *loop, body []node) signal {
	outerScope := r.scope
	result := sigNone
	at, _ := l.expr.span()
	for l.index = 0; l.index < l.size; l.index++ {
		r.step(at)
		if l.vars.second != "" {
			key := l.keys[l.index]

			// Two variables iterate over an object's keys and values. Each link of the scope chain holds one variable.
			r.scope = &scope{parent: outerScope, name: l.vars.first, value: Text(key), loop: l}
			r.scope = &scope{parent: r.scope, name: l.vars.second, value: l.of.obj.get(key), loop: l}
		} else {
			r.scope = &scope{parent: outerScope, name: l.vars.first, value: l.of.at(l.index), loop: l}
		}

		s := r.exec(body)
		if s == sigBreak {
			break
		}

		if s == sigReturn {
			result = s
			break
		}
	}

	r.scope = outerScope
	return result
}

func (n *itemsNode) exec(r *renderer) signal {
	l := r.innerLoop()
	if n.vars.second == "" && l.keys != nil {
		r.fail(l.expr, Type, "%s is an object; write <#items as key, value>", r.code(l.expr))
	}

	if n.vars.second != "" && l.keys == nil {
		r.fail(l.expr, Type, "%s is not an object; write <#items as item>", r.code(l.expr))
	}

	copied := *l
	copied.vars = n.vars
	return r.walk(&copied, n.body)
}

func (n *sepNode) exec(r *renderer) signal {
	if r.innerLoop().isLast() {
		return sigNone
	}

	return r.exec(n.body)
}

func (breakNode) exec(*renderer) signal    { return sigBreak }
func (continueNode) exec(*renderer) signal { return sigContinue }

func (n *assignNode) exec(r *renderer) signal {
	r.step(n.start)
	var v *Value
	if n.op == "" {
		v = r.evalRequired(n.value)
	} else {
		target := &nameExpr{n.place, n.name}
		old := r.variables(n.scope).get(n.name)
		if old == nil {
			r.failAt(n.start, Missing, "#%s changes %s, which it has not made before", n.scope, n.name)
		}

		v = r.arithmetic(&binaryExpr{n.place, n.op, target, n.value}, old, r.evalRequired(n.value))
	}

	r.variables(n.scope).Set(n.name, v)
	return sigNone
}

// variables returns the object in which #assign, #global or #local stores its variables.
func (r *renderer) variables(scope string) *Object {
	switch scope {
	case "global":
		return r.globals
	case "local":
		return r.frame.locals
	}

	return r.main
}

func (n *captureNode) exec(r *renderer) signal {
	text, s := r.capture(n.body)
	r.charge(n.start, len(text))
	r.variables(n.scope).Set(n.name, Text(text))
	return s
}

// exec runs the first case that matches, and falls through to the following cases until a #break. If no case matches,
// it runs only the #default, wherever that appears.
func (n *switchNode) exec(r *renderer) signal {
	for _, c := range n.selectCases(r) {
		s := r.exec(c.body)
		if s == sigBreak {
			break
		}

		// #continue and #return belong to an enclosing loop or macro.
		if s != sigNone {
			return s
		}
	}

	return sigNone
}

// selectCases returns the cases to run: the first match and everything after it, or else the #default, if any.
func (n *switchNode) selectCases(r *renderer) []switchCase {
	var subject *Value
	var fallback []switchCase
	for i, c := range n.cases {
		r.step(c.start)
		if c.value == nil {
			fallback = n.cases[i : i+1]
			continue
		}

		// The subject is evaluated only if there is a case to compare it with.
		if subject == nil {
			subject = r.evalRequired(n.of)
		}

		if r.compare(&binaryExpr{c.place, "==", n.of, c.value}, subject, r.evalRequired(c.value)) {
			return n.cases[i:]
		}
	}

	return fallback
}

func (n *stopNode) exec(r *renderer) signal {
	if n.text == nil {
		r.failAt(n.start, Stop, "the template stops here")
	}

	if lit, ok := n.text.(*literal); ok && lit.value.kind == kindText {
		r.failAt(n.start, Stop, "the template stops here: %s", lit.value.text)
	}

	r.failAt(n.start, Stop, "the template stops here (%s)", r.code(n.text))
	return sigNone
}

// exec applies a #setting for the rest of the rendering. The locale and the time zone are fixed, so those settings are
// accepted only if they change nothing.
func (n *settingNode) exec(r *renderer) signal {
	v := r.evalRequired(n.value)
	if !v.isText() {
		r.fail(n.value, Type, "the value of a setting must be a string")
	}

	if err := r.format.set(n.name, v.text); err != nil {
		r.fail(n.value, BadValue, "%v", err)
	}

	return sigNone
}

// set validates and stores the value of the named #setting.
func (f *formats) set(name, value string) error {
	switch name {
	case "number_format":
		return f.setNumber(value)
	case "boolean_format":
		return f.setBoolean(value)
	case "locale":
		if value != "en" && value != "en_US" {
			return errors.New("the locale is always en_US")
		}
	case "time_zone":
		if value != "UTC" && value != "GMT" {
			return errors.New("the time zone is always UTC")
		}
	case "url_escaping_charset":
		if !isKnownCharset(value) {
			return errors.New("only UTF-8 and ISO-8859-1 are known")
		}

		f.encoding = value
	}

	return nil
}

// setNumber sets number_format to a named format or a Java decimal pattern.
func (f *formats) setNumber(format string) error {
	isNamed := format == "computer" || format == "number" || format == "c"
	if _, err := parsePattern(format); err != nil && !isNamed {
		return fmt.Errorf("this is not a number format: %w", err)
	}

	f.number = format
	return nil
}

// setBoolean sets boolean_format to a pair such as "yes,no", or to "c", which means "true,false".
func (f *formats) setBoolean(format string) error {
	if format == "c" {
		format = "true,false"
	}

	yes, no, ok := strings.Cut(format, ",")
	if !ok || (yes == "" && no == "") {
		return errors.New(`a boolean format is two strings with a comma between, such as "yes,no", or "c"`)
	}

	f.yes = yes
	f.no = no
	return nil
}

func (n *attemptNode) exec(r *renderer) signal {
	text, s, failed := r.try(n.body)
	if failed == nil {
		r.out.WriteString(text)
		return s
	}

	before := r.failed
	r.failed = failed.Error()
	s = r.exec(n.recover)
	r.failed = before
	return s
}

// try runs the body of an #attempt and returns its output or its error. It does not catch Limit errors, because a
// template could otherwise keep running past its limits.
func (r *renderer) try(body []node) (text string, s signal, failed *Error) {
	c := r.checkpoint()
	defer func() {
		if p := recover(); p != nil {
			e, ok := p.(*Error)
			if !ok || e.Kind == Limit {
				panic(p)
			}

			r.restore(c)
			text = ""
			failed = e
		}
	}()
	text, s = r.capture(body)
	return text, s, nil
}

func (n *compressNode) exec(r *renderer) signal {
	text, s := r.capture(n.body)
	r.out.WriteString(compress(text))
	return s
}

// compress implements #compress. It trims white space from both ends of text, and replaces every other run of white
// space with the run's first line break, or with one space if there is none.
func compress(text string) string {
	var b strings.Builder
	for i := 0; i < len(text); {
		j := i
		for j < len(text) && text[j] <= ' ' {
			j++
		}

		switch {
		case j == i:
			b.WriteByte(text[i])
			i++
			continue
		// Drop white space at the start and at the end.
		case b.Len() == 0, j == len(text):
		case strings.ContainsAny(text[i:j], "\r\n"): // the first one, as it is
			n := i + strings.IndexAny(text[i:j], "\r\n")
			b.WriteString(text[n : i+firstBreak(text[i:j])])
		default:
			b.WriteByte(' ')
		}

		i = j
	}

	return b.String()
}
