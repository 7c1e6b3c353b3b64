package plan

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// sharedExpansion is like Expansion, for an installation whose manifest has a digest. Within a transaction, it resolves
// the settings only for the first host with that manifest.
func sharedExpansion(
	view revision.View, installed *model.InstallationRow, chain resolve.Chain, digest string,
) (*model.ApplicationRow, error) {
	type key struct{ manifest string }
	if expanded, ok := state.TxCache(view).Get(key{digest}).(*model.ApplicationRow); ok {
		host, _ := state.Get[model.HostRow](view, installed.HostID) // the chain has found it
		return checkExpansion(view, host, expanded, chain)
	}

	expanded, err := Expansion(view, installed)
	if err == nil {
		state.TxCache(view).Put(key{digest}, expanded, expansion{app: expanded}.size())
	}

	return expanded, err
}

// draftKey is the cache key of a cachedDraft.
type draftKey struct {
	from, to  TargetEntry
	others    string // the shapes of all applications of the host, and which of them arrive
	options   string
	byMachine bool
}

// cachedDraft is a draft that hosts share.
type cachedDraft struct {
	Draft
	secrets []model.SecretRef // it is only valid for the hosts that all of these reach
	cost    freemarker.Cost
}

// sharedDraft is like draft, but renders only once for all hosts that take the same step. The result must not be
// modified.
func (t *Transition) sharedDraft(in TargetEntry) Draft {
	if !t.mayShare(in) {
		return t.draft(in)
	}

	key := t.draftKey(in)
	costs := costsOf(t.View, t.Host.ID)
	cache := state.NodeCache(t.View)
	if cached, ok := cache.Get(key).(*cachedDraft); ok && t.receives(cached.secrets) && costs.check(in.AppID) == nil {
		costs.note(in.AppID, cached.cost)
		return cached.clone()
	}

	draft := t.draft(in)

	// An error may name the host, and a file with Inputs has read the clock.
	isUnique := func(task model.Task) bool { return task.Fail != "" || (task.Inputs != "" && !task.Once) }
	if draft.rendersOthers || slices.ContainsFunc(draft.Tasks, isUnique) {
		return draft
	}

	secrets := slices.Concat(t.secretsOf(key.from), t.secretsOf(in))
	if t.receives(secrets) {
		// Size assumes that contents are compressed to a third.
		cache.Put(key, &cachedDraft{draft.clone(), secrets, costs.byApp[in.AppID]}, 3*draft.Size())
	}

	return draft
}

// mayShare reports whether the draft for an installation depends only on its draftKey, and not on the host's history.
func (t *Transition) mayShare(in TargetEntry) bool {
	if resolve.IsBlindfolded(t.View) || slices.ContainsFunc(slices.Concat(t.From, t.To), TargetEntry.hasFailed) {
		return false
	}

	if state.MustDecode[manifest](t.View, t.Host.OrgID, in.Manifest).Host != (resolve.HostAttributes{}) {
		return false
	}

	// A result that arrives meanwhile can only end a change, so the open changes are read untracked.
	_, isBehind := state.Get[model.NotAppliedRow](t.View, t.Host.ID)
	return !isBehind && !state.Any[model.Change](t.View, model.FailedChangesOf(t.Host.ID)) &&
		!state.Any[model.Change](revision.Untracked(t.View), model.OpenChangesOf(t.Host.ID))
}

func (t *Transition) draftKey(in TargetEntry) draftKey {
	var others strings.Builder
	for _, other := range t.To {
		others.WriteString(other.Shape)
		if _, ok := t.From.find(other.AppID); !ok {
			others.WriteByte('+')
		}
	}

	from, _ := t.From.find(in.AppID)
	options := string(model.ToJSON(t.Options[in.AppID]))
	return draftKey{from: from, to: in, others: others.String(), options: options, byMachine: t.ByMachine}
}

// secretsOf returns the secrets that the manifest of an installation has. in may be the zero value.
func (t *Transition) secretsOf(in TargetEntry) (secrets []model.SecretRef) {
	if in.Manifest == "" {
		return nil
	}

	rec := t.load(in.AppID, in.Manifest)
	secrets = rec.chain(t.View).RecordedSecrets(t.View)
	if slices.ContainsFunc(rec.app.Document.Users, func(user model.UserResource) bool { return user.Password != "" }) {
		secrets = append(secrets, passwordsOf(rec.app))
	}

	return secrets
}

// receives reports whether all of some secrets reach the host.
func (t *Transition) receives(secrets []model.SecretRef) bool {
	to := resolve.Destination{EnvID: t.Host.EnvID(), HostID: t.Host.ID}
	return !slices.ContainsFunc(secrets, func(secret model.SecretRef) bool { return !resolve.Reaches(t.View, secret, to) })
}

// clone returns a copy of the draft to which tasks can be added.
func (d *Draft) clone() Draft {
	copied := Draft{Description: d.Description}
	copied.append(*d, func(*model.Task) bool { return true })
	return copied
}
