package fleet

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of the label rules of an organization.
const (
	maxRuleLabels = 256     // labels in all rules together
	maxRuleWork   = 1 << 18 // for one host, in the units of query.spend
)

// rules holds an organization's label rules, sorted by name. A label rule is a role that adds labels to the hosts that
// its selector matches.
type rules struct {
	query    *query
	list     []rule
	warnings []string
	tooLarge bool // some rules were skipped because the regular expressions exceed their limit
}

type rule struct {
	matches predicate
	labels  model.Labels
}

// HasRules reports whether an organization has label rules.
func HasRules(r state.Reader, orgID string) bool {
	return slices.ContainsFunc(state.List[model.RoleRow](r, model.ObjectsOf(orgID)), func(s *model.RoleRow) bool {
		return len(s.Labels) > 0
	})
}

// readRules compiles an organization's label rules, which are roles that add labels to the hosts that match their
// selector. It reads roles from shared, and the predicates read the rows of hosts from own. A rule that does not
// compile or exceeds a limit is skipped with a warning, so that one broken rule does not break all host lists.
func readRules(own, shared state.Reader, orgID string) *rules {
	all := &rules{query: &query{own: own, shared: shared, orgID: orgID, access: FullAccess()}}
	labelCount := 0
	for _, row := range lookup.All[model.RoleRow](shared, orgID) {
		if len(row.Labels) == 0 {
			continue
		}

		// The limits on terms and work apply to each rule. The limits on labels and regular expressions apply to all rules
		// together.
		all.query.terms = 0
		all.query.work = maxWork
		matches, err := all.query.compileRole(row)
		labelCount += len(row.Labels)
		if labelCount > maxRuleLabels {
			err = errRuleLabels()
		}

		if err != nil {
			all.tooLarge = all.tooLarge || errors.Is(err, errRegexps)
			all.warnings = append(all.warnings, fmt.Sprintf("the rule %q labels no hosts: %v", row.Name, err))
			continue
		}

		all.list = append(all.list, rule{matches, row.Labels})
	}

	return all
}

func errRuleLabels() error {
	return fmt.Errorf("all rules together may give at most %d labels", maxRuleLabels)
}

// labels returns the labels that the label rules (roles that label the hosts matching their selector) add to a host.
// The host's own labels take precedence over all rules, and an earlier rule over a later one. unsure lists the label
// keys of the rules that need data that the host has not reported. If the rules exceed their work budget, skipped is
// true and there are no labels. The result may be shared with a rule, so it must not be modified.
func (r *rules) labels(h *Host) (labels model.Labels, unsure []string, skipped bool) {
	r.query.work = maxRuleWork
	for _, rule := range r.list {
		// Evaluation sets missing if the rule needs data that the host has not reported.
		r.query.missing = ""
		matches := rule.matches(h)
		if r.query.missing != "" {
			unsure = slices.AppendSeq(unsure, maps.Keys(rule.labels))
		}

		switch {
		case r.query.work < 0:
			return nil, nil, true
		case matches && labels == nil:
			labels = rule.labels
		case matches:
			earlier := labels
			labels = maps.Clone(rule.labels)
			maps.Copy(labels, earlier)
		}
	}

	// Remove the labels that the host sets itself. Clone first, because the map may belong to a rule.
	for key := range labels {
		if _, own := h.base.Labels[key]; own {
			labels = maps.Clone(labels)
			delete(labels, key)
		}
	}

	unsure = slices.DeleteFunc(unsure, func(key string) bool {
		_, own := h.base.Labels[key]
		return own
	})

	slices.Sort(unsure)
	return labels, slices.Compact(unsure), false
}

// CheckRoles validates an organization's roles (named host selectors that assign applications, settings or labels)
// after tx has changed some of them. f must be the fleet from before the transaction, and access is what the
// transaction's author may see. It returns an Invalid error if a written role has an invalid selector or the label
// rules exceed their limits. It returns a Conflict error if the change breaks another role that refers to a changed
// one. Unchanged roles that were already broken are tolerated.
func (f *Fleet) CheckRoles(tx *state.Tx, access Access) error {
	compile := func(r state.Reader, row *model.RoleRow) error {
		_, err := (&query{own: f.view, shared: r, orgID: f.orgID, access: access, work: maxWork}).compileRole(row)
		return err
	}

	// Evaluating selectors on all hosts is expensive, so wait until the organization may start such work.
	state.Admit(tx, f.orgID)
	var broken error
	labels := 0
	for _, row := range lookup.All[model.RoleRow](tx, f.orgID) {
		labels += len(row.Labels)
		old, existed := state.Get[model.RoleRow](f.view, row.ID)
		written := !existed || old.Version != row.Version

		// Run the new selector on the current hosts, which also catches one that takes too much work.
		if written {
			q := f.newQuery(access)

			// The selector may name objects that the transaction creates. Untracked reads see them, but cause no conflicts.
			q.shared = tx.Untracked()
			if _, err := f.selectWith(q, row.Query); err != nil {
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

	if labels > maxRuleLabels {
		return model.Errorf(model.Invalid, "labels: %v", errRuleLabels())
	}

	// Blame this transaction for the size of the regular expressions only if they were within the limit before.
	if readRules(f.view, tx.Untracked(), f.orgID).tooLarge && !readRules(f.view, f.view, f.orgID).tooLarge {
		return model.Errorf(model.Invalid, "q: in all rules of the organization, %v", errRegexps)
	}

	return broken
}
