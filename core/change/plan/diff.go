package plan

import (
	"bytes"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Transition takes a host from one target to another.
type Transition struct {
	View     revision.View // the view from which To was recorded
	Host     *model.HostRow
	From, To Target
	Options  model.ChangeOptions

	ByMachine bool // a machine's report has caused it, so it doesn't catch up on failed work
	// Finish is the failed work that it finishes even if the targets are the same.
	Finish model.FailedWork
	// Awaited has the IDs of the applications whose failed removal must wait, because they are on their way back.
	Awaited []string
}

// Diff plans the transition as one change. Applications are uninstalled first, and resources that both targets declare
// stay untouched. The change also finishes the earlier changes that have failed in an application that it touches.
func (t *Transition) Diff() Draft {
	t = t.withReturning()
	edited := t.editedParts()
	work := t.findUnfinished(edited)

	draft := Draft{Finishes: t.Finish}
	draft.join(t.withUnfinished(edited, work))
	draft = t.withSuccessorsFirst(draft)
	for _, change := range work.changes {
		draft.Retries = append(draft.Retries, change.ID)
	}

	// Only a change can record that failed work is finished.
	hasResult := len(draft.Retries)+len(draft.Installs)+len(draft.Removals) > 0
	if len(draft.Tasks) == 0 && hasResult && !t.Finish.IsZero() {
		draft.Description = nothingLeft
		draft.Tasks = EmptyDraft(nothingLeft).Tasks
	}

	return draft
}

// editedParts plans the applications that the host loses, and those for which the difference between the targets
// causes tasks.
func (t *Transition) editedParts() (parts []part) {
	for _, appID := range slices.Backward(t.Removed()) {
		parts = append(parts, part{appID, t.uninstall(t.newRemoval(appID))})
	}

	for _, in := range t.To {
		if t.isUntouched(in) {
			continue
		}

		if draft := t.sharedDraft(in); len(draft.Tasks) > 0 {
			parts = append(parts, part{in.AppID, draft})
		}
	}

	return parts
}

// Removed returns the IDs of the applications that the host loses, in order.
func (t *Transition) Removed() (appIDs []string) {
	for _, in := range t.From {
		if _, stays := t.To.find(in.AppID); !stays {
			appIDs = append(appIDs, in.AppID)
		}
	}

	return appIDs
}

// IsEmpty reports whether the transition certainly needs no task. It renders nothing. Targets can differ and still be
// equivalent, for example if a value has moved from one owner to another.
func (t *Transition) IsEmpty() bool {
	if !t.Finish.IsZero() || len(t.Options) > 0 || !t.From.HasSameApplications(t.To) {
		return false
	}

	return !slices.ContainsFunc(t.To, func(in TargetEntry) bool {
		if t.isUntouched(in) {
			return false
		}

		s := t.step(in)
		return s.isEdited() || s.isSwitched() || s.from.hasFailed() != in.hasFailed() || len(s.changedKeys()) > 0
	})
}

func (t *Transition) isUntouched(in TargetEntry) bool {
	_, hasOptions := t.Options[in.AppID]
	return !hasOptions && slices.Contains(t.From, in)
}

// installed returns the row of an application that To has.
func (t *Transition) installed(appID string) *model.InstallationRow {
	row, _ := state.Find[model.InstallationRow](t.View, model.InstallationOf(t.Host.ID, appID))
	return row
}

// arriving returns the IDs of the installations that only To has.
func (t *Transition) arriving() map[string]bool {
	ids := map[string]bool{}
	for _, in := range t.To {
		if _, ok := t.From.find(in.AppID); !ok {
			ids[t.installed(in.AppID).ID] = true
		}
	}

	return ids
}

func (t *Transition) load(appID, digest string) *recording {
	return loadRecording(t.View, t.Host, appID, digest)
}

// errFailedEarlier stands for the error of an expansion that had failed when it was recorded.
var errFailedEarlier = errors.New("the application could not be rendered")

// recordedPlanner returns a planner that renders a manifest instead of the view.
func (t *Transition) recordedPlanner(rec *recording, hasFailed bool) *planner {
	p := &planner{
		r:            t.View,
		next:         t.View,
		host:         t.Host,
		done:         map[string]int{},
		draft:        Draft{Contents: map[int][]byte{}},
		installation: rec.installation(),
		recording:    rec,
		unexpanded:   rec.app,
	}
	if hasFailed {
		p.app = rec.app.Unexpanded()
		p.failed = errFailedEarlier
	} else {
		p.app, p.failed = rec.expansion(t.View)
	}

	p.appliedUnknown = p.failed != nil
	return p
}

// draft plans one installation of To. The draft has no tasks if nothing changes.
func (t *Transition) draft(in TargetEntry) Draft {
	if _, wasSent := t.From.find(in.AppID); !wasSent {
		return Install(t.View, t.installed(in.AppID))
	}

	return t.step(in).draft()
}

// step is the part of a transition for one application that both targets have.
type step struct {
	*Transition
	from, to     TargetEntry
	old, current *recording
	options      model.InstallationOptions
	finishing    *unfinishedWork // see planner.finishing
}

func (t *Transition) step(to TargetEntry) step {
	from, _ := t.From.find(to.AppID)
	return step{
		Transition: t,
		from:       from,
		to:         to,
		old:        t.load(to.AppID, from.Manifest),
		current:    t.load(to.AppID, to.Manifest),
		options:    t.Options[to.AppID],
	}
}

func (s step) isEdited() bool {
	type key struct{ old, current string }
	return s.old.App != s.current.App && state.Cached(s.View, key{s.old.App, s.current.App},
		func() bool { return !revision.IsSame(s.View, s.old.app, s.current.app) })
}

func (s step) isSwitched() bool { return !reflect.DeepEqual(s.old.Services, s.current.Services) }

func (s step) draft() Draft {
	keys := s.changedKeys()
	isEdited := s.options.Force || s.isEdited()
	isSame := len(keys) == 0 && !isEdited && !s.isSwitched() && s.from.hasFailed() == s.to.hasFailed()
	if isSame && s.finishing == nil {
		return Draft{}
	}

	e := edit{
		before:    s.recordedPlanner(s.old, s.from.hasFailed()),
		after:     newPlanner(s.View, s.installed(s.to.AppID)),
		keys:      keys,
		force:     len(s.options.ForcedKeys) > 0,
		all:       s.options.Force,
		byMachine: s.ByMachine,
	}
	e.after.arriving = s.arriving()
	e.after.finishing = s.finishing

	// If the installation was canceled or deleted, no failure lists the resources that its handlers need.
	isDue := !s.ByMachine && !s.from.hasFailed() && isInstallationDue(s.View, s.Host.ID, s.to.AppID)
	if isDue && !e.after.reachedMachine() && len(e.after.failedTasks()) == 0 {
		return Install(s.View, e.after.installation)
	}

	app := s.current.app
	if app.Document.Behavior.HandlersRestart && s.changesOnlySettings() && e.after.failed == nil {
		return e.settingsDraft()
	}

	switch {
	case !isEdited && s.isSwitched():
		e.description = "Start or stop services of application " + app.Name
	case isEdited || len(keys) == 0:
		e.description = "Apply application " + app.Name
	case s.ByMachine:
		what, names := s.describeReport()
		e.description = "Reconfigure application " + app.Name + ": " + what + " changed (" + names + ")"
	default:
		e.description = "Reconfigure application " + app.Name + ": " + strings.Join(keys, ", ") + " changed"
	}

	return e.draft()
}

// changesOnlySettings reports whether nothing but settings may differ. A new default acts like a setting.
func (s step) changesOnlySettings() bool {
	return !s.options.Force && !s.isSwitched() && (!s.isEdited() || differsOnlyInDefaults(s.old.app, s.current.app))
}

// changedKeys returns the sorted keys whose handlers are due, and whose readers have to be compared.
func (s step) changedKeys() []string {
	keys := model.Union(s.options.ForcedKeys, s.options.NewKeys, s.current.keysChangedSince(s.View, s.old))

	// Nothing has reached the machine since the expansion began to fail.
	if s.from.Fallback != "" && !s.to.hasFailed() {
		keys = model.Union(keys, s.current.keysChangedSince(s.View, s.load(s.to.AppID, s.from.Fallback)))
	}

	return keys
}

// keysChangedSince returns the keys whose values differ from an earlier manifest. That manifest has no value for a
// key that its application didn't use, so such a key differs only if it has a new default that applies.
func (rec *recording) keysChangedSince(r state.Reader, old *recording) (changed []string) {
	from := old.chain(r)
	to := rec.chain(r)
	keys := slices.AppendSeq(slices.Collect(maps.Keys(old.Settings)), maps.Keys(rec.Settings))
	if old.App != rec.App {
		keys = slices.Concat(from.Keys(r), to.Keys(r))
	}

	for _, key := range model.Union(keys) {
		_, isSet := rec.Settings[key]
		isComparable := rec.usage(r).uses(key) && (!isSet || old.usage(r).uses(key))
		if isComparable && resolve.Fingerprint(r, from, key) != resolve.Fingerprint(r, to, key) {
			changed = append(changed, key)
		}
	}

	if len(rec.factsChangedSince(r, old)) > 0 {
		changed = append(changed, FactsVariable)
	}

	return changed
}

// factsChangedSince returns the sorted names of the facts that differ from an earlier manifest, if both read them.
func (rec *recording) factsChangedSince(r state.Reader, old *recording) []string {
	names := model.Union(slices.Collect(maps.Keys(old.Facts)), slices.Collect(maps.Keys(rec.Facts)))
	return slices.DeleteFunc(names, func(name string) bool {
		return bytes.Equal(old.Facts[name], rec.Facts[name]) ||
			!old.usage(r).readsFact(name) || !rec.usage(r).readsFact(name)
	})
}

// Options returns the options that the scope's write has for a transition from a host's baseline.
func (s *Scope) Options(t *Transition) (all model.ChangeOptions) {
	followers := t.followersOfNewApplications()
	for _, sent := range t.From {
		var options model.InstallationOptions
		if in, stays := t.To.find(sent.AppID); !stays {
			id := model.InstallationID(t.Host.ID, sent.AppID)
			options.Purge = slices.Contains(s.Delta.Purged, id)
			options.SkipHandlers = slices.Contains(s.Delta.SkipHandlers, id)
		} else if !s.Delta.Unsent {
			options.Force = slices.Contains(s.Delta.ForcedApps, in.AppID) || isFollower(t.View, followers, in.AppID)
			if in != sent || len(s.Delta.ForcedKeys) > 0 {
				options.ForcedKeys, options.NewKeys = s.keyOptions(t.step(in))
			}
		}

		all = all.With(sent.AppID, options)
	}

	return all
}

// keyOptions returns the written keys that count as changed for an installation, whatever their values are.
func (s *Scope) keyOptions(st step) (forced, added []string) {
	installed := st.installed(st.to.AppID)
	for _, written := range s.places {
		switch key := written.Key; {
		case !st.current.usage(st.View).uses(key):
		case s.isForcedKey(st.View, installed, key):
			forced = append(forced, key)
		case !st.old.usage(st.View).uses(key) && isWithin(written.Owner, installed, st.View):
			added = append(added, key)
		}
	}

	return forced, added
}

// describeReport says whether a machine's report has changed "facts" or "properties", and names the first few.
func (s step) describeReport() (what, names string) {
	what = "properties"
	changed := s.current.factsChangedSince(s.View, s.old)
	if len(changed) > 0 {
		what = "facts"
	}

	changed = append(changed, slices.DeleteFunc(s.changedKeys(), func(key string) bool { return key == FactsVariable })...)
	return what, model.FirstNames(changed, maxNamed)
}

// differsOnlyInDefaults reports whether two versions of an application differ in nothing but their parameters.
func differsOnlyInDefaults(old, cur *model.ApplicationRow) bool {
	if hasSameParameters(old, cur) {
		return false
	}

	// Comparing the passwords would confirm a guess.
	if old.Stamp != cur.Stamp && cur.Document.HasLiteralPassword() {
		return false
	}

	doc := cur.Document
	doc.Parameters = old.Document.Parameters
	return maps.Equal(old.Files, cur.Files) && maps.Equal(old.Manifests, cur.Manifests) &&
		reflect.DeepEqual(old.Document, doc)
}

// hasSameParameters reports whether two versions of an application have the same parameters. Secret defaults are not
// compared if the stamps differ.
func hasSameParameters(old, cur *model.ApplicationRow) bool {
	return old.Stamp == cur.Stamp && reflect.DeepEqual(old.Document.Parameters, cur.Document.Parameters)
}
