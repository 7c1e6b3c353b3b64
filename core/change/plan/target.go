package plan

import (
	"maps"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Target is what a host is planned to have: a manifest for each application, in the order in which they are applied.
// It is stored as content. A loaded target is shared, and must not be modified.
type Target []TargetEntry

// TargetEntry is one application of a Target.
type TargetEntry struct {
	AppID    string `json:"appId"`
	Manifest string `json:"manifest"` // its digest
	// Shape identifies the resources that the application declares. It is empty if the expansion has failed.
	Shape string `json:"shape,omitempty"`
	// Fallback is, after a failed expansion, the digest of the last manifest that was sent and could be expanded, if any.
	Fallback string `json:"fallback,omitempty"`
}

func (in TargetEntry) hasFailed() bool { return in.Shape == "" }

// working returns the digest of the manifest whose resources the machine has, or "".
func (in TargetEntry) working() string {
	if in.hasFailed() {
		return in.Fallback
	}

	return in.Manifest
}

// find returns the installation of an application, or the zero value and false.
func (t Target) find(appID string) (TargetEntry, bool) {
	return slicesx.Find(t, func(in TargetEntry) bool { return in.AppID == appID })
}

// HasSameApplications reports whether two targets have the same applications in the same order.
func (t Target) HasSameApplications(other Target) bool {
	return slices.EqualFunc(t, other, func(a, b TargetEntry) bool { return a.AppID == b.AppID })
}

// Store stores the target, and returns its digest.
func (t Target) Store(tx *state.Tx, orgID string) (string, error) {
	return state.PutList(tx, orgID, model.ToJSON(t))
}

// LoadTarget returns the target that is stored under a digest.
func LoadTarget(r state.Reader, orgID, digest string) Target {
	return *state.MustDecode[Target](r, orgID, digest)
}

// TargetOf returns what a host was last planned to have, or false if nothing was planned for its machine.
func TargetOf(r state.Reader, hostID string) (Target, bool) {
	counter, ok := state.Get[model.ChangeCounter](r, hostID)
	if !ok || counter.Target == "" {
		return nil, false
	}

	return LoadTarget(r, counter.OrgID, counter.Target), true
}

// NewTarget returns the target of a view, and stores its manifests.
func NewTarget(tx *state.Tx, view revision.View) (Target, error) {
	return (&Scope{}).Retarget(tx, view, nil, nil)
}

// Retarget returns the target of a view, and stores its manifests. It keeps the installations of the previous target
// that are outside the scope, unless they have yet to be sent because they differ from the baseline.
func (s *Scope) Retarget(tx *state.Tx, view revision.View, baseline, previous Target) (Target, error) {
	installations := InstallationsByPosition(view, view.HostID())
	target := make(Target, len(installations))
	for i, installed := range installations {
		sent, _ := baseline.find(installed.AppID)
		if kept, ok := previous.find(installed.AppID); ok && kept == sent && !s.covers(view, installed) {
			target[i] = kept
			continue
		}

		in, err := record(tx, view, installed)
		if err != nil {
			return nil, err
		}

		if in.hasFailed() {
			in.Fallback = sent.working()
		}

		target[i] = in
	}

	return target, nil
}

// covers reports whether the scope may have changed the inputs of an installation. It doesn't ask who owns a written
// setting, because the host may just have left that owner.
func (s *Scope) covers(view revision.View, installed *model.InstallationRow) bool {
	if slices.Contains(s.editedApps(), installed.AppID) {
		return true
	}

	// The overrides of the host's services may differ, or its other applications.
	if _, isListed := slices.BinarySearch(s.Delta.HostIDs, installed.HostID); isListed {
		return true
	}

	app, _ := state.Get[model.ApplicationRow](view, installed.AppID)
	mayLoseFollower := len(app.Document.FollowedBy) > 0 && len(s.Delta.AppIDs) > 0
	return mayLoseFollower ||
		slices.ContainsFunc(s.places, func(written revision.Place) bool { return usageOf(view, app).uses(written.Key) })
}

// record stores the manifest of an installation in a view.
func record(tx *state.Tx, view revision.View, installed *model.InstallationRow) (TargetEntry, error) {
	chain := resolve.ListedChain(view, lookup.OwnerOf(installed))
	m, err := newManifest(tx, view, installed, chain)
	if err != nil {
		return TargetEntry{}, err
	}

	digest, err := state.PutList(tx, installed.OrgID, model.ToJSON(m))
	if err != nil {
		return TargetEntry{}, err
	}

	in := TargetEntry{AppID: installed.AppID, Manifest: digest}
	if expanded, err := sharedExpansion(view, installed, chain, digest); err == nil {
		in.Shape = shapeOf(view, expanded, m)
	}

	return in, nil
}

// shapeOf returns the value of TargetEntry.Shape for a manifest and its expansion.
func shapeOf(r state.Reader, expanded *model.ApplicationRow, m *manifest) string {
	type key struct{ expanded *model.ApplicationRow }
	shape := m.App
	if !expanded.Document.Behavior.Literal {
		digest, ok := state.NodeCache(r).Get(key{expanded}).(string)
		if !ok {
			document := model.ToJSON(expanded.Document)
			digest = state.Digest(document)
			state.NodeCache(r).Put(key{expanded}, digest, 2*len(document)+expansion{app: expanded}.size())
		}

		shape += digest
	}

	// The garbage collector would take a whole digest for a reference.
	return state.Digest(append([]byte(shape), model.ToJSON(m.Services)...))[:32]
}

// Rebase returns the baseline after a write that sends nothing, and that has moved a host from the target previous to
// target. The write counts as sent, except where an unsent change was going to deliver something else.
func Rebase(tx *state.Tx, orgID string, baseline, previous, target Target) (Target, error) {
	baseline = slices.Clone(baseline)
	for i, sent := range baseline {
		old, wasPlanned := previous.find(sent.AppID)
		current, isPlanned := target.find(sent.AppID)
		if !wasPlanned || !isPlanned || old == current {
			continue
		}

		if sent == old {
			baseline[i] = current
			continue
		}

		load := func(in TargetEntry) *manifest { return state.MustDecode[manifest](tx, orgID, in.Manifest) }
		digest, err := state.PutList(tx, orgID, model.ToJSON(load(sent).rebased(load(old), load(current))))
		if err != nil {
			return nil, err
		}

		baseline[i].Manifest = digest
	}

	return baseline, nil
}

// rebased returns a copy of m that has the inputs of current wherever m agrees with old.
func (m *manifest) rebased(old, current *manifest) *manifest {
	out := *m
	out.Host = current.Host
	if m.App == old.App {
		out.App = current.App
	} else if current.Host == (resolve.HostAttributes{}) { // only the version that was sent reads it
		out.Host = m.Host
	}

	out.Settings = rebasedMap(m.Settings, old.Settings, current.Settings)
	out.Facts = rebasedMap(m.Facts, old.Facts, current.Facts)

	// A value that stays must keep its mark.
	out.Marks = variables{}
	maps.Copy(out.Marks, m.Marks)
	for key, schema := range current.Marks {
		out.Marks[key] = model.ParseSecrecy(schema).Or(model.ParseSecrecy(m.Marks[key])).Schema()
	}

	return &out
}

// rebasedMap returns a copy of sent that equals current in each key in which sent equals old.
func rebasedMap[V any](sent, old, current map[string]V) map[string]V {
	out := map[string]V{}
	for key, value := range current {
		if reflect.DeepEqual(sent[key], old[key]) {
			out[key] = value
		}
	}

	for key, value := range sent {
		if !reflect.DeepEqual(value, old[key]) {
			out[key] = value
		}
	}

	return out
}

// lastWorking returns the manifest whose resources a machine has while its application cannot be expanded, or nil.
func lastWorking(r state.Reader, installed *model.InstallationRow) *recording {
	target, _ := TargetOf(r, installed.HostID)
	in, _ := target.find(installed.AppID)
	host, ok := state.Get[model.HostRow](r, installed.HostID)
	if !ok || in.working() == "" {
		return nil
	}

	return loadRecording(r, host, in.AppID, in.working())
}

// lastExpansion returns the last successful expansion of an installation, with the name and drift rule that its
// application has now. If there is none, it returns failed, which declares nothing.
func lastExpansion(
	r state.Reader, installed *model.InstallationRow, failed *model.ApplicationRow,
) *model.ApplicationRow {
	rec := lastWorking(r, installed)
	if rec == nil {
		return failed
	}

	expanded, err := rec.expansion(r)
	if err != nil {
		return failed
	}

	last := *expanded
	last.Name = failed.Name
	last.Document.Name = failed.Document.Name
	last.Document.DriftRule = failed.Document.DriftRule
	return &last
}
