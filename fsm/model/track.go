package model

import "time"

// TrackID identifies a track, which is a sequence of released states. An environment with PromoteFrom has its own
// track, whose ID is the environment's. All other environments share MainTrack.
type TrackID string

// MainTrack is the track of the environments without PromoteFrom. It follows the latest state.
const MainTrack TrackID = ""

// TrackRow holds the rows in which an environment with PromoteFrom differs from the latest state.
type TrackRow struct {
	OrgID   string    `json:"orgId"`
	ID      TrackID   `json:"id"`
	Created time.Time `json:"created"`
	// Rows is the digest of the track's own version of those rows (state.RowSet), or "" if there are none. It includes the
	// revisions of the track's open rollouts.
	Rows string `json:"rows,omitempty"`

	Since  string `json:"since,omitempty"`  // ID of the last revision before the track was created
	Commit string `json:"commit,omitempty"` // Git commit that the environment ran then
}

// Table names the table of tracks.
func (*TrackRow) Table() string { return "track" }

// Key returns the environment's ID.
func (t *TrackRow) Key() string { return string(t.ID) }

// Ranges lists the track under its organization.
func (t *TrackRow) Ranges() []string { return []string{ObjectsOf(t.OrgID)} }

// Parent returns the environment.
func (t *TrackRow) Parent() (table, key string) { return string(LevelEnvironment), string(t.ID) }

// Route says how revisions reach the tracks of an organization. The zero value means that they edit the latest state,
// and that no track holds them back.
type Route struct {
	// Track is the track whose rows they edit. It is MainTrack if they edit the latest state.
	Track TrackID `json:"track,omitempty"`
	// Direct is set if they edit only that track's environment and hosts, so that they need no promotion.
	Direct TrackID `json:"direct,omitempty"`
	// Waits is set if they reach the environments with PromoteFrom only through a promotion.
	Waits bool `json:"waits,omitempty"`
}

// OptionsFor returns the options of a request as they apply to the hosts of a track. A forced setting must not run
// handlers in a track that does not receive the setting.
func (r Route) OptionsFor(track TrackID, options WriteOptions) WriteOptions {
	if track != r.Track && (r.Track != MainTrack || r.Waits) {
		return WriteOptions{Unsent: options.Unsent}
	}

	return options
}

// RevisionKind says how a revision changes an environment with PromoteFrom.
type RevisionKind string

// The kinds of revisions. A revision of the main track has none.
const (
	RevisionDirect    RevisionKind = "direct"    // it edits only the environment and its hosts
	RevisionPromotion RevisionKind = "promotion" // it copies the released state of the source environment
	RevisionHotfix    RevisionKind = "hotfix"    // it edits shared objects in this environment alone
	RevisionRevert    RevisionKind = "revert"    // it undoes promotions or hotfixes, or returns to an earlier time
)

// Track says which revision an environment runs, and what is waiting to be promoted to it.
type Track struct {
	Environment string    `json:"environment"`           // name of the environment
	PromoteFrom string    `json:"promoteFrom,omitempty"` // name of the environment from which it is promoted
	Revision    *Revision `json:"revision,omitempty"`    // the last revision that was released there
	Commit      string    `json:"commit,omitempty"`      // Git commit of the site that it runs
	// Rollout is the ID of its promotion, hotfix or revert that is not released yet.
	Rollout string `json:"rollout,omitempty"`

	// Waiting lists the newest revisions of the source environment that have not been promoted, the oldest first. A
	// promotion includes only the ones that are not open.
	Waiting     []Revision `json:"waiting"`
	MoreWaiting int        `json:"moreWaiting,omitempty"` // number of waiting revisions that are not listed
	Hotfixes    []Revision `json:"hotfixes"`              // hotfixes since the last promotion, the oldest first
	Differences int        `json:"differences"`           // number of objects that a promotion would change
	MayPromote  bool       `json:"mayPromote"`            // the caller can promote to it
	// Blocked says why a promotion would be refused, such as a service that is down in the source environment.
	Blocked string `json:"blocked,omitempty"`
}

// PromotionDiff shows how a promotion would change the objects that the caller may read. It never shows a secret.
type PromotionDiff struct {
	Revisions   []int            `json:"revisions"`             // numbers of the revisions that it would promote
	Objects     []RevisionObject `json:"objects"`               // the first changed objects
	MoreObjects int              `json:"moreObjects,omitempty"` // number of changed objects that are not listed
}

// TrackChange is the result of a promotion, or of a return to an earlier time.
type TrackChange struct {
	Title   string `json:"title"`             // title of the new revision
	Rollout string `json:"rollout,omitempty"` // ID of its rollout; absent if it changes no machine
}
