package selector

import "slices"

// Predicate reports whether an item matches a selector, or a part of one.
type Predicate[T any] = func(T) bool

// Compiler turns the tree of a selector into a predicate on items of type T. It implements And, Or and Not, and leaves
// the meaning of keys and values to its user.
type Compiler[T any] struct {
	// Leaf compiles a Term. It is required.
	Leaf func(Term) (Predicate[T], error)

	// Operand, if set, wraps the compilation of each operand of parent, which is an And, an Or or a Not. It lets the user
	// count operands, or track whether a leaf is negated.
	Operand func(parent Node, compile func() (Predicate[T], error)) (Predicate[T], error)
}

// Compile returns the predicate for a node, or the first error from Leaf or Operand.
func (c Compiler[T]) Compile(node Node) (Predicate[T], error) {
	switch n := node.(type) {
	case And:
		operands, err := c.compileOperands(node, n...)
		return AllOf(operands...), err
	case Or:
		operands, err := c.compileOperands(node, n...)
		return AnyOf(operands...), err
	case Not:
		operand, err := c.compileOperand(node, n.Node)
		return Negate(operand), err
	}

	return c.Leaf(node.(Term))
}

func (c Compiler[T]) compileOperands(parent Node, nodes ...Node) ([]Predicate[T], error) {
	operands := make([]Predicate[T], len(nodes))
	for i, node := range nodes {
		var err error
		if operands[i], err = c.compileOperand(parent, node); err != nil {
			return nil, err
		}
	}

	return operands, nil
}

func (c Compiler[T]) compileOperand(parent, node Node) (Predicate[T], error) {
	if c.Operand == nil {
		return c.Compile(node)
	}

	return c.Operand(parent, func() (Predicate[T], error) { return c.Compile(node) })
}

// AllOf returns a predicate that matches if all parts match. Without parts it matches everything.
func AllOf[T any](parts ...Predicate[T]) Predicate[T] {
	return func(item T) bool {
		return !slices.ContainsFunc(parts, func(part Predicate[T]) bool { return !part(item) })
	}
}

// AnyOf returns a predicate that matches if at least one part matches.
func AnyOf[T any](parts ...Predicate[T]) Predicate[T] {
	return func(item T) bool {
		return slices.ContainsFunc(parts, func(part Predicate[T]) bool { return part(item) })
	}
}

// Negate returns a predicate that matches if part does not.
func Negate[T any](part Predicate[T]) Predicate[T] {
	return func(item T) bool { return !part(item) }
}
