package plan

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// moveFollowers moves each installation that an application names in followedBy behind that application. It ignores
// the conditions, so that the order doesn't depend on settings. In a cycle, the later installation goes first.
func moveFollowers(r state.Reader, installations []*model.InstallationRow) {
	for _, leader := range slices.Clone(installations) {
		app, _ := state.Get[model.ApplicationRow](r, leader.AppID) // the caller has checked that it exists
		for _, follower := range app.Document.FollowedBy {
			from := indexOfFollower(r, installations, follower)
			to := slices.Index(installations, leader)
			if from < 0 || from >= to {
				continue
			}

			moved := installations[from]
			copy(installations[from:], installations[from+1:to+1])
			installations[to] = moved
		}
	}
}

// indexOfFollower returns the index of the first installation of a follower, or -1.
func indexOfFollower(r state.Reader, installations []*model.InstallationRow, follower model.Follower) int {
	return slices.IndexFunc(installations, func(installed *model.InstallationRow) bool {
		return isFollower(r, []model.Follower{follower}, installed.AppID)
	})
}

// followersOfNewApplications returns the followers of the applications that the transition installs. They have to be
// applied again to complete these applications, even if nothing has changed for them.
func (t *Transition) followersOfNewApplications() (followers []model.Follower) {
	for _, in := range t.To {
		if _, wasSent := t.From.find(in.AppID); !wasSent {
			app, _ := state.Get[model.ApplicationRow](t.View, in.AppID) // To was recorded from this view
			followers = append(followers, app.Document.FollowedBy...)
		}
	}

	return followers
}

// isFollower reports whether an application is one of the followers.
func isFollower(r state.Reader, followers []model.Follower, appID string) bool {
	return slices.ContainsFunc(followers, func(follower model.Follower) bool {
		app, ok := state.Get[model.ApplicationRow](r, appID)
		return ok && follower.Matches(app)
	})
}

// checkFollowers returns an Invalid error if a host lacks an application that has to follow an expanded one.
func checkFollowers(r revision.View, host *model.HostRow, expanded *model.ApplicationRow) error {
	for _, follower := range expanded.Document.FollowedBy {
		if indexOfFollower(r, state.List[model.InstallationRow](r, model.InstallationsOf(host.ID)), follower) < 0 {
			return model.Errorf(model.Invalid,
				"application %s on %s: with these settings, it requires the application %s: add %[3]s to the host's role",
				expanded.Name, host.Name, follower.Application)
		}
	}

	return nil
}

// addWarnings gives the draft the current application's conflicts with other applications, and the warnings that the
// application declares.
func (p *planner) addWarnings() {
	var all []string
	for _, conflict := range p.conflicts() {
		all = append(all, conflict.Warning)
	}

	if len(all) > 0 {
		p.draft.Conflict = all[0]
	}

	for _, warning := range p.app.Document.Warnings {
		all = append(all, model.PlainText("application "+p.app.Name+": "+warning.Text))
	}

	p.draft.Warnings = all
}
