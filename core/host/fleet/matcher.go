package fleet

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
	"github.com/muster-hq/muster/internal/typo"
)

// Limits of a query. Work is counted in bytes compared, so that the limit does not depend on the load of the machine.
const (
	maxTerms     = 200 // including the terms in roles
	maxWork      = 1 << 29
	workPerValue = 32
	freeWork     = 1 << 24 // after this much, the matcher must wait for admission; see state.Admit
	minIDMatch   = 6       // shorter words, such as "db", occur in many ids by chance
)

// predicate reports whether a host matches.
type predicate = selector.Predicate[*Host]

// matcher compiles selectors for one caller, and counts their work.
type matcher struct {
	own, shared state.Reader // own reads the rows of hosts, and shared all other rows
	orgID       string
	access      Access
	hosts       []*Host // the hosts that the caller may read

	within     []*model.RoleRow // the roles that are being compiled, outermost first
	keys       *[]string        // collects the keys that are read; nil if nobody asks
	bySelector bool             // a role: term uses the role's selector, not its stored members
	terms      int
	work       int // remaining work budget; negative once it is exceeded
	doubts     doubt
	warnings   []string

	excluding   bool // the term that is being compiled is negated
	alternative bool // it is one of several that are joined by or
	rechecking  bool // it is compiled a second time, for a check

	missing             string // data that the host under evaluation has not reported, or ""
	missingForExclusion string // the same, if an exclusion needed it
}

// spend charges the work for processing a value of the given size to the matcher's budget, and reports whether the
// budget allows it. After each freeWork, spend waits for admission, which also ends an abandoned request.
func (m *matcher) spend(bytes int) bool {
	portions := (maxWork - m.work) / freeWork
	m.work -= workPerValue + bytes
	if m.work > 0 && (maxWork-m.work)/freeWork > portions {
		state.Admit(m.own, m.orgID)
	}

	return m.work >= 0
}

func (m *matcher) checkWork() error {
	if m.work < 0 {
		return model.Errorf(model.Invalid,
			"q: this takes too much work: put a term like app:NAME first, or use fewer patterns and documents")
	}

	return nil
}

func (m *matcher) warn(text string) {
	if !slices.Contains(m.warnings, text) {
		m.warnings = append(m.warnings, text)
	}
}

// isFromCaller reports whether the selector text being compiled comes from the caller, as opposed to from a role that
// the selector refers to.
func (m *matcher) isFromCaller() bool { return len(m.within) == 0 }

func (m *matcher) countTerm() error {
	m.terms++
	if m.terms > maxTerms {
		return fmt.Errorf("there are more than %d terms and patterns, including the terms in roles: use fewer", maxTerms)
	}

	return nil
}

// compile returns the predicate for a part of a selector.
func (m *matcher) compile(node selector.Node) (predicate, error) {
	return selector.Compiler[*Host]{Leaf: m.checkedTerm, Operand: m.compileOperand}.Compile(node)
}

// compileOperand compiles one operand of parent. It counts the operand toward the limit of terms, and tracks whether it
// is negated or one of several alternatives, because the warnings about a term depend on that.
func (m *matcher) compileOperand(parent selector.Node, compile func() (predicate, error)) (predicate, error) {
	switch parent := parent.(type) {
	case selector.Not:
		part, err := m.negated(compile)
		if _, several := parent.Node.(selector.And); several && err == nil && !m.excluding {
			m.checkExcludesAny(part, "the terms of -(…) together")
		}

		return part, err
	case selector.Or:
		defer m.amongAlternatives()()
	}

	if err := m.countTerm(); err != nil {
		return nil, err
	}

	return compile()
}

// compileEach compiles items, each of which counts as a term.
func compileEach[T, R any](m *matcher, items []T, compile func(T) (R, error)) (parts []R, err error) {
	parts = make([]R, len(items))
	for i, item := range items {
		if err := m.countTerm(); err != nil {
			return nil, err
		}

		if parts[i], err = compile(item); err != nil {
			return nil, err
		}
	}

	return parts, nil
}

// term compiles one term of a selector. Bare words, roles, and tests for a name such as package:nginx have their own
// rules, and match if any of the term's values does. All other terms go to compareKey.
func (m *matcher) term(t selector.Term) (predicate, error) {
	var each func(selector.Value) (predicate, error)
	switch key := canonicalKey(t.Key); {
	case key == "":
		each = m.word
	case t.Operator != selector.Equal:
	case key == keyRole:
		each = m.role
	case key == keyCVE:
		each = m.cve
	case key == keyPackage || key == keyFact || key == keySetting || key == keyLabel:
		each = func(v selector.Value) (predicate, error) { return m.has(key, v) }
	default:
		// The parser splits a bare IPv6 address at its first colon, as if it were a key and a value.
		if address, err := netip.ParseAddr(t.Key + ":" + t.Values[0].Text); err == nil {
			return m.word(selector.Value{Text: address.String()})
		}
	}

	if each == nil {
		return m.compareKey(t.Key, t.Operator, t.Values...)
	}

	parts, err := compileEach(m, t.Values, each)
	return selector.AnyOf(parts...), err
}

// has compiles a term like package:nginx, which matches the hosts that have the name in a family. A plain name is
// looked up directly, which is faster than comparing it with all of a host's names.
func (m *matcher) has(key string, name selector.Value) (predicate, error) {
	if name.Pattern {
		return m.compareKey(key, selector.Equal, name)
	}

	return m.compareKey(key+"."+name.Text, selector.Equal, selector.Value{Text: "*", Pattern: true})
}

// word compiles a term without a key. A pattern matches host names. A bare word matches any part of a host's name,
// addresses or ID, which is too loose for unconfirmed actions, so it marks the matcher as unsafe.
func (m *matcher) word(v selector.Value) (predicate, error) {
	if v.Pattern && v.Text == "*" && m.keys != nil { // It matches every name, so it doesn't count as reading the name.
		return selector.AllOf[*Host](), nil
	}

	if v.Pattern {
		return m.compareKey(keyName, selector.Equal, v)
	}

	if v.Text == "" {
		return nil, errors.New("a word is empty: use * for all hosts")
	}

	// These words mean something else in Ansible and kubectl.
	switch v.Text {
	case "all":
		m.warn(`"all" matches only the hosts that have it in their names: to select all hosts, write *`)
	case "in", "notin":
		m.warn(`"in" and "notin" are not operators: write KEY=A,B or KEY!=A,B`)
	}

	m.doubts = unsafe
	m.noteKey(keyWord)
	word := strings.ToLower(v.Text)
	id := strings.ToUpper(v.Text)
	contains := func(text string) bool { return m.spend(len(text)) && strings.Contains(strings.ToLower(text), word) }
	return func(h *Host) bool {
		return contains(h.Summary.Name) || slices.ContainsFunc(h.addresses, contains) ||
			(len(id) >= minIDMatch && strings.Contains(h.Summary.UUID, id))
	}, nil
}

// role compiles the term role:NAME. For a role that assigns applications or settings, it matches the hosts that are
// stored as the role's members, unless m.bySelector is set. For any other role, it compiles the role's selector.
func (m *matcher) role(name selector.Value) (predicate, error) {
	if !m.access.Read("", "") {
		return nil, errors.New("roles belong to the organization, which you may not read: use their terms instead")
	}

	row, err := lookup.ByName[model.RoleRow](m.shared, m.orgID, name.Text)
	if err != nil {
		return nil, unknown(keyRole, name.Text, objectNames[model.RoleRow](m, nil))
	}

	m.noteKey(keyRole)
	if row.Assigned && !m.bySelector {
		return func(h *Host) bool { return m.spend(len(h.profile.roles)) && strings.Contains(h.profile.roles, row.ID) }, nil
	}

	return m.compileRole(row)
}

// compileRole compiles a role's selector. It returns an error if the role refers to itself, directly or indirectly.
func (m *matcher) compileRole(row *model.RoleRow) (predicate, error) {
	if slices.ContainsFunc(m.within, func(outer *model.RoleRow) bool { return outer.ID == row.ID }) {
		return nil, fmt.Errorf("the role %q uses itself", row.Name)
	}

	m.within = append(m.within, row)
	defer func() { m.within = m.within[:len(m.within)-1] }()

	tree, err := selector.Parse(row.Selector)
	if err != nil {
		return nil, fmt.Errorf("in the role %q: %w", row.Name, err)
	}

	matches, err := m.compile(tree)
	if err != nil {
		return nil, fmt.Errorf("in the role %q: %w", row.Name, err)
	}

	return matches, nil
}

// maxListed is how many alternatives an error lists.
const maxListed = 20

// unknown returns the error for a word that is not among the known ones. It suggests a similar word, or lists the
// choices.
func unknown(what, word string, known []string) error {
	text := fmt.Sprintf("there is no %s %.80q", what, word)
	known = slices.Compact(slices.Sorted(slices.Values(known)))
	switch near := nearest(word, known); {
	case near != "":
		return fmt.Errorf("%s: did you mean %q?", text, near)
	case len(known) > maxListed:
		known = append(known[:maxListed], "…")
	case len(known) == 0:
		return errors.New(text)
	}

	return fmt.Errorf("%s: use one of %s", text, strings.Join(known, ", "))
}

// nearest returns the known word that is a longer, shorter or corrected form of a word, or "".
func nearest(word string, known []string) string {
	if word == "" || len(word) > 80 {
		return ""
	}

	if near := typo.Nearest(word, known); near != "" {
		return near
	}

	word = strings.ToLower(word)
	for _, k := range known {
		if lower := strings.ToLower(k); strings.HasPrefix(lower, word) || (len(lower) > 2 && strings.HasPrefix(word, lower)) {
			return k
		}
	}

	return ""
}
