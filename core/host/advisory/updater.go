package advisory

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/vuln"
)

const (
	updateInterval = 24 * time.Hour
	// retryInterval is the least time between two downloads of one dump. Machines choose the releases that they report,
	// so without it a tenant could cause any number of downloads.
	retryInterval = time.Hour
)

// Updater is the leader's duty that downloads the advisories once a day. The times in the tables' rows are its
// schedule, so a new leader continues it.
type Updater struct {
	Store state.Updater
	// Download is vuln.Mirror.Download.
	Download func(ctx context.Context, releases []vuln.Release, etag string) ([]vuln.Snapshot, error)

	next map[vuln.Release]time.Time // of the earliest attempt for each release
}

// Step updates the tables that are due, and returns their releases. A failure of one dump or table doesn't keep the
// others from being updated.
func (u *Updater) Step(ctx context.Context, view *state.View) (updated []vuln.Release, err error) {
	if u.next == nil {
		u.next = map[vuln.Release]time.Time{}
	}

	for _, releases := range vuln.ByDump(Releases(view)) {
		if !u.isDue(view, releases) {
			continue
		}

		for _, release := range releases {
			u.next[release] = view.Now().Add(retryInterval)
		}

		done, failure := u.update(ctx, view, releases)
		updated = append(updated, done...)
		err = errors.Join(err, failure)
	}

	return updated, err
}

// isDue reports whether the dump with some releases should be downloaded now.
func (u *Updater) isDue(view *state.View, releases []vuln.Release) bool {
	due := false
	for _, release := range releases {
		wait := u.next[release].Sub(view.Now())
		if wait > 0 && wait <= retryInterval {
			return false
		}

		row, ok := state.Get[model.AdvisoryRow](view, string(release))
		due = due || (wait <= 0 && (!ok || view.Now().Sub(row.Downloaded) >= updateInterval))
	}

	return due
}

func (u *Updater) update(
	ctx context.Context, view *state.View, releases []vuln.Release,
) (updated []vuln.Release, err error) {
	etag := commonETag(view, releases)
	snapshots, err := u.Download(ctx, releases, etag)
	if errors.Is(err, vuln.ErrNotModified) {
		return releases, u.Store.Update(ctx, func(tx *state.Tx) error { return confirm(tx, releases, etag) })
	} else if err != nil {
		return nil, err
	}

	for _, release := range vuln.Missing(releases, snapshots) {
		u.next[release] = view.Now().Add(updateInterval)
		err = errors.Join(err, fmt.Errorf("the download has no advisories for %s", release))
	}

	for _, s := range snapshots {
		failure := u.Store.Update(ctx, func(tx *state.Tx) error {
			s.Downloaded = tx.Now().Truncate(time.Second)
			_, err := Put(tx, s, false)
			return err
		})
		if failure == nil {
			updated = append(updated, s.Release)
		}

		err = errors.Join(err, failure)
	}

	return updated, err
}

// commonETag returns the ETag of the download that the tables of all releases were made from, or "".
func commonETag(r state.Reader, releases []vuln.Release) string {
	var etags []string
	for _, release := range releases {
		row, ok := state.Get[model.AdvisoryRow](r, string(release))
		if !ok {
			return ""
		}

		etags = append(etags, row.ETag)
	}

	if len(slices.Compact(etags)) > 1 {
		return ""
	}

	return etags[0]
}

// confirm records that the tables that were made from the download with an ETag are still current.
func confirm(tx *state.Tx, releases []vuln.Release, etag string) error {
	for _, release := range releases {
		if row, ok := state.Edit[model.AdvisoryRow](tx, string(release)); ok && row.ETag == etag {
			row.Downloaded = tx.Now().Truncate(time.Second)
			if err := state.Put(tx, row); err != nil {
				return err
			}
		}
	}

	return nil
}
