package fleet

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxRoleWork is the work budget for matching one role against one host, in the units of matcher.spend. A host that
// needs more does not match.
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

// RoleMatcher matches individual hosts against the roles that assign applications or settings. It does not use the
// Index, so it sees the writes of a transaction. It is not safe for concurrent use.
type RoleMatcher struct {
	Roles   []AssignedRole // by name
	matcher *matcher
	machine bool // a role reads what machines report
}

// AssignedRole is a role with its compiled selector.
type AssignedRole struct {
	*model.RoleRow
	Err       error  // why the selector is not allowed; the role then gains and loses no hosts
	Untrusted string // a key that the selector reads and that a machine can choose; "" if there is none
	matches   predicate
	keys      []string // that the selector reads
}

func (role AssignedRole) readsName() bool { return slices.Contains(role.keys, keyName) }

// NewRoleMatcher returns a matcher that decides which roles a host has. A role assigns applications or settings to all
// hosts that match its selector, and NewRoleMatcher compiles those selectors. It never fails as a whole: a role whose
// selector is invalid or reads a forbidden key gets an Err instead. It also notes which roles read values that a
// machine can choose itself, such as facts.
func NewRoleMatcher(r state.Reader, orgID string) *RoleMatcher {
	m := &RoleMatcher{matcher: &matcher{own: r, shared: r, orgID: orgID, access: FullAccess()}}
	roles := lookup.AssignedRoles(r, orgID)
	if len(roles) == 0 {
		return m
	}

	for _, row := range roles {
		role := AssignedRole{RoleRow: row}
		role.matches, role.keys, role.Err = m.matcher.compileWithKeys(row)
		for _, key := range role.keys {
			if role.Err == nil {
				role.Err = checkAssignable(key)
			}

			if !isTrusted(key) {
				role.Untrusted = key

				// The name and ID are in the host's row. Any other such key makes Match load the machine's facts.
				m.machine = m.machine || (key != keyName && key != keyID)
			}
		}

		m.Roles = append(m.Roles, role)
	}

	return m
}

// ReadsMachines reports whether what a machine reports can change its roles.
func (m *RoleMatcher) ReadsMachines() bool { return m.machine }

// Match evaluates the selectors of all roles for one host, and returns the results by role ID. The row does not have to
// be stored yet. Roles that don't match are absent from the map, which reads as NoMatch. A role that exceeds its work
// budget does not match. The result is Unsure if the role's selector is invalid or needs data that the host has not
// reported or that is waiting for approval.
func (m *RoleMatcher) Match(r state.Reader, row *model.HostRow) map[string]Match {
	if len(m.Roles) == 0 {
		return nil
	}

	rec := &record{Row: row, base: model.HostSummary{UUID: row.ID, Name: row.Name, Labels: row.Labels}}

	// Load the facts only if some selector needs them.
	if m.machine {
		rec.facts = inventory.AcceptedFacts(r, row.ID)
		rec.machine, _ = lookup.AcceptedMachine(r, row.ID)
		rec.readMachine(r)
	}

	h := &Host{record: rec, Summary: rec.base}
	h.Summary.Environment = lookup.EnvironmentName(r, row.EnvID())
	results := map[string]Match{}
	for _, role := range m.Roles {
		if role.Err != nil || (role.readsName() && lookup.Quarantine(r, row.ID).HidesName(row)) {
			results[role.ID] = Unsure
			continue
		}

		// Each role gets a fresh budget. Evaluation sets missing if it needs data that the host has not reported.
		m.matcher.work = maxRoleWork
		m.matcher.missing = ""
		switch matches := role.matches(h); {
		case m.matcher.work < 0:
		case m.matcher.missing != "":
			results[role.ID] = Unsure
		case matches:
			results[role.ID] = Matches
		}
	}

	return results
}

// compileWithKeys compiles the selector of a role, and returns the keys that it reads.
func (m *matcher) compileWithKeys(row *model.RoleRow) (matches predicate, keys []string, err error) {
	m.terms = 0
	m.work = maxWork
	m.keys = &keys
	defer func() { m.keys = nil }()
	if matches, err = m.compileRole(row); errors.Unwrap(err) != nil {
		err = errors.Unwrap(err) // the callers name the role
	}

	return matches, keys, err
}

// noteKey records that the selector reads a key, if m.keys is not nil.
func (m *matcher) noteKey(key string) {
	if m.keys == nil {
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

	*m.keys = append(*m.keys, key)
}

// isTrusted reports whether only people, and never machines, choose the values of a key.
func isTrusted(key string) bool { return key == keyEnvironment || strings.HasPrefix(key, keyLabel+".") }

// checkAssignable returns an error if a role that assigns applications or settings is not allowed to select by key.
func checkAssignable(key string) error {
	switch {
	case isTrusted(key), slices.Contains([]string{keyName, keyID, keyAddress, keyOS}, key):
	case !strings.HasPrefix(key, keyFact+".") || key == keyFact+".uptime":
		return fmt.Errorf("a role that assigns applications or settings cannot select by %s: only name:, env:, label.KEY: "+
			`and fact.NAME: are allowed, or "*" for all hosts`, key)
	}

	return nil
}

// CheckRoles validates an organization's roles after tx has changed some of them. f must be the fleet from before the
// transaction, and access is what the transaction's author may see. It returns an Invalid error if a written role has
// an invalid selector, and a Conflict error if the change breaks another role that refers to a changed one. Unchanged
// roles that were already broken are tolerated.
func (f *Fleet) CheckRoles(tx *state.Tx, access Access) error {
	compile := func(r state.Reader, row *model.RoleRow) error {
		_, err := (&matcher{own: f.view, shared: r, orgID: f.orgID, access: access, work: maxWork}).compileRole(row)
		return err
	}

	// Evaluating selectors on all hosts is expensive, so wait until the organization may start such work.
	state.Admit(tx, f.orgID)
	var broken error
	for _, row := range lookup.All[model.RoleRow](tx, f.orgID) {
		old, existed := state.Get[model.RoleRow](f.view, row.ID)
		written := !existed || old.Version != row.Version

		// Run the new selector on the current hosts, which also catches one that takes too much work.
		if written {
			m := f.newMatcher(access)

			// The selector may name objects that the transaction creates. Untracked reads see them, but cause no conflicts.
			m.shared = tx.Untracked()
			if _, err := m.selectHosts(row.Selector); err != nil {
				return err
			}
		}

		switch err := compile(tx.Untracked(), row); {
		case err != nil && written:
			return model.Errorf(model.Invalid, "q: %v", err)
		case err != nil && compile(f.view, old) == nil:
			broken = model.Errorf(model.Conflict, "the role %q uses this one and would no longer work: change it first",
				row.Name)
		}
	}

	return broken
}
