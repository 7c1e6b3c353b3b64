package freemarker

// exec defines the macro and writes nothing. Macros are also defined before rendering starts, so a call may precede the
// definition.
func (m *macroNode) exec(r *renderer) signal {
	r.main.Set(m.name, &Value{kind: kindMacro, extra: m})
	return sigNone
}

func (m *macroNode) word() string {
	if m.function {
		return "function"
	}

	return "macro"
}

// enterCall records entry into a call and enforces Limits.Calls. The caller must decrement r.calls afterward.
func (r *renderer) enterCall(at int) {
	r.step(at)
	r.calls++
	if r.calls > r.limits.Calls {
		r.failAt(at, Limit, "macros and functions call one another more than %d deep; look for an endless recursion",
			r.limits.Calls)
	}
}

// exec runs <@name ...>, which calls a macro or a template from ?interpret. The arguments are evaluated in the caller's
// scope. The macro's body runs in a new scope, where the caller's local and loop variables are not visible.
func (n *callNode) exec(r *renderer) signal {
	v := r.evalRequired(n.macro)
	if v.kind == kindMarkup {
		return r.runInterpreted(n, v)
	}

	m, ok := v.extra.(*macroNode)
	if v.kind != kindMacro || !ok || m.function {
		r.failAt(n.start, Type, "<@%s> needs a macro, and it is %s", r.code(n.macro), v.kindName())
	}

	r.enterCall(n.start)
	f := &frame{macro: m, call: n, scope: r.scope, caller: r.frame, locals: NewObject()}
	r.bind(n, f)
	scopeBefore := r.scope
	frameBefore := r.frame
	r.frame = f
	r.scope = &scope{frame: f}
	r.applyDefaults(n.start, f)
	r.exec(m.body)
	r.scope = scopeBefore
	r.frame = frameBefore
	r.calls--
	return sigNone
}

// bind evaluates the arguments of a macro call, which are either all positional or all named, and stores them in
// f.locals. An unknown name is an error, unless the macro has a catch-all parameter such as rest..., which collects
// such arguments in an object.
func (r *renderer) bind(n *callNode, f *frame) {
	m := f.macro
	if len(n.args) > 0 {
		r.positional(n.place, f, n.args)
		return
	}

	known := map[string]bool{}
	for _, p := range m.params {
		known[p.name] = true
	}

	rest := NewObject()
	for _, a := range n.named {
		v := r.eval(a.value)
		switch {
		case known[a.name]:
			f.locals.Set(a.name, v)
		case m.rest != "":
			rest.Set(a.name, v)
		default:
			line, _ := r.t.src.position(n.start)
			r.failAt(m.start, BadValue, "the macro %s has no parameter %s, which the call in line %d names",
				m.name, a.name, line)
		}
	}

	if m.rest != "" {
		f.locals.Set(m.rest, rest.Value())
	}
}

// positional evaluates positional arguments and stores them in f.locals. Extra arguments go into the catch-all
// parameter as a list.
func (r *renderer) positional(at place, f *frame, args []expr) {
	m := f.macro
	if len(args) > len(m.params) && m.rest == "" {
		line, _ := r.t.src.position(at.start)
		r.failAt(m.start, BadValue, "the %s %s takes %d arguments, and the call in line %d gives %d",
			m.word(), m.name, len(m.params), line, len(args))
	}

	rest := &Value{kind: kindList}
	for i, a := range args {
		v := r.eval(a)
		if i < len(m.params) {
			f.locals.Set(m.params[i].name, v)
		} else {
			rest.items = append(rest.items, v)
		}
	}

	if m.rest != "" {
		f.locals.Set(m.rest, rest)
	}
}

// applyDefaults assigns default values to the parameters that the call at the offset at left unset. A default may refer
// to other parameters in any order, so the defaults are evaluated in rounds until all are resolved. It fails if a round
// makes no progress.
func (r *renderer) applyDefaults(at int, f *frame) {
	pending := r.unsetParams(at, f)
	for len(pending) > 0 {
		var unresolved []param
		for _, p := range pending {
			// The parentheses make evalOptional tolerate a missing value anywhere in the expression.
			if v := r.evalOptional(&parenExpr{of: p.fallback}); v != nil {
				f.locals.Set(p.name, v)
			} else {
				unresolved = append(unresolved, p)
			}
		}

		if len(unresolved) == len(pending) {
			r.failMissing(pending[0].fallback)
		}

		pending = unresolved
	}
}

// unsetParams returns the parameters that have no value in f yet. It fails if one of them has no default.
func (r *renderer) unsetParams(at int, f *frame) []param {
	var unset []param
	for _, p := range f.macro.params {
		if f.locals.get(p.name) != nil {
			continue
		}

		if p.fallback == nil {
			line, _ := r.t.src.position(at)
			given := "none"
			var cause error
			if _, ok := f.locals.values[p.name]; ok {
				cause = ErrMissingArgument
				given = "something that is missing: neither a setting nor a default gives it"
			}

			err := r.errorAt(f.macro.start, BadValue,
				"the %s %s needs a value for its parameter %s, and the call in line %d gives %s",
				f.macro.word(), f.macro.name, p.name, line, given)
			err.Err = cause
			panic(err)
		}

		unset = append(unset, p)
	}

	return unset
}

// exec runs <#nested>, which renders the content between the tags of the current macro's call. The content runs in the
// caller's scope, with the arguments of #nested bound to the variables that the call declares, as in <@m; a, b>.
func (n *nestedNode) exec(r *renderer) signal {
	macroFrame := r.frame

	// A call without content, as in <@m/>, has nothing to render.
	if macroFrame == nil || macroFrame.call == nil || !macroFrame.call.block {
		return sigNone
	}

	r.enterCall(n.start)
	values := make([]*Value, 0, len(n.args))
	for _, a := range n.args {
		values = append(values, r.eval(a))
	}

	scopeBefore := r.scope
	r.frame = macroFrame.caller
	r.scope = macroFrame.scope
	for i, name := range macroFrame.call.vars {
		if i < len(values) {
			r.push(name, values[i])
		} else {
			r.push(name, nil)
		}
	}

	s := r.exec(macroFrame.call.body)
	r.scope = scopeBefore
	r.frame = macroFrame
	r.calls--
	return s
}

func (n *returnNode) exec(r *renderer) signal {
	r.result = nil
	if n.value != nil {
		r.result = r.eval(n.value)
	}

	return sigReturn
}

// eval calls a #function and returns the value of its #return, or nil if it ends without one. Any output that the
// function's body writes is discarded.
func (x *callExpr) eval(r *renderer) *Value {
	v := r.evalRequired(x.fn)
	function, ok := v.extra.(*macroNode)
	if v.kind != kindMacro || !ok || !function.function {
		r.fail(x.fn, Type, "%s is %s and no function, so it cannot be called", r.code(x.fn), v.kindName())
	}

	r.enterCall(x.start)
	f := &frame{macro: function, scope: r.scope, caller: r.frame, locals: NewObject()}
	r.positional(x.place, f, x.args)
	caller := r.checkpoint()
	r.frame = f
	r.scope = &scope{frame: f}
	r.applyDefaults(x.start, f)

	// #return stores its value in r.result.
	r.result = nil
	_, s := r.capture(function.body)
	r.scope = caller.scope
	r.frame = caller.frame
	r.calls--
	result := r.result
	r.result = nil
	if s != sigReturn {
		return nil
	}

	return result
}
