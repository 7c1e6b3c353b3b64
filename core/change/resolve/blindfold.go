package resolve

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// MayKnow reports whether someone may learn the values of an owner's secrets.
type MayKnow func(r state.Reader, owner model.Owner) bool

// blindfold keeps secrets out of a transaction that proposes an edit. Its author chooses what the templates do, so any
// result of planning with a real value, including its size and duration, could reveal that value. The planner therefore
// gets masks, and the transaction can no longer commit. See DESIGN.md.
type blindfold struct {
	author, viewer MayKnow
	parameters     func() map[string]*model.Secrecy // from before the transaction, which could remove a mark

	isWorn, hasHidden atomic.Bool
}

// ErrBlindfolded means that a transaction cannot commit, because it has planned with masks in place of secrets. If it
// has passed the access check, run it again for a viewer who may know all secrets.
var ErrBlindfolded = errors.New("the transaction has planned with masks in place of secrets")

// PrepareBlindfold says whose secrets a transaction may use once WearBlindfold is called. author has written the edit,
// and viewer receives its result. They differ when someone reviews a stored request.
func PrepareBlindfold(tx *state.Tx, orgID string, author, viewer MayKnow) {
	tx.Attach(&blindfold{author: author, viewer: viewer, parameters: NewMarks(tx.Before(), orgID).parameters})
}

// RemoveBlindfold undoes PrepareBlindfold. The caller must discard whatever the transaction has planned with masks.
func RemoveBlindfold(tx *state.Tx) { tx.Attach(nil) }

// WearBlindfold makes a prepared blindfold take effect, in the transaction and in all dry runs that start from it.
func WearBlindfold(tx *state.Tx) {
	if b, ok := state.Attached(tx).(*blindfold); ok {
		b.isWorn.Store(true)
	}
}

// CheckCommittable returns ErrBlindfolded if a blindfold has hidden a secret from the transaction.
func CheckCommittable(tx *state.Tx) error {
	if b := wornBlindfold(tx); b != nil && b.hasHidden.Load() {
		return ErrBlindfolded
	}

	return nil
}

// IsBlindfolded reports whether r belongs to an edit in which secrets may resolve to something other than their values.
func IsBlindfolded(r state.Reader) bool { return wornBlindfold(r) != nil }

// wornBlindfold returns the blindfold that is in effect for a reader, or nil.
func wornBlindfold(r state.Reader) *blindfold {
	if b, ok := state.Attached(r).(*blindfold); ok && b.isWorn.Load() {
		return b
	}

	return nil
}

// IsHiddenFromAuthor reports whether r belongs to an edit whose author must not learn the secrets of an owner.
func IsHiddenFromAuthor(r state.Reader, owner model.Owner) bool {
	b := wornBlindfold(r)
	return b != nil && !b.author(r, owner)
}

// IsHiddenFromViewer reports whether r belongs to an edit whose result must not depend on the secrets of an owner.
func IsHiddenFromViewer(r state.Reader, owner model.Owner) bool {
	b := wornBlindfold(r)
	return b != nil && !b.viewer(r, owner)
}

// HiddenSecrecy returns the parts of a setting's value with which the author of an edit could be guessing a secret that
// they must not learn, or nil if there are none. schema is the schema that the author has sent.
//
// The setting does not have to be secret now, or to exist. An environment that waits for a promotion may still have it.
func HiddenSecrecy(r state.Reader, owner model.Owner, key string, schema []byte) *model.Secrecy {
	if !IsHiddenFromAuthor(r, owner) {
		return nil
	}

	secrecy := model.ParseSecrecy(schema).Or(wornBlindfold(r).parameters()[owner.BaseKey(key)])
	for _, version := range revision.Versions(state.Committed(r), owner.OrgID) {
		ownerIDs := []string{owner.ID}
		if owner.Level == model.LevelRole { // the settings of a host's roles are compared with each other
			ownerIDs = state.Keys[model.RoleRow](version, model.ObjectsOf(owner.OrgID))
		}

		for _, id := range ownerIDs {
			if row, ok := state.Get[model.SettingRow](version, model.SettingKey(id, key)); ok {
				secrecy = secrecy.Or(model.ParseSecrecy(row.Schema))
			}
		}
	}

	return secrecy
}

// NewStamp returns the stamp that follows old. See model.SettingRow.Stamp.
func NewStamp(tx *state.Tx, old string) string {
	if tx.IsDryRun() {
		return CommittedStamp(old) + "+" + model.NewID()
	}

	return model.NewID()
}

// CommittedStamp returns the stamp that a row had before a dry run. Unlike the new stamp, it is the same in every run.
func CommittedStamp(stamp string) string {
	committed, _, _ := strings.Cut(stamp, "+")
	return committed
}

// Blindfolded returns a setting of an application on a host with masks in place of the secrets that a blindfold hides,
// and whether it has any. Everything that renders or compares a value for a plan must get it from here.
func (c Chain) Blindfolded(r state.Reader, setting Effective) (_ Effective, isHidden bool) {
	b := wornBlindfold(r)

	// A value with references can have real secrets next to a withheld one.
	isMasked := setting.IsWithheld && setting.composed == nil
	if b == nil || isMasked || len(c.Owners) == 0 || c.Owners[0].Level != model.LevelContext {
		return setting, false
	}

	// The templates of an expanded application can test whether an optional secret is set.
	if c.Template() != nil && string(setting.Value) == `""` {
		return setting, false
	}

	marked := Marks{r, b.parameters}
	secrecy := marked.Secrecy(c, setting.Key)
	sources := marked.sourcesOfParts(c, setting)
	if sources == nil {
		sources = []model.Source{c.sourceOf(setting, secrecy)}
	}

	isUnknown := func(source model.Source) bool { return source.Secret && !b.viewer(r, source.Owner) }
	if !slices.ContainsFunc(sources, isUnknown) {
		return setting, false
	}

	b.hasHidden.Store(true)
	setting.Value = secrecy.Mask(setting.Value)
	return setting, true
}

// Fingerprint returns a string that differs whenever the effective value may differ. For a property, that is the value
// as JSON. It returns "" if the key has no value.
func Fingerprint(r state.Reader, c Chain, key string) string {
	e, _ := c.Get(r, key)
	if e.Problem() != nil {
		return e.Problem().Error()
	}

	// All masks are equal, so a hidden secret counts as changed if it comes from another write.
	if masked, isHidden := c.Blindfolded(r, e); isHidden {
		return string(masked.Value) + e.Version + e.Stamp
	}

	return string(e.Value) + e.Stamp
}
