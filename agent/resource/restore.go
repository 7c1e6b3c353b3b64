package resource

import (
	"context"
	"encoding/json"
	"io"
	"slices"
)

// Restorer is a resource type that can return a resource to the state it had before an application managed it. The
// agent asks for that when it releases the resource, that is, when no application declares it any more. Resources of
// other types stay on the machine.
//
// Neither method changes anything, and both may run concurrently with other calls for the same id.
type Restorer interface {
	// Record describes a resource before want is applied to it.
	Record(ctx context.Context, id string, want json.RawMessage, copies Copies) (Original, error)
	// Restore plans what happens to a resource that no application declares any more. If the plan is interrupted, it is
	// made again.
	Restore(ctx context.Context, id string, r Release) (Plan, error)
}

// Merger is a Restorer whose resource may cover more of the machine after an edit.
type Merger interface {
	// MergeOriginals returns recorded, plus the parts that only current has. Both are results of Record.
	MergeOriginals(recorded, current Original) (Original, error)
}

// Migrator is a resource type whose new version may convert data, so that the old version must not return.
type Migrator interface {
	// MayMigrate reports whether applying want would start other code on the resource's data.
	MayMigrate(id string, want json.RawMessage) bool
}

// Aliaser is a resource type in which a resource may have several ids. Paths of one resource have the same last part.
type Aliaser interface {
	// Canonical returns the same string for all ids of a resource. It returns id if the machine cannot tell.
	Canonical(ctx context.Context, id string) string
}

// Claimer is a resource type that keeps notes even about resources that it doesn't have to change, such as who owns a
// file, or which resource declares an SSH key.
type Claimer interface {
	// Claim is called in place of Apply for a resource that is already in the desired state.
	Claim(ctx context.Context, id string, want json.RawMessage) error
}

// Copies stores the original contents of resources.
type Copies interface {
	// Keep stores content and returns its SHA-256.
	Keep(content io.Reader) (digest string, err error)
	// Copy returns the content that Keep stored under digest.
	Copy(digest string) ([]byte, error)
}

// Original is a resource as the agent found it. It never leaves the machine.
type Original struct {
	Exists bool            `json:"exists,omitempty"`
	State  json.RawMessage `json:"state,omitempty"` // in a format of the resource type
	Copy   string          `json:"copy,omitempty"`  // digest from Copies.Keep
	Dir    string          `json:"dir,omitempty"`   // a directory that Apply creates with its parents if it is missing
}

// Found returns the Original for an existing resource, with state encoded as JSON.
func Found(state any) (Original, error) {
	data, err := json.Marshal(state)
	return Original{Exists: true, State: data}, err
}

// Decode decodes the state that was passed to Found. It does nothing if there is none.
func (o Original) Decode(state any) error {
	if len(o.State) == 0 {
		return nil
	}

	return json.Unmarshal(o.State, state)
}

// History is what the agent knows about the origin of a resource.
type History struct {
	Original
	// Added says that the resource did not exist when its first change started. If Exists is set too, an earlier step of
	// that change created it, for example by installing a package.
	Added bool `json:"added,omitempty"`
	// LeftBehind says that a release has once kept the resource, because it was still in use.
	LeftBehind bool `json:"leftBehind,omitempty"`
	// Packages lists the packages whose installation made the resource. If one transaction has installed several, any of
	// them may have.
	Packages []string `json:"packages,omitempty"`
	// Stated lists the attributes that applications have declared. (words:allow)
	Stated []string `json:"stated,omitempty"`
}

// Declares reports whether an application has declared the attribute.
func (h History) Declares(attribute string) bool { return slices.Contains(h.Stated, attribute) }

// Release asks a Restorer to give up a resource that no application declares any more.
type Release struct {
	History      // zero if nothing was recorded, which requires Purge
	Purge   bool // also remove what was there before
	Stop    bool // only stop the resource; another Release follows when its files are restored
	Undo    bool // a risky change is being undone: History is from just before it
	Dropped bool // an edit has dropped the resource: access that it revoked stays revoked
	Copies  Copies
	Change  Change
	// Applied holds the attributes that were last applied, or nil if the resource is no longer watched. They may contain
	// resourcetype.SecretsMember.
	Applied json.RawMessage
}

// WasAbsent reports whether the resource was last declared with "ensure": "absent".
func (r Release) WasAbsent() bool {
	var applied struct{ Ensure string }
	return json.Unmarshal(r.Applied, &applied) == nil && applied.Ensure == Absent
}

// ShouldRecreate reports whether the release should recreate the resource: it existed originally, and the agent removed
// it because an application declared it absent.
func (r Release) ShouldRecreate() bool { return r.WasAbsent() && r.Exists && !r.Added && !r.Purge }

// UndoesRemoval reports whether a resource that is missing has to return, because the release rolls back the change
// that has removed it.
func (r Release) UndoesRemoval() bool { return r.Undo && r.Exists }

// LosesPackages reports whether the resource came with packages, and the change removes all of them.
func (r Release) LosesPackages(ctx context.Context) bool {
	return len(r.Packages) > 0 && !slices.ContainsFunc(r.Packages, func(id string) bool {
		return !r.Change.Effect(ctx, "packages", id).Gone()
	})
}

// Change tells a Restorer about the other steps of the change that releases a resource. It returns the same results in
// a dry run.
type Change interface {
	// Effect returns what the change does to a resource, or Stays if it does not release it.
	Effect(ctx context.Context, resourceType, id string) Effect
	// Unwanted lists the resources that the change removes unless they are still needed.
	Unwanted(resourceType string) []string
	// Removed lists the resources that the change removes, including those that go with others.
	Removed(ctx context.Context, resourceType string) []string
	// Recorded lists the resources that applications declare or have left behind.
	Recorded(resourceType string) []string
	// Wanted returns the value that a step of the change applies to an attribute, or "".
	Wanted(resourceType, id, attribute string) string
	// DeclaresMemberships reports whether an application declares a user's groups or a group's members, or did so
	// before the change.
	DeclaresMemberships(resourceType, id string) bool
	// Once calls compute the first time that a key is used in the change, and afterwards returns the same result.
	Once(key string, compute func() (any, error)) (any, error)
}

// Effect is what happens to a released resource.
type Effect string

// The effects.
const (
	Removed  Effect = "removed"
	Restored Effect = "restored"
	Stopped  Effect = "stopped"
	Stays    Effect = "stays"
	Missing  Effect = "absent" // it does not exist
)

// Gone reports whether the resource does not exist afterwards.
func (e Effect) Gone() bool { return e == Removed || e == Missing }

// Plan is the result of Restore.
type Plan struct {
	Effect Effect
	// Detail is a human-readable summary of what is restored, or of why the resource stays.
	Detail string
	// Also lists other resources of the type that are removed with this one.
	Also []string
	// Files lists the files that are deleted with the resource, so that their directories count as empty.
	Files []string
	// InUse says that the resource should be removed, but is still needed. The agent keeps its record.
	InUse bool
	// Running says that the resource keeps running, so that it must be restarted if its files change.
	Running bool
	// Lost describes what an Undo cannot bring back. It is empty if nothing is lost.
	Lost string
	// Do carries the plan out. It is nil if there is nothing to do.
	Do func(ctx context.Context) error
	// Want, unless it is nil, is the desired state with which a Batcher can remove the resource ahead of Do.
	Want json.RawMessage
	// Forget, unless it is nil, deletes the agent's notes after the release. Unlike Do, it doesn't count as a change.
	Forget func() error
}

// Unchanged returns the plan for a resource that is still in its original state, so that nothing has to be done.
func Unchanged() Plan { return Plan{Effect: Stays, Detail: "it was there before"} }

// Foreign returns the plan for a resource that was declared absent but exists. Somebody else created it, so it stays.
func Foreign() Plan { return Plan{Effect: Stays, Detail: "the agent did not make it"} }

// InUse returns the plan for a resource that is still needed.
func InUse(why string) Plan { return Plan{Effect: Stays, Detail: why, InUse: true} }

// Applying returns a Plan.Do that applies attributes.
func Applying(c Type, id string, want State) func(context.Context) error {
	return func(ctx context.Context) error {
		raw, err := json.Marshal(want)
		if err != nil {
			return err
		}

		_, err = c.Apply(ctx, id, raw)
		return err
	}
}
