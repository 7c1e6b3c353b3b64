package plan

import (
	"encoding/json"
	"strconv"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Explain explains where the value of a setting comes from. It lists every setting that could apply at the owner o,
// nearest first, and the path that a link follows. Values that see hides are omitted, or masked if they are secret. It
// returns a NotFound error if the owner does not exist, or if the key has neither a setting nor a default.
func Explain(r state.Reader, o model.Owner, key string, see See) (model.Explanation, error) {
	return Explainer(r, o, see)(key)
}

// Explainer returns Explain for many keys of an owner. It evaluates the defaults that are templates only once.
func Explainer(r state.Reader, o model.Owner, see See) func(key string) (model.Explanation, error) {
	computed := defaultsOf(r, o, see)
	return func(key string) (model.Explanation, error) { return explain(r, o, key, see, computed) }
}

// explain returns the effective value of a setting at the owner o, together with every setting that competes for it and
// the path of any links. Whatever see hides is masked or omitted. computed evaluates a parameter default that is a
// template. It returns a NotFound error if the owner does not exist, or if the key has neither a setting nor a default.
func explain(
	r state.Reader,
	o model.Owner,
	key string,
	see See,
	computed func(key string) (json.RawMessage, error),
) (model.Explanation, error) {
	if err := lookup.CheckOwnerExists(r, o); err != nil {
		return model.Explanation{}, err
	}

	c := ChainOf(r, o)
	e, ok := resolveKey(r, c, key, nil)
	out := model.Explanation{Key: key, Schema: e.Schema, Way: []string{}}
	if ok {
		out.From = e.From
	}

	chosen := ActiveSetting(r, c, key)
	var secrecy *model.Secrecy
	out.Candidates, secrecy = listCandidates(r, o.OrgID, c, key, chosen, see)
	out.Secret = secrecy != nil
	if len(out.Candidates) == 0 {
		return out, model.Errorf(model.NotFound, "setting %q is neither set nor declared here", key)
	}

	if c.isComputed(r, key) { // the candidate shows the template, and the value shows its result
		var err error
		if e.Value, err = computed(key); err != nil {
			out.Problem = err.Error()
		}
	}

	if _, held := c.heldValue(r, e); held {
		out.Problem = "the application keeps this earlier value of the property: see why the host is not applied"
	}

	out.Way = linkPath(r, chosen)
	source := c.sourceOf(e, secrecy)
	out.Hidden = chosen != nil && chosen.Kind() != model.SettingProperty && !see(chosen.Owner, false)
	if !out.Hidden {
		out.Value = see.shown(e, secrecy, source).Value
	}

	return out, nil
}

// listCandidates returns every setting of a key in a chain, nearest first, followed by the parameter's default. chosen
// is the setting that applies, or nil. The second result says which parts of the key's values are secret. A part that
// is secret at one level is masked at every level whose secrets the caller may not see.
func listCandidates(
	r state.Reader, orgID string, c Chain, key string, chosen *model.SettingRow, see See,
) ([]model.Candidate, *model.Secrecy) {
	secrecy := newMarks(r, orgID).of(c, key, nil)
	candidates := []model.Candidate{}
	var owners []model.Owner // parallel to candidates
	for _, owner := range c.Owners {
		row, ok := state.Get[model.SettingRow](r, model.SettingKey(owner.ID, key))
		if !ok {
			continue
		}

		secrecy = secrecy.Or(model.ParseSecrecy(row.Schema))
		candidates = append(candidates, candidate(r, c, row, row.Key() == chosen.Key(), see))
		owners = append(owners, owner)
	}

	if d, ok := defaultCandidate(r, c, key, chosen != nil); ok {
		candidates = append(candidates, d)
		owners = append(owners, lookup.OwnerOfOrganizationID(orgID))
	}

	for i, owner := range owners {
		if secrecy != nil && !see(owner, true) {
			candidates[i].Value = secrecy.Mask(candidates[i].Value)
		}
	}

	return candidates, secrecy
}

// defaultCandidate describes the default of the parameter for a key. It returns false if there is no default.
func defaultCandidate(r state.Reader, c Chain, key string, overridden bool) (model.Candidate, bool) {
	if c.Templated == nil {
		return model.Candidate{}, false
	}

	p := model.ParameterFor(c.Templated, key)
	if p == nil || len(p.Value) == 0 {
		return model.Candidate{}, false
	}

	d := model.Candidate{
		From:   parameterPath(r, c.Templated, p),
		Kind:   "default",
		Value:  p.Value,
		Final:  schemaIsFinal(p.Schema),
		Counts: !overridden,
	}

	if overridden {
		d.Why = "there is a setting"
	}

	return d, true
}

// candidate describes one setting in a chain for an explanation. counts says whether it is the setting that applies. If
// it is not, the result says why. The value is omitted if the caller may not see the owner's settings.
func candidate(r state.Reader, c Chain, row *model.SettingRow, counts bool, see See) model.Candidate {
	d := model.Candidate{
		From:     lookup.OwnerPath(r, row.Owner) + "/settings/" + row.Name,
		Kind:     string(row.Kind()),
		Value:    row.Value,
		Link:     row.Link,
		Property: row.Property,
		Final:    IsFinal(row, c.Templated),
		Counts:   counts,
	}

	if !counts {
		d.Why = "a nearer one applies"
		if chosen := ActiveSetting(r, c, row.Name); chosen != nil && IsFinal(chosen, c.Templated) {
			d.Why = "the one at " + lookup.OwnerPath(r, chosen.Owner) + " is final"
		}
	}

	if !see(row.Owner, false) {
		d.Value = nil
		d.Link = ""
		d.Property = ""
		d.Hidden = true
	}

	return d
}

// linkPath follows a setting that is a link, and returns the path of each setting that it leads through. If the link
// cannot be resolved, the last element usually says why. The result is empty, but not nil, if row is not a link.
func linkPath(r state.Reader, row *model.SettingRow) []string {
	way := []string{}
	seen := map[string]bool{}
	for row != nil && row.Kind() == model.SettingLink && !seen[row.Key()] {
		if len(seen) >= MaxLinks {
			way = append(way,
				"no more than "+strconv.Itoa(MaxLinks)+" links are followed, so the default of the last one applies")
			break
		}

		seen[row.Key()] = true
		t, err := model.ParseLink(row.Link)
		if err != nil {
			break
		}

		o, ok := OwnerAt(r, t)
		if !ok || o.OrgID != row.Owner.OrgID {
			way = append(way, row.Link+": not found, so the link's default applies")
			break
		}

		row = ActiveSetting(r, ChainOf(r, o), t.Key)
		if row == nil {
			way = append(way, t.String()+": it is not set there")
			break
		}

		way = append(way, lookup.OwnerPath(r, row.Owner)+"/settings/"+row.Name)
	}

	return way
}

func parameterPath(r state.Reader, of model.TemplatedRow, p *model.Parameter) string {
	return "organizations/" + lookup.OrganizationName(r, of.Base().OrgID) + "/" + of.Table() +
		"s/" + of.Base().Name + "/parameters/" + p.Name
}
