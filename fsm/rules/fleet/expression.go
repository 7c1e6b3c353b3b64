package fleet

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/expr-lang/expr/ast"
	"github.com/expr-lang/expr/parser"

	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/selector"
)

// Limits for regular expressions, in the units of pattern.Cost.
const (
	maxRegexp  = 1200
	maxRegexps = 20_000  // total for one query, or for all rules of an organization
	regexpWork = 1 << 12 // work that query.spend charges for compiling one unit
)

var errRegexps = errors.New("the regular expressions are too large together: use fewer, or patterns like name:web*")

// expression is a condition in the language of expr-lang. Its tree is compiled to the predicates of terms, so keys,
// versions, missing values and the limit of work mean the same in both. There are no loops.
type expression struct {
	*query
	source []rune
}

func (q *query) expression(text string) (predicate, error) {
	tree, err := parser.Parse(text)
	if err != nil {
		reason, _, _ := strings.Cut(err.Error(), "\n")
		return nil, fmt.Errorf("in {%.80s}: %s", text, reason)
	}

	return expression{q, []rune(text)}.condition(tree.Node)
}

// from returns the source text from the start of a node, for error messages. Printing the node instead could take
// exponential time, because the tree of a < b < c contains b twice.
func (e expression) from(node ast.Node) string {
	return string(e.source[min(node.Location().From, len(e.source)):])
}

// condition compiles a boolean node of an expression in a host selector, such as {fact.cpus > 4}, to a predicate on
// hosts. It supports negation, and, or, comparisons and string searches, and returns an error for any other node.
// Negations and alternatives are tracked in the query, so that the checks for typos work as they do for plain terms.
func (e expression) condition(node ast.Node) (predicate, error) {
	switch n := node.(type) {
	case *ast.UnaryNode:
		if n.Operator == "not" || n.Operator == "!" {
			part, err := e.negated(func() (predicate, error) { return e.condition(n.Node) })
			return selector.Negate(part), err
		}
	case *ast.BinaryNode:
		switch n.Operator {
		case "and", "&&":
			parts, err := compileEach(e.query, []ast.Node{n.Left, n.Right}, e.condition)
			return selector.AllOf(parts...), err
		case "or", "||":
			// Mark both operands as alternatives while they compile. The deferred call restores the previous setting.
			defer e.amongAlternatives()()
			parts, err := compileEach(e.query, []ast.Node{n.Left, n.Right}, e.condition)
			return selector.AnyOf(parts...), err
		case "==", "in":
			return e.comparison(n.Left, selector.Equal, n.Right)
		case "!=":
			equal, err := e.negated(func() (predicate, error) { return e.comparison(n.Left, selector.Equal, n.Right) })
			return selector.Negate(equal), err
		case "<", "<=", ">", ">=":
			return e.comparison(n.Left, selector.Operator(n.Operator), n.Right)
		case "matches", "contains", "startsWith", "endsWith":
			return e.search(n)
		}
	}

	return nil, fmt.Errorf(
		"the part at %.40q is not a condition: use ==, !=, <, <=, >, >=, in, matches, contains, startsWith or endsWith",
		e.from(node))
}

// comparison compiles "left operator right" in a selector expression to a predicate on hosts. A comparison of a key
// with literals is compiled like the equivalent selector term, and KEY == nil matches hosts that have no value for the
// key. In any other comparison both sides are evaluated for each host, which matches if any pair of their values
// satisfies the operator.
func (e expression) comparison(left ast.Node, operator selector.Operator, right ast.Node) (predicate, error) {
	// Move the key to the left: 4 < fact.cpus becomes fact.cpus > 4.
	if keyOf(left) == "" && keyOf(right) != "" {
		left, right = right, left
		operator = selector.Operator(strings.NewReplacer("<", ">", ">", "<").Replace(string(operator)))
	}

	if key := keyOf(left); key != "" {
		if _, isNil := right.(*ast.NilNode); isNil {
			present, err := e.compareKey(key, operator, selector.Value{Text: "*", Pattern: true})
			return selector.Negate(present), err
		}

		if values := e.literals(right); values != nil {
			return e.checkedTerm(selector.Term{Key: key, Operator: operator, Values: values})
		}
	}

	sides, err := compileEach(e.query, []ast.Node{left, right}, e.operand)
	if err != nil {
		return nil, err
	}

	// The buffer is reused for all hosts. Each comparison is charged to the query's work budget by spend.
	var rightValues []string
	return e.checked(left, e.anyValue(sides[0], func(h *Host, value string) bool {
		rightValues = sides[1].values(h, rightValues[:0])
		return slices.ContainsFunc(rightValues, func(other string) bool {
			return e.spend(len(value)+len(other)) && e.holds(sides[0], h, value, operator, other)
		})
	})), nil
}

// checked is like checkedTerm, for the condition that begins at node.
func (e expression) checked(node ast.Node, matches predicate) predicate {
	if e.excluding && e.hosts != nil {
		e.checkExcludesAny(matches, fmt.Sprintf("the negated condition at %.40q", e.from(node)))
	}

	return e.trackMissingData(matches)
}

// search compiles the operators matches, contains, startsWith and endsWith of a selector expression to a predicate on
// hosts. Their right side must be a string literal. All four become regular expressions, so that the same limits on
// size and work apply to them.
func (e expression) search(n *ast.BinaryNode) (predicate, error) {
	text, ok := n.Right.(*ast.StringNode)
	if !ok {
		return nil, fmt.Errorf("%s needs a string in quotes on its right", n.Operator)
	}

	quoted := regexp.QuoteMeta(text.Value)
	re, cost, err := e.compileRegexp(map[string]string{
		"matches":    text.Value,
		"contains":   quoted,
		"startsWith": "^" + quoted,
		"endsWith":   quoted + "$",
	}[n.Operator])
	if err != nil {
		return nil, fmt.Errorf("in %.80q: %w", text.Value, err)
	}

	f, err := e.operand(n.Left)
	if err != nil {
		return nil, err
	}

	// checked adds the warnings about likely typos. spend charges each match to the query's work budget, in proportion to
	// the length of the value and the cost of the regular expression.
	return e.checked(n.Left, e.anyValue(f, func(_ *Host, value string) bool {
		return e.spend(len(value)*(cost+2)) && re.MatchString(value)
	})), nil
}

// compileRegexp compiles a regular expression, charges it to the query's budgets, and returns it with its cost. One
// that fails to compile is charged the maximum cost.
func (q *query) compileRegexp(text string) (*regexp.Regexp, int, error) {
	if q.regexps+maxRegexp > maxRegexps {
		return nil, 0, errRegexps
	}

	re, cost, err := pattern.Compile(text, maxRegexp)
	if err != nil {
		cost = maxRegexp
	}

	q.regexps += cost
	q.spend(cost * regexpWork)
	return re, cost, err
}

// operand compiles one side of a comparison in a selector expression to a field that yields its values for a host. An
// operand is a key, a literal or a list of literals, len(KEY), or arithmetic. len counts a key's distinct values.
// Arithmetic yields no value unless both sides are single numbers and the result is finite.
func (e expression) operand(node ast.Node) (*field, error) {
	if key := keyOf(node); key != "" {
		return e.field(key)
	}

	if values := e.literals(node); values != nil {
		return &field{values: func(_ *Host, list []string) []string {
			for _, v := range values {
				list = append(list, v.Text)
			}

			return list
		}}, nil
	}

	switch n := node.(type) {
	case *ast.BuiltinNode:
		if n.Name == "len" && len(n.Arguments) == 1 {
			f, err := e.operand(n.Arguments[0])
			return &field{values: single(func(h *Host) string { return strconv.Itoa(len(e.distinctOf(f.values, h, nil))) })}, err
		}
	case *ast.BinaryNode:
		if calculate := arithmetic()[n.Operator]; calculate != nil {
			sides, err := compileEach(e.query, []ast.Node{n.Left, n.Right}, e.operand)
			return &field{
				numbers: true,
				values: single(func(h *Host) string {
					result := calculate(e.numberOf(sides[0], h), e.numberOf(sides[1], h))

					// numberOf returns NaN for anything but a single number. The empty string means "no value".
					if math.IsNaN(result) || math.IsInf(result, 0) {
						return ""
					}

					return strconv.FormatFloat(result, 'f', -1, 64)
				}),
			}, err
		}
	}

	return nil, fmt.Errorf(
		"the part at %.40q is not supported: use keys, strings, numbers, lists, len(KEY) and + - * / %% **", e.from(node))
}

func arithmetic() map[string]func(a, b float64) float64 {
	return map[string]func(a, b float64) float64{
		"+":  func(a, b float64) float64 { return a + b },
		"-":  func(a, b float64) float64 { return a - b },
		"*":  func(a, b float64) float64 { return a * b },
		"/":  func(a, b float64) float64 { return a / b },
		"%":  math.Mod,
		"**": math.Pow,
	}
}

// numberOf returns the value of a field if it is one number, and NaN otherwise.
func (e expression) numberOf(f *field, h *Host) float64 {
	if values := e.distinctOf(f.values, h, nil); len(values) == 1 {
		if n, ok := number(values[0]); ok {
			return n
		}
	}

	return math.NaN()
}

// literals returns the values of a literal or of a list of literals, as the strings that a selector term would contain.
// It returns nil for any other node, including a list that contains one.
func (e expression) literals(node ast.Node) (values []selector.Value) {
	switch n := node.(type) {
	case *ast.StringNode:
		return []selector.Value{{Text: n.Value}}
	case *ast.IntegerNode, *ast.BoolNode:
		return []selector.Value{{Text: n.String()}}
	case *ast.FloatNode: // Keep the spelling, because version 3.10 is not 3.1
		return []selector.Value{{Text: string(e.source[n.Location().From:n.Location().To])}}
	case *ast.UnaryNode:
		if inner := e.literals(n.Node); n.Operator == "-" && len(inner) == 1 {
			return []selector.Value{{Text: "-" + inner[0].Text}}
		}
	case *ast.ArrayNode:
		for _, element := range n.Nodes {
			more := e.literals(element)
			if more == nil {
				return nil
			}

			values = append(values, more...)
		}
	}

	return values
}

// keyOf returns the key that a node names, as in fact.os or package["libc-bin"], or "".
func keyOf(node ast.Node) string {
	switch n := node.(type) {
	case *ast.IdentifierNode:
		return n.Value
	case *ast.MemberNode:
		owner := keyOf(n.Node)
		if owner == "" {
			return ""
		}

		switch property := n.Property.(type) {
		case *ast.StringNode:
			return owner + "." + property.Value
		case *ast.IntegerNode:
			return owner + "." + property.String()
		}
	}

	return ""
}
