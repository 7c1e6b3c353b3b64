package spec

import "github.com/muster-hq/muster/fsm/model"

// revisions returns the routes for the history of an organization's desired state.
func revisions() []Section {
	return []Section{{Own, "Revisions", []Row{
		{
			Name:     "revisions.list",
			Method:   GET,
			Path:     "{O}/revisions/",
			Status:   200,
			Response: listOf[model.Revision](),
			Query: pageParams(
				param[string]("site", "Only revisions that this site has applied."),
				param[string]("actor", "Only revisions of this user or key."),
				param[string]("host", "Only revisions that concern this host, as HOST or ENVIRONMENT/HOST.")),
			Func: "ListRevisions",
			Doc:  "returns the revisions of an organization's desired state, newest first.",
		},
		{
			Name:     "revisions.show",
			Method:   GET,
			Path:     "{O}/revisions/{revision}",
			Status:   200,
			Response: jsonOf[model.RevisionDetails](),
			Func:     "GetRevision",
			Doc:      "returns a revision with the objects that it changes, and the hosts that have it or are waiting for it.",
		},
		{
			Name:     "revisions.diff.show",
			Method:   GET,
			Path:     "{O}/revisions/{revision}/diff",
			Status:   200,
			Response: jsonOf[model.RevisionDiff](),
			Func:     "GetRevisionDiff",
			Doc:      "returns a unified diff for each object and file that a revision changes. Secrets are always masked.",
		},
		{
			Name:     "revisions.revert",
			Method:   POST,
			Path:     "{O}/revisions/{revision}/_revert",
			Status:   200,
			Response: jsonOf[model.Rollout](),
			Query:    waveParams(),
			Func:     "RevertRevision",
			Doc:      "restores the values from before a revision as a new revision, and returns the new revision's rollout.",
		},
	}}, {Own, "Promotion", promotion()}}
}

// promotion returns the routes for environments with promoteFrom, and for returning to an earlier time.
func promotion() []Row {
	upTo := param[int]("to", "Promote only the revisions up to this number.")
	moment := param[string]("to", "The time to return to, such as 2026-01-31T12:00:00Z, or an age such as 24h.")
	return []Row{
		{
			Name:     "tracks.list",
			Method:   GET,
			Path:     "{O}/tracks/",
			Status:   200,
			Response: listOf[model.Track](),
			Func:     "ListTracks",
			Doc: "returns what each environment runs and what is waiting for promotion. " +
				"The list is empty if no environment has promoteFrom.",
		},
		{
			Name:     "promotion.diff.show",
			Method:   GET,
			Path:     "{E}/promotion/diff",
			Status:   200,
			Response: jsonOf[model.PromotionDiff](),
			Query:    []Param{upTo},
			Func:     "GetPromotionDiff",
			Doc:      "returns a unified diff for each object and file that a promotion would change. Secrets are masked.",
		},
		{
			Name:     "promotion.start",
			Method:   POST,
			Path:     "{E}/_promote",
			Status:   200,
			Response: jsonOf[model.TrackChange](),
			Query: waveParams(upTo, noRepairParam(), param[string]("override",
				"Numbers of revisions, separated by commas: hotfixes that "+
					"may be replaced, canceled or reverted revisions that may be restored, and revisions that may be failing.")),
			Func: "Promote",
			Doc:  "delivers the released state of the environment in promoteFrom to this environment, and repairs its hosts.",
		},
		{
			Name:     "tracks.environment.revert",
			Method:   POST,
			Path:     "{E}/_revert",
			Status:   200,
			Response: jsonOf[model.TrackChange](),
			Query:    waveParams(moment),
			Func:     "RevertEnvironment",
			Doc:      "returns an environment with promoteFrom to the state that it had at an earlier time, as a new revision.",
		},
		{
			Name:     "tracks.main.revert",
			Method:   POST,
			Path:     "{O}/_revert",
			Status:   200,
			Response: jsonOf[model.TrackChange](),
			Query:    waveParams(moment),
			Func:     "RevertOrganization",
			Doc:      "returns the environments without promoteFrom to the state of an earlier time, as a new revision.",
		},
	}
}

func noRepairParam() Param {
	return param[bool]("no_repair", "Deliver only the edits: don't retry failed work, restore drift or continue rollouts.")
}
