package resolve

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// caveat says why the chain's application doesn't get the value that its settings specify, or returns "".
func (c Chain) caveat(r state.Reader, effective Effective) string {
	if effective.IsWithheld {
		return WithheldError(r, c.ReaderName(), effective.Stored, c.Destination()).Error()
	}

	if _, isHeld := c.heldValue(r, effective); isHeld {
		return "the application keeps this earlier value of the property: see why the host is not applied"
	}

	return ""
}

// ExplainKey returns the effective value of a setting at an owner, such as a host or an environment, together with
// every setting that competes for it and the path of any links. Whatever the permission check see hides is masked or
// omitted. computed evaluates a parameter default that is a template. It returns a NotFound error if the owner does not
// exist, or if the key has neither a setting nor a default.
func ExplainKey(
	r state.Reader,
	owner model.Owner,
	key string,
	see See,
	computed func(key string) (json.RawMessage, error),
) (model.Explanation, error) {
	if err := lookup.CheckOwnerExists(r, owner); err != nil {
		return model.Explanation{}, err
	}

	chain := ChainOf(r, owner)
	effective, ok := chain.Get(r, key)
	out := model.Explanation{Key: key, Schema: effective.Schema, Way: []string{}}
	if ok {
		out.From = effective.From
	}

	chosen := ActiveSetting(r, chain, key)
	var secrecy *model.Secrecy
	out.Candidates, secrecy = listCandidates(r, owner.OrgID, chain, key, chosen, see)
	out.Secret = secrecy != nil
	if len(out.Candidates) == 0 {
		return out, model.Errorf(model.NotFound, "setting %q is neither set nor declared here", key)
	}

	out.Problem = chain.caveat(r, effective)
	if chain.IsComputed(r, key) { // the candidate shows the template, and the value shows its result
		var err error
		if effective.Value, err = computed(key); err != nil {
			out.Problem = cmp.Or(out.Problem, err.Error())
		}
	}

	out.Way = linkPath(r, chosen)
	out.Hidden = chosen != nil && chosen.Kind() != model.SettingProperty && !see(chosen.Owner, false)
	switch {
	case out.Hidden: // the caller may not read the owner of the chosen setting
	case effective.Problem() != nil: // it refers to a key without a value
		out.Problem = effective.Problem().Error()
	case effective.composed != nil: // it refers to other keys, and the caller must be allowed to see each of them
		sources := NewMarks(r, owner.OrgID).sourcesOfParts(chain, effective)
		out.Value = see.shownParts(effective, secrecy, sources).Value
		out.Way = referencePaths(r, chain, effective, see)
		if effective.additions != nil {
			out.Entries = entryOrigins(chain.Stack(r, key), secrecy, see)
		}
	default:
		out.Value = see.shown(effective, secrecy, chain.sourceOf(effective, secrecy)).Value
	}

	return out, nil
}

// entryOrigins returns the origin of each entry in a value with additions, or nil if see hides one of its settings.
func entryOrigins(s Stack, secrecy *model.Secrecy, see See) (origins []model.EntryOrigin) {
	if slices.ContainsFunc(s.Applied, func(row *model.SettingRow) bool { return !see(row.Owner, false) }) {
		return nil
	}

	paths := slicesx.Map(s.Applied, func(row *model.SettingRow) string { return settingPath(s.r, row) })
	combination, _ := s.Combine() // the key has a value
	for i, entry := range combination.Entries {
		origin := model.EntryOrigin{Entry: string(entry.Value), From: paths[entry.Layer]}
		if entry.HasName {
			origin.Entry = entry.Name
		} else if secrecy != nil {
			origin.Entry = "item " + strconv.Itoa(i+1)
		}

		origins = append(origins, origin)
	}

	return origins
}

func settingPath(r state.Reader, row *model.SettingRow) string {
	return lookup.OwnerPath(r, row.Owner) + "/settings/" + row.Name
}

// ApplicationCandidates returns the values of a key that the applications of the host o use instead of the host's own,
// and whether any of them is secret.
func ApplicationCandidates(r state.Reader, o model.Owner, key string, see See) (_ []model.Candidate, isSecret bool) {
	var ofApplications []model.Candidate
	for _, installed := range state.List[model.InstallationRow](r, model.InstallationsOf(o.ID)) {
		chain := ChainOf(r, lookup.OwnerOf(installed))
		chosen := ActiveSetting(r, chain, key)
		applied := chain.Stack(r, key).Applied
		var shared []string // the paths of the applied settings that the host has too
		for _, row := range applied {
			if row.Owner.ID != installed.ID && row.Name == key {
				shared = append(shared, settingPath(r, row))
			}
		}

		if len(shared) > 0 && len(shared) == len(applied) {
			continue // it uses the host's value
		}

		// The candidate that applies is a setting for this application alone, or else the default.
		candidates, secrecy := listCandidates(r, o.OrgID, chain, key, chosen, see)
		isOwn := func(c model.Candidate) bool { return c.Counts && !slices.Contains(shared, c.From) }
		for _, own := range slicesx.Filter(candidates, isOwn) {
			own.Counts = false
			own.Why = "application " + lookup.ApplicationName(r, installed.AppID) + " uses this one"
			ofApplications = append(ofApplications, own)
			isSecret = isSecret || secrecy != nil
		}
	}

	slices.SortStableFunc(ofApplications, func(a, b model.Candidate) int { return cmp.Compare(a.Why, b.Why) })
	return ofApplications, isSecret
}

// referencePaths returns the paths of the visible settings and defaults that the references in a value lead to.
func referencePaths(r state.Reader, chain Chain, e Effective, see See) []string {
	paths := []string{}
	for _, part := range e.composed.parts[len(e.ownParts()):] {
		steps := []string{part.From}
		row := ActiveSetting(r, chain, part.Key)
		if row != nil && row.Add { // each of the combined settings is a part
			row = chain.setting(r, part.Owner.ID, part.Stored.Key)
		}

		if row != nil && !see(row.Owner, false) {
			continue
		} else if row != nil {
			steps = append([]string{part.From + "/settings/" + row.Name}, linkPath(r, row)...)
		}

		if !slices.Contains(paths, steps[0]) {
			paths = append(paths, steps...)
		}
	}

	return paths
}

// listCandidates returns every setting of a key in a chain of owners (such as host, environment and organization),
// nearest first, followed by the parameter's default. chosen is the setting that applies, or nil. The second result
// says which parts of the key's values are secret. A part that is secret at one level is masked at every level whose
// secrets the caller may not see.
func listCandidates(
	r state.Reader, orgID string, chain Chain, key string, chosen *model.SettingRow, see See,
) ([]model.Candidate, *model.Secrecy) {
	secrecy := NewMarks(r, orgID).Secrecy(chain, key)
	candidates := []model.Candidate{}
	var owners []model.Owner // parallel to candidates
	stack := chain.Stack(r, key)
	rows := slices.Concat(stack.Replaced, stack.Applied, stack.Blocked)
	slices.Reverse(rows)

	if generated := chain.generatedSetting(r, key); generated != nil {
		rows = append(rows, generated)
	}

	for _, row := range rows {
		secrecy = secrecy.Or(model.ParseSecrecy(row.Schema))
		candidates = append(candidates, candidate(r, stack, row, chosen, see))
		owners = append(owners, row.Owner)
	}

	// A parameter's default belongs to no owner, so the permissions on the organization decide who sees it.
	if fallback, ok := defaultCandidate(r, chain, key, chosen != nil); ok {
		candidates = append(candidates, fallback)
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
		Final:  parsedSchema(r, p.Schema).Final,
		Counts: !overridden,
	}

	if overridden {
		d.Why = "there is a setting"
	}

	return d, true
}

// candidate describes one setting that competes for a key, for an explanation of the key's value. chosen is
// the setting that applies. If that is another one, the result says why. The value is omitted if the caller may not see
// the owner's settings.
func candidate(r state.Reader, stack Stack, row, chosen *model.SettingRow, see See) model.Candidate {
	chain := stack.chain
	applies := row.Key() == chosen.Key() || slices.Contains(stack.Applied, row)
	doc := model.Candidate{
		From:     settingPath(r, row),
		Kind:     string(row.Kind()),
		Value:    row.Value,
		Link:     row.Link,
		Property: row.Property,
		Add:      row.Add,
		Final:    IsFinal(r, row, chain.Templated),
		Counts:   applies,
	}

	if slices.Contains(stack.Replaced, row) {
		doc.Why = overrideReason(r, chain, row, stack.Applied[0])
	} else if !applies {
		doc.Why = overrideReason(r, chain, row, chosen)
	}

	if !see(row.Owner, false) {
		doc.Value = nil
		doc.Link = ""
		doc.Property = ""
		doc.Hidden = true
	}

	return doc
}

// overrideReason says why a setting doesn't apply. chosen is the one that does.
func overrideReason(r state.Reader, chain Chain, row, chosen *model.SettingRow) string {
	priority := func(setting *model.SettingRow) int {
		role, _ := state.Get[model.RoleRow](r, setting.Owner.ID)
		return cmp.Or(role, &model.RoleRow{}).Priority
	}

	areOfRoles := row.Owner.Level == model.LevelRole && chosen.Owner.Level == model.LevelRole
	switch {
	case IsFinal(r, chosen, chain.Templated):
		return "the one at " + lookup.OwnerPath(r, chosen.Owner) + " is final"
	case row.AppID != "":
		return "any setting replaces a generated value"
	case areOfRoles && priority(chosen) > priority(row):
		return "a role with a higher priority applies"
	}

	return "overridden"
}

// linkPath follows a link, and returns the path of each setting that it leads through. If the link cannot be resolved,
// the last element usually says why. The result is empty, but not nil, if row is not a link.
func linkPath(r state.Reader, row *model.SettingRow) []string {
	steps := []string{}

	// seen ends the walk if the links form a cycle.
	seen := map[string]bool{}
	for row != nil && row.Kind() == model.SettingLink && !seen[row.Key()] {
		if len(seen) >= MaxLinks {
			steps = append(steps,
				"no more than "+strconv.Itoa(MaxLinks)+" links are followed, so the default of the last one applies")
			break
		}

		seen[row.Key()] = true
		target, err := model.ParseLink(row.Link)
		if err != nil {
			break
		}

		owner, ok := OwnerAt(r, target)
		if !ok || owner.OrgID != row.Owner.OrgID {
			steps = append(steps, row.Link+": not found, so the link's default applies")
			break
		}

		row = ActiveSetting(r, ChainOf(r, owner), target.Key)
		if row == nil {
			steps = append(steps, target.String()+": it is not set there")
			break
		}

		steps = append(steps, lookup.OwnerPath(r, row.Owner)+"/settings/"+row.Name)
		if row.Add {
			steps[len(steps)-1] += ": it is an addition, so the link's default applies"
		} else if len(row.References) > 0 {
			steps[len(steps)-1] += ": it contains a reference, so the link's default applies"
		}
	}

	return steps
}

func parameterPath(r state.Reader, of model.TemplatedRow, p *model.Parameter) string {
	return "organizations/" + lookup.OrganizationName(r, of.Base().OrgID) + "/" + of.Table() +
		"s/" + of.Base().Name + "/parameters/" + p.Name
}
