package fleet

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/inventory"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// maxRoleWork is the work of one role for one host, in the units of query.spend. A host that needs more does not match.
const maxRoleWork = 1 << 16

// keyWord stands for a bare word among the keys that a selector reads.
const keyWord = "a bare word"

// Match says whether a host matches a role.
type Match int

// The results of matching.
const (
	NoMatch Match = iota
	Matches
	Unsure // the role reads something that the host has not reported, or its selector is broken
)

// RoleMatcher matches single hosts against the roles that give applications or settings. It needs no index, so it sees
// the writes of a transaction. It is not safe for concurrent use.
type RoleMatcher struct {
	Roles   []AssignedRole // by name
	query   *query
	machine bool // a role reads what machines report
}

// AssignedRole is a role with its compiled selector.
type AssignedRole struct {
	*model.RoleRow
	Err       error  // why the selector is not allowed; the role then gains and loses no hosts
	Untrusted string // a key that the selector reads and that a machine can choose; "" if there is none
	matches   predicate
}

// NewRoleMatcher compiles the assigned roles of an organization.
func NewRoleMatcher(r state.Reader, orgID string) *RoleMatcher {
	m := &RoleMatcher{query: &query{own: r, shared: r, orgID: orgID, access: FullAccess()}}
	roles := lookup.AssignedRoles(r, orgID)
	if len(roles) == 0 {
		return m
	}

	given := givenLabels(r, orgID)
	for _, row := range roles {
		role := AssignedRole{RoleRow: row}
		var keys []string
		role.matches, keys, role.Err = m.query.compileWithKeys(row)
		for _, key := range keys {
			if role.Err == nil {
				role.Err = checkAssignable(key, given)
			}

			if !isTrusted(key) {
				role.Untrusted = key
				m.machine = m.machine || (key != keyName && key != keyID)
			}
		}

		m.Roles = append(m.Roles, role)
	}

	return m
}

// ReadsMachines reports whether what a machine reports can change its roles.
func (m *RoleMatcher) ReadsMachines() bool { return m.machine }

// Match returns the results for a host by the ids of the roles. The row need not be stored.
func (m *RoleMatcher) Match(r state.Reader, row *model.HostRow) map[string]Match {
	if len(m.Roles) == 0 {
		return nil
	}

	rec := &record{Row: row, base: model.HostSummary{UUID: row.ID, Name: row.Name, Labels: row.Labels}}
	if m.machine {
		rec.facts = inventory.FactsOf(r, row.ID)
		rec.readMachine(r)
	}

	h := &Host{record: rec, Summary: rec.base}
	if env, ok := state.Get[model.EnvironmentRow](r, row.EnvID()); ok {
		h.Summary.Environment = env.Name
	}

	results := map[string]Match{}
	for _, role := range m.Roles {
		if role.Err != nil {
			results[role.ID] = Unsure
			continue
		}

		m.query.work = maxRoleWork
		m.query.lacks = ""
		switch matches := role.matches(h); {
		case m.query.work < 0:
		case m.query.lacks != "":
			results[role.ID] = Unsure
		case matches:
			results[role.ID] = Matches
		}
	}

	return results
}

// compileWithKeys compiles the selector of a role, and returns the keys that it reads.
func (q *query) compileWithKeys(row *model.RoleRow) (matches predicate, keys []string, err error) {
	q.terms = 0
	q.work = maxWork
	q.keys = &keys
	defer func() { q.keys = nil }()
	if matches, err = q.saved(row); errors.Unwrap(err) != nil {
		err = errors.Unwrap(err) // the callers name the role
	}

	return matches, keys, err
}

// noteKey records that the selector reads a key, if the keys are asked for.
func (q *query) noteKey(key string) {
	if q.keys == nil {
		return
	}

	family, name, dotted := strings.Cut(key, ".")
	key = canonicalKey(family)
	if key == keyFact {
		name, _ = inventory.FactName(name)
	}

	if dotted {
		key += "." + name
	}

	*q.keys = append(*q.keys, key)
}

// givenLabels returns the names of the roles that give labels, by the keys with which selectors read these.
func givenLabels(r state.Reader, orgID string) map[string]string {
	given := map[string]string{}
	for _, role := range lookup.All[model.RoleRow](r, orgID) {
		for key := range role.Labels {
			given[keyLabel+"."+key] = role.Name
		}
	}

	return given
}

// isTrusted reports whether only people choose the values of a key, provided that no role gives it as a label.
func isTrusted(key string) bool { return key == keyEnvironment || strings.HasPrefix(key, keyLabel+".") }

// checkAssignable returns an error if a role that gives applications or settings may not read a key.
func checkAssignable(key string, given map[string]string) error {
	switch {
	case given[key] != "":
		return fmt.Errorf("a role that gives applications or settings cannot select by %s, which the role %q gives: "+
			"repeat the terms of that role", key, given[key])
	case isTrusted(key), slices.Contains([]string{keyName, keyID, keyAddress, keyOS}, key):
	case !strings.HasPrefix(key, keyFact+".") || key == keyFact+".uptime":
		return fmt.Errorf("a role that gives applications or settings cannot select by %s: only name:, env:, label.KEY: "+
			"and fact.NAME: are allowed", key)
	}

	return nil
}
