package freemarker

import (
	"slices"
	"strings"
)

// Uses describes which variables a template may read from its data.
type Uses struct {
	// Names holds the variables that the template refers to by name.
	Names map[string]bool
	// Any is true if the template may also read other variables, through ?eval, ?interpret or a special variable such as
	// .vars.
	Any bool
}

// Reads says whether the template may read a variable.
func (u Uses) Reads(name string) bool { return u.Any || u.Names[name] }

// Uses returns the variables that the template may read from its data, based on its source alone. Names that a loop,
// macro or lambda binds are excluded, even though a null loop item would expose the data's variable with the same name.
// Names set by #assign are included, because they may be read before the assignment runs.
func (t *Template) Uses() Uses {
	w := &useWalk{}
	w.template(t)
	return w.uses
}

// Reference is a place where a template names a variable of its data.
type Reference struct {
	Name   string
	Member string // the constant key after the variable, as in a.b and a["b"], or ""
	Offset int    // of the name in the template's text, in bytes
	// IsOptional means that the expression tolerates a missing variable, as in a!1 and (a.b)??.
	IsOptional bool
}

// References returns the places where the template names variables of its data, in all branches. Unlike Uses, it omits
// every name that the template assigns anywhere, so a name that it returns can only come from the data.
func (t *Template) References() []Reference {
	w := &useWalk{assigned: map[string]bool{}}
	w.template(t)
	return slices.DeleteFunc(w.references, func(ref Reference) bool { return w.assigned[ref.Name] })
}

// useWalk walks a template for the variables that it reads.
type useWalk struct {
	uses  Uses
	bound map[string]int // names that hide variables of the data here, with how often

	assigned   map[string]bool // nil unless references are wanted
	references []Reference
	tolerant   int // number of enclosing operators that tolerate a missing variable
}

func (w *useWalk) template(t *Template) {
	w.uses.Names = map[string]bool{}
	w.bound = map[string]int{}
	for _, m := range t.macros {
		w.bound[m.name]++ // known in the whole file
	}

	w.nodes(t.body)
}

// assign records the names of variables that the template sets.
func (w *useWalk) assign(names ...string) {
	for _, name := range names {
		if w.assigned != nil {
			w.assigned[name] = true
		}
	}
}

// variable records a variable, and the member that the template takes from it.
func (w *useWalk) variable(x *nameExpr, member string) {
	w.name(x.name)
	if w.assigned != nil && w.bound[x.name] == 0 {
		w.references = append(w.references, Reference{x.name, member, x.start, w.tolerant > 0})
	}
}

// optional is like expr, for the operand of an operator that tolerates a missing value. As in evalOptional, that covers
// a lone variable, and everything in parentheses.
func (w *useWalk) optional(x expr) {
	switch x.(type) {
	case *nameExpr, *parenExpr:
		w.tolerant++
		defer func() { w.tolerant-- }()
	}

	w.expr(x)
}

// with calls walk with the given names bound, so that they hide variables of the data.
func (w *useWalk) with(names []string, walk func()) {
	for _, n := range names {
		w.bound[n]++
	}

	walk()
	for _, n := range names {
		w.bound[n]--
	}
}

func (w *useWalk) name(n string) {
	if w.bound[n] == 0 {
		w.uses.Names[n] = true
	}
}

func (w *useWalk) nodes(list []node) {
	for _, n := range list {
		w.node(n)
	}
}

// names returns the variables that a loop binds, including the implicit _index and _has_next variables.
func (v loopVars) names() []string {
	if v.first == "" {
		return nil
	}

	return []string{v.first, v.first + "_index", v.first + "_has_next", v.second}
}

// node records the variables that the node n and its children may read. It visits every branch, regardless of
// conditions.
func (w *useWalk) node(n node) {
	switch n := n.(type) {
	case nodes:
		w.nodes(n)
	case *interpNode:
		w.expr(n.of)
	case *ifNode:
		for _, arm := range n.arms {
			w.expr(arm.test)
			w.nodes(arm.body)
		}

		w.nodes(n.other)
	case *listNode:
		w.expr(n.of)
		w.with(n.vars.names(), func() { w.nodes(n.body) })
		w.nodes(n.other)
	case *itemsNode:
		w.with(n.vars.names(), func() { w.nodes(n.body) })
	case *sepNode:
		w.nodes(n.body)
	case *assignNode:
		if n.op != "=" {
			w.name(n.name) // an operator such as += reads the old value
		}

		w.assign(n.name)
		w.expr(n.value)
	case *captureNode:
		w.assign(n.name)
		w.nodes(n.body)
	case *switchNode:
		w.expr(n.of)
		for _, c := range n.cases {
			w.expr(c.value)
			w.nodes(c.body)
		}
	case *macroNode:
		w.macro(n)
	case *callNode:
		w.call(n)
	case *nestedNode:
		w.exprs(n.args)
	case *returnNode:
		w.expr(n.value)
	case *stopNode:
		w.expr(n.text)
	case *settingNode:
		w.expr(n.value)
	case *attemptNode:
		w.tolerant++
		w.nodes(n.body)
		w.tolerant--
		w.nodes(n.recover)
	case *compressNode:
		w.nodes(n.body)
	}
}

func (w *useWalk) macro(n *macroNode) {
	names := []string{n.rest}
	for _, p := range n.params {
		names = append(names, p.name)
	}

	for _, p := range n.params {
		w.expr(p.fallback) // a default may be evaluated before the other parameters are set
	}

	w.with(names, func() { w.nodes(n.body) })
}

func (w *useWalk) call(n *callNode) {
	w.expr(n.macro)
	w.exprs(n.args)
	for _, a := range n.named {
		w.expr(a.value)
	}

	w.assign(n.vars...)
	w.nodes(n.body) // n.vars are not bound, because they expose outer variables if #nested leaves them unset
}

func (w *useWalk) exprs(list []expr) {
	for _, x := range list {
		w.expr(x)
	}
}

// expr records the variables that the expression x may read. x may be nil. It sets Any if the expression can read
// variables whose names are not known until rendering.
func (w *useWalk) expr(x expr) {
	switch x := x.(type) {
	case *mixedText:
		w.exprs(x.parts)
	case *listLiteral:
		w.exprs(x.items)
	case *objectLiteral:
		w.exprs(x.keys)
		w.exprs(x.values)
	case *rangeExpr:
		w.expr(x.from)
		w.expr(x.to)
	case *nameExpr:
		w.variable(x, "")
	case *special:
		w.uses.Any = w.uses.Any || x.holdsData()
	case *member:
		w.part(x.of, x.name, true)
	case *indexExpr:
		lit, ok := x.index.(*literal)
		if ok && lit.value.isText() {
			w.part(x.of, lit.value.text, true)
			return
		}

		w.part(x.of, "", false)
		w.expr(x.index)
	case *callExpr:
		w.expr(x.fn)
		w.exprs(x.args)
	case *builtinExpr:
		// These two built-ins run a string as code, which may read any variable.
		w.uses.Any = w.uses.Any || x.name == "eval" || x.name == "interpret"
		if x.spec.maybe {
			w.optional(x.of)
		} else {
			w.expr(x.of)
		}

		w.exprs(x.args)
	case *defaultExpr:
		w.optional(x.of)
		w.expr(x.other)
	case *existsExpr:
		w.optional(x.of)
	case *unaryExpr:
		w.expr(x.of)
	case *binaryExpr:
		w.expr(x.a)
		w.expr(x.b)
	case *parenExpr:
		w.expr(x.of)
	case *lambda:
		w.with([]string{x.name}, func() { w.expr(x.body) })
	case *escapedExpr:
		w.expr(x.of)
		w.with([]string{x.name}, func() { w.expr(x.body) })
	}
}

// part handles of.name and of[name], where known tells whether the name is a constant. An access such as .vars.name
// reads just that one variable, even if the name is bound locally.
func (w *useWalk) part(of expr, name string, known bool) {
	if s, ok := of.(*special); ok && known && s.holdsData() {
		w.uses.Names[name] = true
		return
	}

	if variable, ok := of.(*nameExpr); ok {
		w.variable(variable, name)
		return
	}

	w.expr(of)
}

// holdsData reports whether the special variable gives access to the data's variables.
func (x *special) holdsData() bool {
	switch x.name {
	case "data_model", "globals", "vars":
		return true
	}

	return false
}

// MayUse reports whether a template could read one of the named variables, without parsing it. It may return false
// positives, but never false negatives.
func MayUse(text string, names ...string) bool {
	// A name may be written with escapes.
	for _, way := range []string{"eval", "interpret", "data_model", "dataModel", "globals", "vars", `\`} {
		if strings.Contains(text, way) {
			return true
		}
	}

	return slices.ContainsFunc(names, func(name string) bool { return strings.Contains(text, name) })
}
