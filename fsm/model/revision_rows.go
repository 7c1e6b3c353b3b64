package model

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-hq/muster/internal/slicesx"
)

// RevisionRow records one change of an organization's desired state. Its number is its position in the log
// RevisionLogOf, so that concurrent writes share no counter.
type RevisionRow struct {
	ID      string         `json:"id"`
	OrgID   string         `json:"orgId"`
	Created time.Time      `json:"created"`
	Actor   string         `json:"actor,omitempty"`
	People  []string       `json:"people,omitempty"` // IDs of the users behind Actor
	Title   string         `json:"title"`            // says what changed, without values
	Source  RevisionSource `json:"source,omitzero"`
	Cause   Cause          `json:"cause,omitzero"`
	Edit    Edit           `json:"edit,omitzero"`
	// Before and After are the digests of the changed rows (state.RowSet). They are empty for an action on a selection,
	// which writes each host's rows in its turn.
	Before string `json:"before,omitempty"`
	After  string `json:"after,omitempty"`
	// FormerApps has the IDs of the applications that it has deleted or renamed, by their earlier names.
	FormerApps map[string]string `json:"formerApps,omitempty"`

	Rollout    string `json:"rollout,omitempty"`    // ID of the rollout that delivers it; "" if it changed no machine
	Canceled   bool   `json:"canceled,omitempty"`   // it was removed from the desired state before its release
	Reverts    string `json:"reverts,omitempty"`    // ID of the revision that it reverts
	RevertedBy string `json:"revertedBy,omitempty"` // ID of the revision that reverts it

	// Released is the time of its release. It is zero if that has not happened, or happened when it was created.
	Released time.Time `json:"released,omitzero"`
	// Withdraws is set if it takes canceled revisions off the hosts. Its earlier rows were then never released.
	Withdraws bool `json:"withdraws,omitempty"`

	// Waits is set if it reaches the environments with PromoteFrom only through a promotion.
	Waits   bool         `json:"waits,omitempty"`
	Options WriteOptions `json:"options,omitzero"` // of its request, for a later promotion

	// The remaining fields are empty for a revision of the main track.
	Track TrackID      `json:"track,omitempty"`
	Kind  RevisionKind `json:"kind,omitempty"`
	// Direct names the rows of a RevisionRevert that it has also written to the latest state, as "table/key".
	Direct    []string `json:"direct,omitempty"`
	Promotes  []string `json:"promotes,omitempty"`  // IDs of the revisions that a promotion delivers
	Remaining []string `json:"remaining,omitempty"` // IDs of the revisions that a promotion leaves waiting
	Undoes    []string `json:"undoes,omitempty"`    // IDs of all revisions that it reverts
	// Merged is, for a hotfix, when its site was applied from a commit that contains the hotfix's commit.
	Merged time.Time `json:"merged,omitzero"`
}

// EditsTrack reports whether the revision has changed the rows of its track instead of the latest state.
func (r *RevisionRow) EditsTrack() bool { return r.Kind != "" && r.Kind != RevisionDirect }

// RevisionSource says where a revision came from. All fields are optional.
type RevisionSource struct {
	Site    string `json:"site,omitempty"`    // name of the site that was applied
	Commit  string `json:"commit,omitempty"`  // Git commit of the site
	Author  string `json:"author,omitempty"`  // author of the commit
	Message string `json:"message,omitempty"` // why the change was made
}

// Table names the table of revisions.
func (*RevisionRow) Table() string { return "revision" }

// Key returns RevisionKey.
func (r *RevisionRow) Key() string { return RevisionKey(r.OrgID, r.ID) }

// Ranges lists the revision under its organization and in order of age, and among the undone revisions if it was
// canceled or reverted. It is also listed under each name in FormerApps.
func (r *RevisionRow) Ranges() []string {
	newestFirst := fmt.Sprintf("%016x%s", ^uint64(r.Created.UnixNano()), r.ID)
	ranges := []string{ObjectsOf(r.OrgID), RevisionsByAge(r.OrgID) + newestFirst}
	if r.Canceled || r.RevertedBy != "" {
		ranges = append(ranges, UndoneRevisionsOf(r.OrgID))
	}

	for _, name := range slices.Sorted(maps.Keys(r.FormerApps)) {
		ranges = append(ranges, RevisionsWithFormerApp(r.OrgID, name))
	}

	return ranges
}

// Parent returns the organization.
func (r *RevisionRow) Parent() (table, key string) { return "organization", r.OrgID }

// RevisionKey returns the key of a revision's row.
func RevisionKey(orgID, id string) string { return orgID + "/" + id }

// RevisionsByAge returns the prefix of the ranges that sort an organization's revisions, the newest first.
func RevisionsByAge(orgID string) string { return "age/" + orgID + "/" }

// UndoneRevisionsOf returns the range of an organization's canceled and reverted revisions.
func UndoneRevisionsOf(orgID string) string { return "undone/" + orgID }

// RevisionsWithFormerApp returns the range of the revisions that have a name in FormerApps.
func RevisionsWithFormerApp(orgID, name string) string { return "formerapp/" + orgID + "/" + name }

// Anchors remembers which organization, environments and host a link or selector named when a revision was recorded. It
// maps "table/ID" to the name at that time. Names are not versioned, so this lets an older row follow a rename. Only
// the rows inside a revision have anchors.
type Anchors map[string]string

// UnreleasedRow holds the revisions of a rollout that only some hosts have. While the rollout is open, the row hides
// them from all other hosts. After a cancel or a join, it keeps them for the hosts that are ahead.
type UnreleasedRow struct {
	OrgID     string    `json:"orgId"`
	Rollout   string    `json:"rollout"` // ID of the rollout
	Created   time.Time `json:"created"`
	Open      bool      `json:"open,omitempty"` // the latest state contains the revisions
	Revisions []string  `json:"revisions"`      // their IDs, the oldest first
	Before    string    `json:"before"`         // digest of the rows in the released state (state.RowSet)
	After     string    `json:"after"`          // digest of the rows with all the revisions
	// Replaces has the IDs of the canceled and joined rollouts that a host gives up in its turn.
	Replaces []string     `json:"replaces,omitempty"`
	Options  WriteOptions `json:"options,omitzero"`
	Route
}

// Table names the table of unreleased revisions.
func (*UnreleasedRow) Table() string { return "unreleased" }

// Key returns the key of the rollout.
func (u *UnreleasedRow) Key() string { return RolloutKey(u.OrgID, u.Rollout) }

// Ranges lists the row under its organization.
func (u *UnreleasedRow) Ranges() []string { return []string{ObjectsOf(u.OrgID)} }

// Parent returns the organization.
func (u *UnreleasedRow) Parent() (table, key string) { return "organization", u.OrgID }

// PositionRow says which unreleased revisions a host has. A host without the row has the released state.
type PositionRow struct {
	HostID string `json:"hostId"`
	// Ahead has the IDs of the rollouts in which the host has had its turn. An ID without an UnreleasedRow means nothing,
	// so a release does not have to write to its hosts.
	Ahead []string `json:"ahead"`
}

// Table names the table of positions.
func (*PositionRow) Table() string { return "position" }

// Key returns the host's ID.
func (p *PositionRow) Key() string { return p.HostID }

// Ranges lists the host under each of its rollouts.
func (p *PositionRow) Ranges() []string {
	return slicesx.Map(p.Ahead, AheadWith)
}

// Parent returns the host.
func (p *PositionRow) Parent() (table, key string) { return string(LevelHost), p.HostID }

// AheadWith returns the range of the positions that include a rollout.
func AheadWith(rolloutID string) string { return "ahead/" + rolloutID }

// Delta says where two views of the desired state may differ, so that planning doesn't have to compare everything.
type Delta struct {
	Settings []OwnerKeys `json:"settings,omitempty"` // keys whose value may differ at or below an owner
	AppIDs   []string    `json:"appIds,omitempty"`   // edited applications
	HostIDs  []string    `json:"hostIds,omitempty"`  // hosts whose roles, installations or overrides may differ
	Roles    bool        `json:"roles,omitempty"`    // a role differs, so any host may join or leave it
	// Readers has the IDs of the applications whose templates may read the keys in Settings. It is stored so that listing
	// hosts does not have to parse templates.
	Readers []string `json:"readers,omitempty"`

	// AllHosts is set if the hosts that join or leave roles are too many to list in HostIDs.
	AllHosts bool `json:"allHosts,omitempty"`

	ByMachine bool `json:"byMachine,omitempty"` // a machine's report caused it, so it must release nothing
	WriteOptions
}

// IsEmpty reports whether the views are the same for every host.
func (d *Delta) IsEmpty() bool { return len(d.Settings)+len(d.AppIDs)+len(d.HostIDs) == 0 && !d.Roles }

// Add extends d by a later delta. The result is neither ByMachine nor Unsent unless both are.
func (d *Delta) Add(later Delta) {
	d.Settings = addKeys(d.Settings, later.Settings)
	d.AppIDs = Union(d.AppIDs, later.AppIDs)
	d.HostIDs = Union(d.HostIDs, later.HostIDs)
	d.Readers = Union(d.Readers, later.Readers)
	d.Roles = d.Roles || later.Roles
	d.ByMachine = d.ByMachine && later.ByMachine
	d.WriteOptions.Add(later.WriteOptions)
}

// AddKeys records that keys may differ at or below an owner.
func (d *Delta) AddKeys(owner Owner, keys ...string) {
	if len(keys) > 0 {
		d.Settings = addKeys(d.Settings, []OwnerKeys{{owner, keys}})
	}
}

// WriteOptions are the options of a request that affect how its changes are planned. No row shows them, so they travel
// with the revision.
type WriteOptions struct {
	Unsent       bool        `json:"unsent,omitempty"`       // hosts get no tasks, and what differs is not applied
	ForcedKeys   []OwnerKeys `json:"forcedKeys,omitempty"`   // settings that count as changed
	ForcedApps   []string    `json:"forcedApps,omitempty"`   // applications or installations to apply completely
	Purged       []string    `json:"purged,omitempty"`       // installations whose removal also removes what was there
	SkipHandlers []string    `json:"skipHandlers,omitempty"` // installations that are removed without _uninstall
}

// Add extends o by the options of a later request.
func (o *WriteOptions) Add(later WriteOptions) {
	o.Unsent = o.Unsent && later.Unsent
	o.ForcedKeys = addKeys(o.ForcedKeys, later.ForcedKeys)
	o.ForcedApps = Union(o.ForcedApps, later.ForcedApps)
	o.Purged = Union(o.Purged, later.Purged)
	o.SkipHandlers = Union(o.SkipHandlers, later.SkipHandlers)
}

// OwnerKeys names settings of one owner.
type OwnerKeys struct {
	Owner Owner    `json:"owner"`
	Keys  []string `json:"keys"`
}

// addKeys returns the keys of both lists, with one entry for each owner. It modifies neither list.
func addKeys(all, more []OwnerKeys) []OwnerKeys {
	all = slices.Clone(all)
	for _, added := range more {
		i := slices.IndexFunc(all, func(known OwnerKeys) bool { return known.Owner == added.Owner })
		if i < 0 {
			i = len(all)
			all = append(all, OwnerKeys{Owner: added.Owner})
		}

		all[i].Keys = Union(all[i].Keys, added.Keys)
	}

	return all
}

// Union returns the strings of some lists, sorted and without duplicates.
func Union(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

// HostListRow has the current members of a host list whose selector is no longer in the latest state, because an
// unreleased revision changes or deletes it, or a canceled one has introduced it. Hosts that still have the selector
// read their list from here.
type HostListRow struct {
	ListSource

	OrgID   string          `json:"orgId"`
	Members json.RawMessage `json:"members"` // the value of the setting
}

// Table names the table of host lists.
func (*HostListRow) Table() string { return "hostlist" }

// Key returns HostListKey.
func (l *HostListRow) Key() string { return HostListKey(l.OrgID, l.ListSource) }

// Ranges lists the row under its organization, and among all host lists.
func (l *HostListRow) Ranges() []string { return []string{ObjectsOf(l.OrgID), AllHostLists} }

// Parent returns the organization.
func (l *HostListRow) Parent() (table, key string) { return "organization", l.OrgID }

// HostListKey returns the key of the HostListRow for a source.
func HostListKey(orgID string, source ListSource) string {
	return fmt.Sprintf("%s/%x", orgID, sha256.Sum256(ToJSON(source)))
}

// ChangeOptions has the options of a configuration change, by the ID of each application that has any.
type ChangeOptions map[string]InstallationOptions

// InstallationOptions are the WriteOptions that concern one application on one host.
type InstallationOptions struct {
	Force        bool     `json:"force,omitempty"`        // apply all its resources
	Purge        bool     `json:"purge,omitempty"`        // its removal also removes what was there before
	SkipHandlers bool     `json:"skipHandlers,omitempty"` // it is removed without _uninstall
	ForcedKeys   []string `json:"forcedKeys,omitempty"`   // settings that count as changed, and whose readers are applied
	// NewKeys has the written settings that the baseline's version doesn't use. They count as changed.
	NewKeys []string `json:"newKeys,omitempty"`
}

// With returns the options with more for an application. It does not modify o.
func (o ChangeOptions) With(appID string, more InstallationOptions) ChangeOptions {
	if !more.Force && !more.Purge && !more.SkipHandlers && len(more.ForcedKeys)+len(more.NewKeys) == 0 {
		return o
	}

	old := o[appID]
	all := ChangeOptions{}
	maps.Copy(all, o)
	all[appID] = InstallationOptions{
		Force:        old.Force || more.Force,
		Purge:        old.Purge || more.Purge,
		SkipHandlers: old.SkipHandlers || more.SkipHandlers,
		ForcedKeys:   Union(old.ForcedKeys, more.ForcedKeys),
		NewKeys:      Union(old.NewKeys, more.NewKeys),
	}

	return all
}
