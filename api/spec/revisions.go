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
	}}}
}
