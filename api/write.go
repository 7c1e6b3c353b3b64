package api

import (
	"errors"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// writeState is what the steps of a transaction pass to each other. A transaction may run several times, and the values
// from its last run are used.
type writeState struct {
	key *idempotencyKey // nil if the request has none

	// refusal is an error from a platform or an agent that prepare asked. The transaction returns it, unless it finds a
	// stored response for the idempotency key.
	refusal error
	// deferChanges leaves the changes for the hosts to a later plan, because they did not fit in one commit.
	deferChanges bool
	// sight decides which secrets the transaction may plan with.
	sight sight

	rollout      *model.RolloutRow // nil if the transaction changes no host
	rolloutTitle string            // replaces the default title of a new rollout
	triggered    triggeredRuns
	repairs      rollout.Repairs // of an apply or a promotion
	gates        gating
	selection    model.Plan // the parts of a dry run's plan that only the handler knows

	repeatedRollout string // ID of the open rollout that is already delivering what the request writes
	// alsoFollowed has the IDs of the other rollouts that the handler has started or continued. Clients wait for them too.
	alsoFollowed []string

	revision  *model.RevisionRow // nil if the transaction does not change the desired state
	awaitedBy []string           // names of the environments that get the revision only by promotion

	warnings        []string // sent as headers after the commit
	machineWarnings []string // from Platforms.CheckWrite
	secretWarnings  []string // from access.Prepare

	site       string // name of the site that the request applies
	siteDigest string // digest of the operations that apply it
	partOfSite bool   // the call is one of a site's changes, so it has no rollout of its own

	siteGrants *access.Grants // nil unless the call is one of the reads for a site

	siteWarnings []string // about the changed objects and settings that a site owns
}

// runWrite serves a request that changes the state: it reads the body, prepares the endpoint, commits its transaction
// and returns the response. authorizeWrite must have succeeded. If the body asks for a dry run, nothing is committed.
// If the change must wait for an approval, a maintenance window or a scheduled time, the request is stored for later
// instead.
func runWrite(c *call) (reply, error) {
	if err := readBody(c); err != nil {
		return reply{}, err
	}

	// A retry with a known idempotency key has skipped its permission check, so it may do nothing but receive the stored
	// response.
	if !c.key.isRepeat() && bodyWantsDryRun(c) {
		return dryRun(c)
	}

	c.key.setRequest(c)
	if c.endpoint.prepare != nil && !c.key.isRepeat() {
		if err := c.endpoint.prepare(c); err != nil {
			return reply{}, err
		}
	}

	result, err := commitWrite(c)
	if held, ok := errors.AsType[*heldError](err); ok {
		return storeHeldWrite(c, held, c.key)
	}

	if err != nil {
		return reply{}, err
	}

	// The change has taken effect, so its response must not be refused by a memory limit.
	c.committed = true
	c.setStateHeaders(result.epoch, result.index)
	if c.key != nil && c.key.replayed {
		c.header.Set(spec.HeaderReplayed, "true")
		awaitReplayedRollout(c, c.key.rollouts, result.index)
		return result.response, nil
	}

	setRolloutHeader(c, rolloutIDs(c))
	setRevisionHeader(c, result.index)
	c.addWarnings(c.warnings)
	return afterWrite(c, result)
}

// writeResult describes a committed transaction.
type writeResult struct {
	response     reply
	epoch, index uint64 // the position of the commit
	deletion     backgroundDeletion
}

// commitWrite runs the endpoint's transaction. If the result is too large for one commit, it tries again in ways that
// leave part of the work to the leader: first without the changes for the hosts, and then, for a deletion, by only
// marking the object as deleted.
func commitWrite(c *call) (result writeResult, err error) {
	releaseSlot, err := admitWrite(c)
	if err != nil {
		return result, err
	}

	defer releaseSlot()

	transaction := func(tx *state.Tx) (err error) {
		tx.SetActor(c.caller.name)
		result.epoch = tx.Epoch()
		if err := c.caller.checkStillValid(tx); err != nil {
			return err
		}

		result.response, err = writeOnce(c, tx, result.deletion.writeOrMark)
		return err
	}

	// Every attempt starts without the secrets that the caller must not learn. It gets them only once it has passed the
	// access check, which is the only way to reach the commit.
	commit := func() (index uint64, err error) {
		defer func() { c.sight = sightOfCaller }()

		index, err = c.srv.cfg.Store.UpdateIndex(c.req.Context(), transaction)
		if !errors.Is(err, resolve.ErrBlindfolded) {
			return index, err
		}

		c.sight = fullSight
		return c.srv.cfg.Store.UpdateIndex(c.req.Context(), transaction)
	}

	result.index, err = commit()
	if canDeferChanges(c, err) {
		c.deferChanges = true
		result.index, err = commit()
	}

	if model.CodeOf(err) == model.TooLarge && c.endpoint.markDeleted != nil {
		result.deletion.required = true
		result.index, err = commit()
	}

	return result, err
}

// canDeferChanges reports whether a transaction that was too large might fit in a commit if the changes for its hosts
// were planned later.
func canDeferChanges(c *call, err error) bool {
	return model.CodeOf(err) == model.TooLarge && c.rollout != nil && !c.deferChanges
}

// afterWrite waits for the effects of a committed transaction, as far as the endpoint or the caller asks for that, and
// returns the final response.
func afterWrite(c *call, result writeResult) (reply, error) {
	result.deletion.await(c)
	if c.endpoint.after != nil {
		value, err := c.endpoint.after(c)
		if err != nil {
			return reply{}, err
		}

		return c.encode(value)
	}

	if c.wait > 0 {
		awaitRollout(c, rolloutIDs(c), result.index)
	}

	return result.response, nil
}

// authorizeWrite checks the caller's permissions for an endpoint that runs a transaction, and stores the request's
// idempotency key in c.key.
//
// A request that repeats an earlier one with the same key passes without the permission, because after a DELETE its
// path no longer exists. Such a request can only receive the stored response.
func authorizeWrite(c *call, view *state.View) error {
	var err error
	if c.key, err = parseIdempotencyKey(c); err != nil {
		return err
	}

	_, err = c.scope(view)
	if code := model.CodeOf(err); c.key.stored(view) == nil && (code == model.NotFound || code == model.Forbidden) {
		// The view is this node's and may lack an object or a permission that was just added, so ask the leader.
		if view, err = c.srv.cfg.Store.View(c.req.Context()); err != nil {
			return err
		}

		_, err = c.scope(view)
	}

	if row := c.key.stored(view); row != nil && !isTooMany(err) && !isSuspended(err) && !isPolicyError(err) {
		return c.key.beginReplay(row)
	}

	return err
}

// writeOnce is one run of a request's transaction. It returns the stored response if the idempotency key was used
// before. Otherwise it calls write, and stores the audit record and the response for the key in the same transaction.
func writeOnce(c *call, tx *state.Tx, write writeFunc) (reply, error) {
	if response, replayed, err := replayResponse(c, tx, c.key); replayed || err != nil {
		return response, err
	}

	// If the client sent the id of a reviewed dry run, the request must still have the same effect.
	hostDigests, err := checkPlan(c, tx)
	if err != nil {
		return reply{}, err
	}

	c.showsSecret = false // an earlier run may have set it
	c.alsoFollowed = nil
	at, value, err := checkedWrite(c, tx, write)
	if err != nil {
		return reply{}, err
	}

	c.revision = createdRevision(tx)
	c.awaitedBy = awaitingEnvironments(tx.Untracked(), at, c.revision)

	// Hosts that are changed later are compared with their reviewed digests again at that time.
	if err := bindRollout(c, tx, hostDigests); err != nil {
		return reply{}, err
	}

	response, err := c.encode(value)
	if err != nil {
		return reply{}, err
	}

	// CI may apply a site every few minutes, so an apply with nothing to do leaves no trace.
	if (c.site != "" || c.endpoint.repeats) && tx.Size() == 0 {
		return response, nil
	}

	if err := c.audit(tx, at, response); err != nil {
		return reply{}, err
	}

	// triggerWarnings names the workflows that the change starts. Its argument false means that this is not a dry
	// run.
	c.warnings = slices.Concat(c.secretWarnings, changeWarnings(tx, at), c.machineWarnings, triggerWarnings(c, false),
		c.gates.notes, itemWarnings(tx), quotaWarnings(c, tx), additionWarnings(tx, at))
	return response, c.key.store(tx, response, c, at)
}

// maxWarnings limits how many warnings about changes a response has.
const maxWarnings = 3

// changeWarnings returns the first warnings of the changes that a write has queued on hosts which the caller may read.
func changeWarnings(tx *state.Tx, at scope) (all []string) {
	for _, change := range delivery.PlannedChanges(tx) {
		if len(change.Warnings) == 0 || at.org == nil {
			continue
		}

		if h, ok := state.Get[model.HostRow](tx, change.HostID); ok && at.mayRead(h) {
			all = append(all, change.Warnings...)
		}
	}

	slices.Sort(all)
	all = slices.Compact(all)
	return all[:min(len(all), maxWarnings)]
}

// checkedWrite calls write between the checks that apply to every change, and returns the request's scope and the value
// for its response. Commits, dry runs and the changes of a site all pass through here, so none of them can skip a
// check.
func checkedWrite(c *call, tx *state.Tx, write writeFunc) (at scope, value any, err error) {
	defer func() { err = at.hideRoleConflict(err) }()

	// Checking permissions in the transaction makes it conflict with a concurrent change of them.
	if at, err = c.scope(tx); err != nil {
		return at, nil, err
	}

	// The prepare step left this error. It is reported only now, so that it cannot hide a stored response.
	if c.refusal != nil {
		return at, nil, c.refusal
	}

	// Decoding a large body waits for the organization's share of the CPU.
	if err := admitDecoding(c); err != nil {
		return at, nil, err
	}

	// Enforce If-Match and If-None-Match.
	if err := checkConditions(c, tx); err != nil {
		return at, nil, err
	}

	c.rollout = nil // an earlier run may have set it
	prepareBlindfold(c, tx, at)

	// An earlier attempt was too large for one commit, so the hosts' changes are left to be planned later.
	if c.deferChanges {
		delivery.DeferChanges(tx)
	}

	// Some handlers begin their own rollout. checkGates verifies the permission.
	if c.query.Get(spec.ParamEmergency) != "" {
		delivery.DeclareEmergency(tx)
	}

	tx.Note(revision.Authors(account.People(tx.Before(), c.caller.asActor())))

	// These endpoints admit callers who may not deploy, and leave that permission to access.Check.
	if c.endpoint.need == model.PermEdit || c.endpoint.restores {
		access.Propose(tx)
	}

	if value, err = write(c, tx, at); err != nil {
		if inUse, ok := errors.AsType[*orchestrate.InUseError](err); ok {
			c.refusedHosts = inUse.Hosts
		}

		// An error may concern particular hosts. Name only those that the caller may read.
		return at, nil, withHostNames(tx, at, at.hideHostList(err))
	}

	if err := checkWrittenRows(c, tx, at); err != nil {
		return at, nil, err
	}

	value, err = deliverWrite(c, tx, at, value)
	return at, value, err
}

// deliverWrite starts everything that follows from a handler's writes, and returns the value for the response.
func deliverWrite(c *call, tx *state.Tx, at scope, value any) (_ any, err error) {
	if err := beginRollout(c, tx, at); err != nil {
		return nil, err
	}

	if build, ok := value.(afterDelivery); ok {
		if value, err = build(); err != nil {
			return nil, err
		}
	}

	if err := checkReturningReviewed(c, tx); err != nil {
		return nil, err
	}

	if err := checkResponseSize(value); err != nil {
		return nil, err
	}

	if err := checkIgnoredFields(c, value); err != nil {
		return nil, err
	}

	if err := checkQuota(c, tx); err != nil {
		return nil, err
	}

	if err := triggerRuns(c, tx, at); err != nil {
		return nil, err
	}

	// Gates (required approvals and maintenance windows) come last, because they judge everything that the transaction has
	// caused.
	gatesErr := checkGates(c, tx, at)
	if _, isHeld := errors.AsType[*heldError](gatesErr); gatesErr != nil && !isHeld {
		return nil, gatesErr
	}

	// A held request later runs without a session, so its login is checked now.
	if err := checkSensitiveWrite(c, tx, at); err != nil {
		return nil, err
	}

	return value, gatesErr
}

// checkWrittenRows enforces the permissions that depend on which rows a transaction has written rather than
// on its route. It also records the caller as the editor of workflows, and as the owner of new
// credentials.
func checkWrittenRows(c *call, tx *state.Tx, at scope) error {
	if err := prepareSecrets(c, tx, at); err != nil {
		return err
	}

	if err := checkRoles(c, tx, at); err != nil {
		return err
	}

	if err := checkReferences(c, tx, at); err != nil {
		return err
	}

	if err := at.checkHostLists(tx); err != nil {
		return err
	}

	if err := at.checkWorkflows(tx); err != nil {
		return err
	}

	if err := checkPublicTexts(c, tx, at); err != nil {
		return err
	}

	// These objects may later run in somebody else's name, and approvals need to know who decided what they do.
	if err := gate.RecordEditor(tx, c.caller.asActor()); err != nil {
		return err
	}

	if err := access.RecordOwners(tx, c.caller.asActor()); err != nil {
		return err
	}

	// Check who may use which hypervisor.
	return checkPlatformWrites(c, tx, at)
}

// afterDelivery is a handler's result that depends on the changes of its hosts, or on the roles that they join. It
// builds the response once those are planned.
type afterDelivery func() (any, error)

// checkQuota returns Forbidden if a request exceeds a quota. Endpoints that stop work are exempt.
func checkQuota(c *call, tx *state.Tx) error {
	if c.endpoint.overQuota || c.partOfSite {
		return nil
	}

	return orchestrate.CheckQuota(tx)
}

// maxNamed is how many hosts an error lists.
const maxNamed = 50

// withHostNames adds the hosts of an orchestrate.InUseError to its messages, as ENVIRONMENT/HOST. Hosts that the caller
// may not read, and those beyond maxNamed, are only counted. Other errors are returned unchanged.
func withHostNames(r state.Reader, at scope, err error) error {
	var inUse *orchestrate.InUseError
	if !errors.As(err, &inUse) || at.org == nil {
		return err
	}

	out := &model.Error{Code: inUse.Refused.Code, Messages: slices.Clone(inUse.Refused.Messages), Err: inUse.Refused.Err}
	omitted := 0
	mayRead := at.mayRead
	for _, h := range inUse.Hosts {
		if !mayRead(h) || len(out.Messages) > maxNamed {
			omitted++
			continue
		}

		env := lookup.EnvironmentName(r, h.EnvID())
		out.Messages = append(out.Messages, env+"/"+h.Name)
	}

	// If no host could be named, the count is omitted too.
	if omitted > 0 && len(out.Messages) > 1 {
		out.Messages = append(out.Messages, strconv.Itoa(omitted)+" more")
	}

	return out
}
