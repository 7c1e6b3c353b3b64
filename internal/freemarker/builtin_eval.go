package freemarker

func evalBuiltin(name string) (builtin, bool) {
	switch name {
	case "eval":
		return builtin{fn: (*call).evalText}, true
	case "eval_json":
		return builtin{fn: func(c *call) *Value {
			s := c.text()
			c.r.charge(c.x.start, JSONMemory([]byte(s)))
			v, err := DecodeJSON([]byte(s))
			if err != nil {
				c.fail(BadValue, "the text %s is not valid JSON", c.r.code(c.x.of))
			}

			return v
		}}, true
	case "interpret":
		return builtin{fn: (*call).interpret}, true
	}

	return builtin{}, false
}

// evalText implements ?eval, which evaluates a string as an expression. Errors are reported at the ?eval and do not
// quote the string, because it may come from a secret setting.
func (c *call) evalText() *Value {
	s := c.text()
	c.r.charge(c.x.start, 64*len(s)) // most of it is for tokens
	c.r.spend(c.x.start, 20+len(s)/8)
	x, err := c.parseText(s)
	if err != nil {
		c.fail(BadValue, "the text %s is not an expression", c.r.code(c.x.of))
	}

	c.r.enterCall(c.x.start)
	defer func() {
		if p := recover(); p != nil {
			if e, ok := p.(*Error); ok {
				c.fail(e.Kind, "the expression in the text %s fails (%s)", c.r.code(c.x.of), e.Kind)
			}

			panic(p)
		}
	}()

	v := c.r.eval(x)
	c.r.calls--
	return v
}

func (c *call) parseText(s string) (x expr, err error) {
	defer catch(&err)

	p := &parser{src: c.r.t.src}
	at := c.x.start
	l := &exprLexer{src: p.src, text: s, limit: len(s), fixed: at, end: endLimit}
	e := &exprParser{p: p, toks: l.all(&arena[token]{})}
	x = e.expression()
	e.end()
	return x, nil
}

// interpret implements ?interpret, which parses a string as a template that <@...> can run.
func (c *call) interpret() *Value {
	s := c.text()
	c.r.charge(c.x.start, 8*len(s))
	c.r.spend(c.x.start, 20+len(s)/8)
	t, size, err := parse(c.r.t.src.name, s, Options{})
	if err != nil {
		c.fail(BadValue, "the text %s is not a template", c.r.code(c.x.of))
	}

	c.r.charge(c.x.start, 2*valueBytes*size)
	return &Value{kind: kindMarkup, extra: t}
}

// runInterpreted runs a template that ?interpret produced. The template shares the calling template's variables, and
// its macros stay defined afterward. Errors are reported at the call and name only their kind, because the template's
// text may come from a secret setting.
func (r *renderer) runInterpreted(n *callNode, v *Value) (s signal) {
	interpreted := v.extra.(*Template)
	r.enterCall(n.start)
	outer := r.t
	defer func() {
		if p := recover(); p != nil {
			// Errors travel as panics. Replace one from the interpreted template with an error that quotes nothing.
			if e, ok := p.(*Error); ok && r.t == interpreted {
				r.t = outer
				kind := e.Kind
				r.failAt(n.start, kind, "the interpreted template %s fails (%s)", r.code(n.macro), kind)
			}

			panic(p)
		}
	}()

	r.t = interpreted
	for _, m := range interpreted.macros {
		r.main.Set(m.name, &Value{kind: kindMacro, extra: m})
	}

	r.exec(interpreted.body)
	r.t = outer
	r.calls--
	return sigNone
}
