package api

import (
	"context"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// revisionEndpoints returns the endpoints that show and revert revisions. Permissions are checked on each changed
// object, so the caller needs no role at the organization.
func revisionEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"revisions.list":      reading(model.PermVisit, noSecrets, listRevisions),
		"revisions.show":      reading(model.PermVisit, noSecrets, showRevision),
		"revisions.diff.show": reading(model.PermVisit, noSecrets, showRevisionDiff),
		"revisions.revert":    {need: model.PermVisit, secrets: noSecrets, restores: true, write: revertRevision},
	}
}

// history returns an organization's revisions as far as the caller may see them.
func (c *call) history(r state.Reader, at scope) rollout.History {
	return rollout.NewHistory(c.rolloutViewer(r, at))
}

// namedRevision returns the revision in the path and its number, or NotFound.
func namedRevision(c *call, history rollout.History) (*model.RevisionRow, int, error) {
	number, err := strconv.Atoi(c.params["revision"])
	if err != nil {
		return nil, 0, model.Errorf(model.NotFound, "revision not found: specify a number from muster revision list")
	}

	row, err := history.Get(number)
	return row, number, err
}

// revisionPages is a pager that builds documents only for the revisions on the requested page.
type revisionPages struct {
	history rollout.History
	filter  rollout.RevisionFilter
}

// Page implements pager.
func (p revisionPages) Page(after string, limit int) (page any, last string, more bool) {
	below, _ := strconv.Atoi(after) // the first page has none
	docs, more := p.history.List(p.filter, below, limit)
	if more {
		last = strconv.Itoa(docs[len(docs)-1].Number)
	}

	return list(docs), last, more
}

func listRevisions(c *call, r state.Reader, at scope) (any, error) {
	hostID, err := hostParameter(c, r, at)
	if err != nil {
		return nil, err
	}

	if !c.query.Has("limit") { // this list is always divided into pages
		c.query.Set("limit", strconv.Itoa(defaultPage))
	}

	filter := rollout.RevisionFilter{Site: c.query.Get("site"), Actor: c.query.Get("actor"), HostID: hostID}
	return revisionPages{c.history(r, at), filter}, nil
}

func showRevision(c *call, r state.Reader, at scope) (any, error) {
	history := c.history(r, at)
	row, number, err := namedRevision(c, history)
	if err != nil {
		return nil, err
	}

	return history.Details(number, row), nil
}

func showRevisionDiff(c *call, r state.Reader, at scope) (any, error) {
	row, number, err := namedRevision(c, c.history(r, at))
	if err != nil {
		return nil, err
	}

	// Comparing large files is expensive, so wait for the organization's share of the CPU.
	state.Admit(r, at.org.ID)
	diff := model.RevisionDiff{Number: number}
	diff.Objects, diff.MoreObjects = document.NewRevisionChanges(r, row, c.sees(r, at)).Objects(true)
	return diff, nil
}

// revertRevision reverts the revision in the path, and returns the rollout that delivers the earlier values.
func revertRevision(c *call, tx *state.Tx, at scope) (any, error) {
	history := c.history(tx.Before(), at)
	row, number, err := namedRevision(c, history)
	if err != nil {
		return nil, err
	}

	if !history.MayRevert(row) {
		return nil, errForbidden()
	}

	if ro, ok := state.Get[model.RolloutRow](tx.Before(), model.RolloutKey(at.org.ID, row.Rollout)); ok {
		if err := checkMayWithdraw(c.rolloutViewer(tx.Before(), at), ro); err != nil {
			return nil, err
		}
	}

	// Read the revision in the transaction too, so that two concurrent reverts conflict.
	row, ok := state.Get[model.RevisionRow](tx, row.Key())
	if !ok {
		return nil, revision.NotFound(number)
	}

	if err := checkRevertKeepsSecrets(tx.Before(), at, row.ID); err != nil {
		return nil, err
	}

	waves, err := parseWaves(c, tx.Before(), at)
	if err != nil {
		return nil, err
	}

	waves.Author = c.caller.asActor()
	c.rollout, c.selection, err = c.rolloutServices().RevertRevision(tx, row, waves, at.undoChecker(tx))
	if err != nil {
		return nil, err
	}

	c.summary = "reverted revision " + strconv.Itoa(number)
	return c.rolloutViewer(tx.Untracked(), at).Describe(c.rollout), nil
}

// checkRevertKeepsSecrets returns Forbidden if restoring the rows from before the revisions with the given IDs would
// let the caller read a secret.
func checkRevertKeepsSecrets(r state.Reader, at scope, ids ...string) error {
	if at.grants.Everywhere().Has(model.PermSecrets) {
		return nil
	}

	for _, id := range ids {
		row, ok := state.Get[model.RevisionRow](r, model.RevisionKey(at.org.ID, id))
		if !ok || row.Canceled || row.EditsTrack() {
			continue // nothing is restored in the latest state
		}

		if object := document.NewRevisionChanges(r, row, at.sees(r, false)).ExposedByRevert(); object != "" {
			return model.Errorf(model.Forbidden, "a value of %s would no longer be secret, and you may not see secrets: "+
				"ask an administrator of the organization", object)
		}
	}

	return nil
}

// hostRevisions returns the revisions by which a host is ahead or behind, or nil.
func hostRevisions(c *call, r state.Reader, at scope, hostID string) *model.HostRevisions {
	// A conditional update reads the host in its transaction, and must not conflict with every other revision.
	if tx, ok := r.(*state.Tx); ok {
		r = tx.Before()
	}

	return c.history(r, at).OfHost(hostID)
}

// setRevisionHeader tells the client the number of the revision that a request has committed at index. The number
// exists only once this node has applied that commit. The change has taken effect either way, so if the node lags, the
// header is omitted.
func setRevisionHeader(c *call, index uint64) {
	const maxWait = 2 * time.Second
	if c.revision == nil {
		return
	}

	// One header has all names, because proxies limit the number of headers.
	var names []string
	for _, name := range c.awaitedBy {
		names = append(names, url.PathEscape(name))
	}

	if len(names) > 0 {
		c.header.Set(spec.HeaderAwaitedBy, strings.Join(names, ","))
	}

	ctx, cancel := context.WithTimeout(c.req.Context(), maxWait)
	defer cancel()

	view, err := c.srv.cfg.Store.Local().Await(ctx, index)
	if err != nil {
		return
	}

	if number := revision.NewIndex(view, c.revision.OrgID).Number(c.revision.ID); number > 0 {
		c.header.Set(spec.HeaderRevision, strconv.Itoa(number))
	}
}

// createdRevision returns the revision that a transaction has recorded, or nil.
func createdRevision(tx *state.Tx) *model.RevisionRow {
	if rows := state.Created[model.RevisionRow](tx); len(rows) > 0 {
		return rows[0]
	}

	return nil
}
