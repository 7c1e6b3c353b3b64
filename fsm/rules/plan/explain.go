package plan

import (
	"encoding/json"
	"strconv"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Explain explains the value of a key at an owner: it lists all settings that may apply, nearest first, and where a
// link leads. What see hides is left out, or masked if it is secret. Error: NotFound (the owner, or a key without
// setting and default).
func Explain(r state.Reader, o model.Owner, key string, see See) (model.Explanation, error) {
	return Explainer(r, o, see)(key)
}

// Explainer returns Explain for many keys of an owner. It evaluates the defaults that are templates only once.
func Explainer(r state.Reader, o model.Owner, see See) func(key string) (model.Explanation, error) {
	computed := defaultsOf(r, o, see)
	return func(key string) (model.Explanation, error) { return explain(r, o, key, see, computed) }
}

func explain(
	r state.Reader,
	o model.Owner,
	key string,
	see See,
	computed func(key string) (json.RawMessage, error),
) (model.Explanation, error) {
	if err := lookup.OwnerExists(r, o); err != nil {
		return model.Explanation{}, err
	}

	c := ChainOf(r, o)
	e, ok := resolveKey(r, c, key, nil)
	out := model.Explanation{Key: key, Schema: e.Schema, Candidates: []model.Candidate{}, Way: []string{}}
	if ok {
		out.From = e.From
	}

	chosen := ActiveSetting(r, c, key)
	secrecy := newMarks(r, o.OrgID).of(c, key, nil)
	var owners []model.Owner // of the candidates
	for _, owner := range c.Owners {
		row, has := state.Get[model.SettingRow](r, model.SettingKey(owner.ID, key))
		if !has {
			continue
		}

		secrecy = secrecy.Or(model.ParseSecrecy(row.Schema))
		out.Candidates = append(out.Candidates, candidate(r, c, row, row.Key() == chosen.Key(), see))
		owners = append(owners, owner)
	}

	out.Secret = secrecy != nil
	if c.Templated != nil {
		if p := model.ParameterFor(c.Templated, key); p != nil && len(p.Value) > 0 {
			d := model.Candidate{
				From:   parameterPath(r, c.Templated, p),
				Kind:   "default",
				Value:  p.Value,
				Final:  schemaIsFinal(p.Schema),
				Counts: chosen == nil,
			}

			if chosen != nil {
				d.Why = "there is a setting"
			}

			out.Candidates = append(out.Candidates, d)
			owners = append(owners, lookup.OwnerOfOrganizationID(o.OrgID))
		}
	}

	if len(out.Candidates) == 0 {
		return out, model.Errorf(model.NotFound, "setting %q is neither set nor declared here", key)
	}

	if c.isComputed(r, key) { // the candidate shows the template
		var err error
		if e.Value, err = computed(key); err != nil {
			out.Problem = err.Error()
		}
	}

	if _, held := c.heldValue(r, e); held {
		out.Problem = "the application keeps this earlier value of the property: see why the host is not applied"
	}

	out.Way = linkPath(r, chosen)
	for i, owner := range owners {
		if secrecy != nil && !see(owner, true) {
			out.Candidates[i].Value = secrecy.Mask(out.Candidates[i].Value)
		}
	}

	source := c.sourceOf(e, secrecy)
	out.Hidden = chosen != nil && chosen.Kind() != model.SettingProperty && !see(chosen.Owner, false)
	if !out.Hidden {
		out.Value = see.shown(e, secrecy, source).Value
	}

	return out, nil
}

// candidate describes a setting that may apply.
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

// linkPath returns the paths through which a link leads. The last one has the value.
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
