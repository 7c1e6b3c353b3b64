package api

import (
	"errors"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// runWrite prepares and runs a writing endpoint in a transaction.
func (c *call) runWrite(view *state.View) (reply, error) {
	key, err := c.idempotencyKey()
	if err != nil {
		return reply{}, err
	}

	// The rights are checked before the body is read, except for a write that is sent again with its idempotency key:
	// after a DELETE, the path no longer exists.
	if err := c.checkMayWrite(view, key); err != nil {
		return reply{}, err
	}

	if err := c.readBody(); err != nil {
		return reply{}, err
	}

	if !key.repeats() && c.bodyWantsDryRun() {
		return c.dryRun()
	}

	key.setRequest(c)
	if c.endpoint.prepare != nil && !key.repeats() {
		if err := c.endpoint.prepare(c); err != nil {
			return reply{}, err
		}
	}

	var response reply
	var epoch uint64
	mark := false // only mark as deleted, since the deletion is too large for one transaction
	once := func(tx *state.Tx) (err error) {
		tx.SetActor(c.caller.name)
		epoch = tx.Epoch()
		if err = c.caller.checkStillValid(tx); err == nil {
			response, err = c.writeOnce(tx, key, mark)
		}

		return err
	}

	index, err := c.srv.cfg.Store.UpdateIndex(c.req.Context(), once)
	if c.mayDefer(err) {
		c.deferChanges = true
		index, err = c.srv.cfg.Store.UpdateIndex(c.req.Context(), once)
	}

	if model.CodeOf(err) == model.TooLarge && c.endpoint.markDeleted != nil && !mark {
		mark = true
		index, err = c.srv.cfg.Store.UpdateIndex(c.req.Context(), once)
	}

	if held, ok := errors.AsType[*heldError](err); ok {
		return c.storeHeld(held, key)
	}

	if err != nil {
		return reply{}, err
	}

	c.committed = true
	c.setStateHeaders(epoch, index)
	if key != nil && key.replayed {
		c.header.Set(spec.HeaderReplayed, "true")
		c.awaitReplayedRollout(key.rollout, index)
		return response, nil
	}

	c.setRolloutHeader(c.rolloutID())
	for _, warning := range c.warnings {
		c.header.Add(spec.HeaderWarning, warning)
	}

	return c.afterWrite(response, index)
}

// mayDefer reports whether a write failed that may fit a commit without its changes.
func (c *call) mayDefer(err error) bool {
	return model.CodeOf(err) == model.TooLarge && c.rollout != nil && !c.deferChanges
}

// afterWrite waits for what the write caused, and returns the response.
func (c *call) afterWrite(response reply, index uint64) (reply, error) {
	if c.endpoint.markDeleted != nil {
		c.awaitDeletion()
	}

	if c.endpoint.after != nil {
		value, err := c.endpoint.after(c)
		if err != nil {
			return reply{}, err
		}

		return c.encode(value)
	}

	if c.wait > 0 {
		c.awaitRollout(c.rolloutID(), index)
	}

	return response, nil
}

// checkMayWrite checks that the caller may do the write, or has sent the same method and path with the idempotency key.
// If this node's state says no, it checks the leader's.
func (c *call) checkMayWrite(view *state.View, key *idempotencyKey) error {
	_, err := c.scope(view)
	if code := model.CodeOf(err); key.stored(view) == nil && (code == model.NotFound || code == model.Forbidden) {
		if view, err = c.srv.cfg.Store.View(c.req.Context()); err != nil {
			return err
		}

		_, err = c.scope(view)
	}

	if row := key.stored(view); row != nil && !isTooMany(err) && !isSuspended(err) {
		return key.beginReplay(row)
	}

	return err
}

// writeOnce is one attempt of the transaction.
func (c *call) writeOnce(tx *state.Tx, key *idempotencyKey, mark bool) (reply, error) {
	if response, done, err := c.replay(tx, key); done || err != nil {
		return response, err
	}

	planned, err := c.checkPlan(tx)
	if err != nil {
		return reply{}, err
	}

	c.showsSecret = false
	at, value, err := c.checkedWrite(tx, func(c *call, tx *state.Tx, at scope) (any, error) {
		return c.writeOrMark(tx, at, mark)
	})
	if err == nil {
		err = c.bindRollout(tx, planned)
	}

	if err != nil {
		return reply{}, err
	}

	response, err := c.encode(value)
	if err != nil {
		return reply{}, err
	}

	if err := c.audit(tx, at, response); err != nil {
		return reply{}, err
	}

	c.warnings = slices.Concat(changeWarnings(tx, at), c.machineWarnings, c.triggerWarnings(false), c.gates.notes)
	return response, key.keep(tx, response, c, at)
}

// maxWarnings is how many warnings the header of a response has.
const maxWarnings = 3

// changeWarnings returns the first warnings of the changes that a write has queued on hosts which the caller may read.
func changeWarnings(tx *state.Tx, at scope) (all []string) {
	for _, change := range state.Created[model.Change](tx) {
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

// checkedWrite runs a write with the checks that apply to all writes.
func (c *call) checkedWrite(tx *state.Tx, write writeFunc) (at scope, value any, err error) {
	if at, err = c.scope(tx); err != nil {
		return at, nil, err
	}

	if c.refusal != nil {
		return at, nil, c.refusal
	}

	if err := c.admitDecoding(); err != nil {
		return at, nil, err
	}

	if err := c.checkConditions(tx); err != nil {
		return at, nil, err
	}

	c.rollout = nil
	if c.deferChanges {
		orchestrate.DeferChanges(tx)
	}

	if value, err = write(c, tx, at); err != nil {
		return at, nil, c.namingHosts(tx, at, at.hideHostList(err))
	}

	if err := c.checkIgnoredFields(value); err != nil {
		return at, nil, err
	}

	if err := c.checkSecrecy(tx, at); err != nil {
		return at, nil, err
	}

	if err := c.checkPowerWrites(tx, at); err != nil {
		return at, nil, err
	}

	if err := c.checkRoles(tx, at); err != nil {
		return at, nil, err
	}

	if err := at.checkHostLists(tx); err != nil {
		return at, nil, err
	}

	if err := at.checkProcedures(tx); err != nil {
		return at, nil, err
	}

	if err := c.noteEditor(tx); err != nil {
		return at, nil, err
	}

	if err := c.checkPlatformWrites(tx, at); err != nil {
		return at, nil, err
	}

	if err := orchestrate.CheckQuota(tx); err != nil && !c.endpoint.overQuota {
		return at, nil, err
	}

	if err := c.beginRollout(tx, at); err != nil {
		return at, nil, err
	}

	if err := c.triggerRuns(tx, at); err != nil {
		return at, nil, err
	}

	return at, value, c.checkGates(tx, at)
}

// maxNamed is how many hosts an error lists.
const maxNamed = 50

// namingHosts adds the hosts that block a write to its error, as ENVIRONMENT/HOST. Hosts that the caller may not read
// are only counted.
func (c *call) namingHosts(r state.Reader, at scope, err error) error {
	var used *orchestrate.InUseError
	if !errors.As(err, &used) || at.org == nil {
		return err
	}

	out := &model.Error{Code: used.Refused.Code, Messages: slices.Clone(used.Refused.Messages), Err: used.Refused.Err}
	more := 0
	may := at.mayRead
	for _, h := range used.Hosts {
		if !may(h) || len(out.Messages) > maxNamed {
			more++
			continue
		}

		env := ""
		if e, ok := state.Get[model.EnvironmentRow](r, h.EnvID()); ok {
			env = e.Name
		}

		out.Messages = append(out.Messages, env+"/"+h.Name)
	}

	if more > 0 && len(out.Messages) > 1 {
		out.Messages = append(out.Messages, strconv.Itoa(more)+" more")
	}

	return out
}
