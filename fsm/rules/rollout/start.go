// Package rollout takes writes to their hosts in waves, carries out actions on selections of hosts, and reports the progress of both.
// See DESIGN.md.
package rollout

import (
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of actions on selections.
const (
	maxActive      = 200      // rollouts of an organization from which no further action begins
	maxActionBytes = 32 << 10 // as JSON
	maxQuery       = 500      // bytes of the selector that are kept
	maxTried       = 100      // hosts on which a dry run carries the action out
	maxRefused     = 10       // hosts that refuse an action before the request is refused as invalid
)

// Start stores the rollout of an action on hosts, which the caller has checked the rights for. The Runner carries it out. In a dry run,
// Start does so itself for the first hosts, and returns what it found. Errors: Invalid, Conflict (too many rollouts are open).
func (w World) Start(tx *state.Tx, orgID string, req model.ActionRequest, hosts []*model.HostRow, waves model.Waves) (*model.RolloutRow, model.Plan, error) {
	ro := orchestrate.NewRollout(tx, orgID)
	ro.Action, ro.Query = &req.HostAction, strings.ToValidUTF8(req.Q[:min(len(req.Q), maxQuery)], "")
	var err error
	if ro.Title, err = describe(ro.Action); err != nil {
		return nil, model.Plan{}, err
	}
	if err := validate(tx, orgID, ro.Action); err != nil {
		return nil, model.Plan{}, err
	}
	found, err := w.start(tx, ro, hosts, waves)
	return ro, found, err
}

func (w World) start(tx *state.Tx, ro *model.RolloutRow, hosts []*model.HostRow, waves model.Waves) (found model.Plan, err error) {
	if n := len(state.Keys[model.RolloutRow](tx.Before(), model.ActiveRolloutsOf(ro.OrgID))); n >= maxActive {
		return found, model.Errorf(model.Conflict, "the organization has %d open rollouts: wait for some, or cancel them", n)
	}
	ids := make([]string, len(hosts))
	for i, h := range hosts {
		ids[i] = h.ID
	}
	if err := w.try(tx, ro, ids, waves.Canary); err != nil {
		return found, err
	}
	k := kindOf(ro)
	orchestrate.SetWaves(tx.Untracked(), ro, waves, len(hosts) > 1 && (!k.noAgent || k.driver))
	ro.Active, ro.Unlisted = true, len(ids)
	if ro.Selected, err = state.PutContent(tx, ro.OrgID, model.ToJSON(ids)); err != nil {
		return found, err
	}
	if tx.IsDryRun() {
		found = w.preview(tx, ro, hosts)
	}
	return found, state.Put(tx, ro)
}

// try carries an action out in a dry run, until one host accepts it. So a mistake in the request is its error, not that of each host.
func (w World) try(tx *state.Tx, ro *model.RolloutRow, ids []string, canary string) error {
	trial := state.DryRun(tx.Before(), tx.Actor())
	if canary != "" {
		if !slices.Contains(ids, canary) {
			return model.Errorf(model.Invalid, "canary: that host is not selected: name one that is")
		}
		_, err := w.carryOut(trial, ro, canary)
		if isSkip(err) {
			return model.Errorf(model.Invalid, "canary: that host would be skipped, as %s: name another", err)
		}
		return err
	}
	var refused []error
	for _, id := range ids {
		switch _, err := w.carryOut(trial, ro, id); {
		case isSkip(err):
		case model.CodeOf(err) != model.Invalid && model.CodeOf(err) != model.NotFound:
			return nil
		default:
			refused = append(refused, err)
		}
		if len(refused) == maxRefused {
			break
		}
	}
	if len(refused) == 0 {
		return nil
	}
	return model.Errorf(model.Invalid, "%s", refused[0])
}

// preview carries an action out on the first hosts of a dry run. LeftOut counts the others.
func (w World) preview(tx *state.Tx, ro *model.RolloutRow, hosts []*model.HostRow) model.Plan {
	out, tried := model.Plan{Description: ro.Title}, 0
	for _, h := range hosts {
		name := environmentName(tx, h.EnvID()) + "/" + h.Name
		out.Selected = append(out.Selected, name)
		if tried == maxTried {
			out.LeftOut++
			continue
		}
		_, err := w.carryOut(tx, ro, h.ID)
		if isSkip(err) {
			out.Skipped = addToGroup(out.Skipped, err.Error(), name)
			continue
		}
		tried++
		if err != nil {
			out.Refused = addToGroup(out.Refused, err.Error(), name)
		} else {
			out.Count++
		}
	}
	out.Count += out.LeftOut
	return out
}

func addToGroup(groups []model.PlanGroup, reason, host string) []model.PlanGroup {
	i := slices.IndexFunc(groups, func(g model.PlanGroup) bool { return g.Reason == reason })
	if i < 0 {
		return append(groups, model.PlanGroup{Reason: reason, Hosts: []string{host}})
	}
	groups[i].Hosts = append(groups[i].Hosts, host)
	return groups
}

// describe returns the title of an action. It contains no value of a setting. Error: Invalid (the action is unknown or lacks a field).
func describe(a *model.HostAction) (string, error) {
	k, ok := kinds()[a.Action]
	if !ok {
		return "", model.Errorf(model.Invalid, "action is %.40q: give one of %s", a.Action, strings.Join(slices.Sorted(maps.Keys(kinds())), ", "))
	}
	if k.verbs != nil && !slices.Contains(k.verbs, a.Verb) {
		return "", model.Errorf(model.Invalid, "verb is %.40q: give one of %s", a.Verb, strings.Join(k.verbs, ", "))
	}
	var labels, pairs []string
	for _, key := range slices.Sorted(maps.Keys(a.Labels)) {
		if value := a.Labels[key]; value != nil {
			labels = append(labels, key+"="+*value)
		} else {
			labels = append(labels, key+"-")
		}
	}
	for _, field := range [][2]string{
		{"application", a.Application}, {"key", a.Key}, {"environment", a.Environment}, {"labels", strings.Join(labels, ",")},
		{"handler", a.Handler}, {"name", a.Name}, {"verb", a.Verb}, {"for", a.For}, {"reason", a.Reason},
	} {
		placeholder := "{" + field[0] + "}"
		if field[1] == "" && strings.Contains(k.title, placeholder) {
			return "", model.Errorf(model.Invalid, "%s is missing: the action %s needs it", field[0], a.Action)
		}
		pairs = append(pairs, placeholder, field[1])
	}
	title := strings.NewReplacer(pairs...).Replace(k.title)
	if a.Resource != "" {
		title += ": " + a.Resource
	}
	return model.PlainText(title), nil
}

// validate checks what does not depend on a host. Error: Invalid.
func validate(r state.Reader, orgID string, a *model.HostAction) error {
	switch {
	case len(model.ToJSON(a)) > maxActionBytes:
		return model.Errorf(model.Invalid, "the action is larger than %d bytes: set large values on the environment or a host group", maxActionBytes)
	case a.Action == "set" && len(a.Value) == 0:
		return model.Errorf(model.Invalid, "value is missing: the action set needs it")
	case slices.ContainsFunc(a.Settings, func(s model.Setting) bool { return s.Link != "" }):
		return model.Errorf(model.Invalid, "settings: links cannot be set on a selection: set them on the environment or a host group")
	}
	origin := model.Origin{Application: a.Application}
	if a.Resource != "" {
		var err error
		if origin, err = orchestrate.ParseResource(a.Resource); err != nil {
			return err
		}
	}
	if origin.Application == "" {
		return nil
	}
	app, err := lookup.ByName[model.ApplicationRow](r, orgID, origin.Application)
	if err != nil {
		return model.Errorf(model.Invalid, "application %.80q does not exist: see muster application list", origin.Application)
	}
	if a.Resource != "" && app.Document.Resource(origin.Type, origin.Name) == nil {
		return model.Errorf(model.Invalid, "application %q has no resource %.200q", app.Name, origin.Type+"/"+origin.Name)
	}
	return nil
}
