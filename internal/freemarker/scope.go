package freemarker

import "strings"

// renderer holds the state of one rendering. Its methods report errors by panicking with *Error.
type renderer struct {
	budget  *Budget
	limits  Limits
	t       *Template
	data    *Value
	main    *Object // what #assign made, and the macros
	globals *Object
	scope   *scope
	frame   *frame
	out     *strings.Builder
	written int // bytes of all outputs, captured ones too
	work    int
	steps   int
	evals   int // expressions evaluated
	calls   int
	depth   int
	format  formats
	result  *Value // of #return
	failed  string // .error
	read    Uses   // variables of the data that were read
}

// formats is what #setting changes.
type formats struct {
	number   string
	yes, no  string // boolean_format; both empty: none
	encoding string // of ?url
}

// scope is a link in the chain of visible variables, innermost first. It holds either one variable or the frame of a
// call.
type scope struct {
	parent  *scope
	name    string
	value   *Value
	loop    *loop
	shadows bool // shadows outer variables even if value is nil
	lazy    expr // for the variable of an #escape, the expression to evaluate on each use
	frame   *frame
}

// loop is the state of a running #list.
type loop struct {
	of    *Value
	expr  expr     // that gave it
	keys  []string // when an object is walked
	vars  loopVars
	index int64
	size  int64
}

func (l *loop) isLast() bool { return l.index+1 >= l.size }

// frame is a call of a macro or function.
type frame struct {
	macro  *macroNode
	locals *Object
	call   *callNode // with the nested content; nil for a function
	scope  *scope    // of the caller
	caller *frame
}

func newRenderer(budget *Budget, t *Template, data *Value) *renderer {
	budget.startClock()
	return &renderer{
		budget:  budget,
		limits:  t.limits,
		t:       t,
		data:    data,
		main:    NewObject(),
		globals: NewObject(),
		out:     &strings.Builder{},
		read:    Uses{Names: map[string]bool{}},
	}
}

// start charges for setting up the rendering, and defines the template's macros. It fails if the budget is already
// exhausted.
func (r *renderer) start() {
	if err := r.budget.Spend(Cost{Steps: stepsPerRendering + len(r.t.macros)}); err != nil {
		panic(err)
	}

	for _, m := range r.t.macros {
		r.main.Set(m.name, &Value{kind: kindMacro, extra: m})
	}
}

// lookup returns the value of a variable, or nil if it is undefined. It searches the loop and local variables from the
// inside out, then #assign variables, #global variables, and finally the data. A lookup that reaches the data is
// recorded in r.read, even if it finds nothing.
func (r *renderer) lookup(name string) *Value {
	for s := r.scope; s != nil; s = s.parent {
		switch {
		case s.frame != nil:
			if v := s.frame.locals.get(name); v != nil {
				return v
			}

		// The variable of an #escape stands for an expression, which is evaluated outside the #escape's scope.
		case s.name == name && s.lazy != nil:
			return r.within(s.parent, s.lazy)
		case s.name == name && (s.value != nil || s.shadows):
			return s.value
		case s.name == name: // a null item does not shadow outer variables
		// FreeMarker defines item_index and item_has_next for a loop variable named item.
		case s.loop != nil && name == s.loop.vars.first+"_index":
			return Int(s.loop.index)
		case s.loop != nil && name == s.loop.vars.first+"_has_next":
			return Bool(!s.loop.isLast())
		}
	}

	for _, o := range []*Object{r.main, r.globals} {
		if v := o.get(name); v != nil {
			return v
		}
	}

	if !r.read.Names[name] {
		r.read.Names[name] = true
	}

	return r.data.obj.get(name)
}

// within evaluates x in another scope.
func (r *renderer) within(s *scope, x expr) *Value {
	before := r.scope
	r.scope = s
	v := r.eval(x)
	r.scope = before
	return v
}

// loopOf finds the loop that a loop variable belongs to.
func (r *renderer) loopOf(name string) *loop {
	for s := r.scope; s != nil; s = s.parent {
		if s.name == name && s.loop != nil {
			return s.loop
		}
	}

	return nil
}

// innerLoop returns the innermost running loop, to which #sep and #items refer.
func (r *renderer) innerLoop() *loop {
	for s := r.scope; s != nil; s = s.parent {
		if s.loop != nil {
			return s.loop
		}
	}

	return nil
}

func (r *renderer) push(name string, v *Value) {
	r.scope = &scope{parent: r.scope, name: name, value: v}
}

// errorTarget returns the expression that an error about x should point to. That is x itself, unless x is the variable
// of an #escape, which stands for the interpolated expression.
func (r *renderer) errorTarget(x expr) expr {
	n, ok := x.(*nameExpr)
	if !ok {
		return x
	}

	for s := r.scope; s != nil && s.frame == nil; s = s.parent {
		if s.name == n.name && s.lazy == nil {
			return x
		}

		if s.name == n.name {
			return s.lazy
		}
	}

	return x
}

// fail ends the rendering with an error at x.
func (r *renderer) fail(x expr, kind Kind, format string, args ...any) {
	start, _ := r.errorTarget(x).span()
	r.failAt(start, kind, format, args...)
}

func (r *renderer) failAt(at int, kind Kind, format string, args ...any) {
	panic(r.errorAt(at, kind, format, args...))
}

func (r *renderer) errorAt(at int, kind Kind, format string, args ...any) *Error {
	// Finding the line scans the source, and a template can catch errors in a loop.
	r.budget.used.Steps += at / sourceBytesPerStep
	return r.t.src.errorAt(at, RenderPhase, kind, format, args...)
}

// code returns the source text of x, for error messages.
func (r *renderer) code(x expr) string {
	x = r.errorTarget(x)
	start, end := x.span()
	if s := r.t.src.snippet(start, end); s != "" {
		return s
	}

	if n, ok := x.(*nameExpr); ok {
		return n.name
	}

	return "this expression"
}

// failMissing fails because x has no value. For a variable, field or index, the message also explains how to fix the
// template.
func (r *renderer) failMissing(x expr) {
	x = r.errorTarget(x)

	// Report the expression inside a wrapper. These calls panic, so they don't return.
	switch inner := x.(type) {
	case *parenExpr:
		r.failMissing(inner.of)
	case *escapedExpr:
		r.failMissing(inner.body)
	}

	description := r.code(x)
	start, _ := x.span()
	source := description
	switch x.(type) {
	case *nameExpr, *member, *indexExpr:
	default:
		r.failAt(start, Missing, "%s has no value", description)
	}

	if m, ok := x.(*member); ok {
		description = m.name + " in " + r.code(m.of)
	}

	err := r.errorAt(start, Missing, "the variable %s is missing: "+
		"neither a setting nor a default gives it; add it, or write %s!default, or test it with <#if %s??>",
		description, source, source)
	err.Variable = source
	panic(err)
}

// step counts one step against Limits.Steps.
func (r *renderer) step(at int) { r.spend(at, 1) }

// spend counts n steps against Limits.Steps and the budget. It checks the time and the context about every 256 steps.
func (r *renderer) spend(at, n int) {
	before := r.steps
	r.steps += n
	if r.steps > r.limits.Steps {
		r.failAt(at, Limit, "the template takes more than %d steps; look for an endless loop", r.limits.Steps)
	}

	r.budget.used.Steps += n
	if r.budget.used.Steps > MaxSteps || before/256 != r.steps/256 {
		r.budget.tick()
		r.checkBudget(at)
	}
}

// spendBytes counts n bytes against the budget.
func (r *renderer) spendBytes(at, n int) {
	r.budget.used.Bytes += n
	if r.budget.used.Bytes > MaxWorkBytes {
		r.checkBudget(at)
	}
}

// checkBudget fails if the budget is exhausted or its context has ended.
func (r *renderer) checkBudget(at int) {
	if message, cause := r.budget.problem(); cause != nil {
		e := r.t.src.errorAt(at, RenderPhase, Limit, "%s", message)
		e.Err = cause
		panic(e)
	}
}

// charge counts n allocated bytes against Limits.Work and the budget. It also fails if n alone exceeds MaxTextBytes.
func (r *renderer) charge(at, n int) {
	r.work += n
	if n > MaxTextBytes || r.work > r.limits.Work {
		r.failAt(at, Limit, "the template makes strings or lists that are too large: at most %d bytes in one, %d in all",
			MaxTextBytes, r.limits.Work)
	}

	r.spendBytes(at, n)
}

func (r *renderer) write(at int, s string) {
	r.written += len(s)
	if r.written > r.limits.Output {
		r.failAt(at, Limit, "the output is longer than %d bytes", r.limits.Output)
	}

	r.spendBytes(at, len(s))
	r.out.WriteString(s)
}

// capture runs body and returns its output instead of adding it to the rendering.
func (r *renderer) capture(body []node) (string, signal) {
	before := r.out
	r.out = &strings.Builder{}
	s := r.exec(body)
	text := r.out.String()
	r.out = before
	return text, s
}

// checkpoint is the state that must be restored after an error is caught. Variables and #setting changes are not rolled
// back.
type checkpoint struct {
	scope *scope
	frame *frame
	out   *strings.Builder
	calls int
	depth int
	t     *Template
}

func (r *renderer) checkpoint() checkpoint {
	return checkpoint{r.scope, r.frame, r.out, r.calls, r.depth, r.t}
}

func (r *renderer) restore(c checkpoint) {
	r.scope = c.scope
	r.frame = c.frame
	r.out = c.out
	r.calls = c.calls
	r.depth = c.depth
	r.t = c.t
}
