package api

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/jsonsize"
)

// authorizeRead checks the caller's permissions for a read, stores the scope in c.at, and returns the view to read
// from. If the query has an index, it first waits until this node has reached it, because the objects in the path may
// not exist in older states.
func authorizeRead(c *call, view *state.View) (*state.View, error) {
	from, hasIndex, err := parsePosition(c.query)
	if err != nil {
		return nil, err
	}

	if c.query.Has("wait") && !hasIndex {
		return nil, model.Errorf(model.Invalid, "wait: also specify index, the %s of the response that you have",
			spec.HeaderIndex)
	}

	if hasIndex {
		if view, err = awaitPosition(c, view, from); err != nil {
			return nil, err
		}
	}

	return view, authorizeInView(c, view)
}

// authorizeInView checks the caller's credentials and permissions in a view, and stores the scope in c.at.
func authorizeInView(c *call, view *state.View) error {
	at, err := c.reauthorize(view)
	if err != nil {
		return err
	}

	c.at = at
	return nil
}

// runRead calls the endpoint's read handler on the view for which the request was authorized. If the caller asked to
// wait, it returns the first later response that differs.
func runRead(c *call, view *state.View) (reply, error) {
	if c.wait > 0 {
		from, _, _ := parsePosition(c.query) // authorizeRead has validated it
		return waitForNewer(c, view, from.index)
	}

	response, err := readResponse(c, view)
	return withNotModified(c, response), err
}

// awaitPosition waits until this node has reached the position that the client has seen, and returns a view from there
// on. It returns Gone for a position from another epoch, and Unavailable if the node does not catch up in time.
func awaitPosition(c *call, view *state.View, p position) (*state.View, error) {
	if p.epoch > view.Epoch() && c.acceptsStale() {
		return nil, model.Errorf(model.Unavailable, "this node has not reached epoch %d yet: try again", p.epoch)
	}

	if err := checkEpoch(c, view, p.epoch); err != nil {
		return nil, err
	}

	later, err := view.Await(c.req.Context(), p.index)
	if err != nil {
		return nil, &model.Error{
			Code: model.Unavailable,
			Err:  err,
			Messages: []string{
				"this node has not reached index " + strconv.FormatUint(p.index, 10) +
					" yet: try again, or read without an index if the cluster was restored since"},
		}
	}

	return later, checkEpoch(c, later, p.epoch)
}

// checkEpoch returns Gone if the client's epoch is not the view's, which means that the cluster was restored in
// between. The epoch 0 always passes.
func checkEpoch(c *call, view *state.View, epoch uint64) error {
	if epoch == 0 || epoch == view.Epoch() {
		return nil
	}

	c.setStateHeaders(view.Epoch(), view.Index())
	return model.Errorf(model.Gone, "index: it belongs to epoch %d, but the cluster was restored or recovered and is "+
		"in epoch %d: read again without an index, and continue from %d-%d",
		epoch, view.Epoch(), view.Epoch(), view.Index())
}

// missingError wraps a handler's NotFound error. The object may still be created, so a blocking read can wait for it.
// Errors from scope are not wrapped: they also stand for hidden objects, and the time at which the wait ended would
// tell the two apart.
type missingError struct{ error }

func (e missingError) Unwrap() error { return e.error }

// readOnce authorizes the request in a view and reads the response from the same view.
func readOnce(c *call, view *state.View) (reply, error) {
	if err := authorizeInView(c, view); err != nil {
		return reply{}, err
	}

	return readResponse(c, view)
}

// readResponse calls the endpoint's read handler, and returns the requested page of its result with an ETag.
// authorizeInView must have succeeded for the view. A NotFound error from the handler is wrapped in missingError.
func readResponse(c *call, view *state.View) (reply, error) {
	// Expensive work on this view waits for the organization's share of the CPU, which is released on return.
	view, release := view.WithAdmission(c.admit).Until(currentContext{&c.request})
	defer release()
	defer c.endRead(time.Now())

	c.setStateHeaders(view.Epoch(), view.Index())

	// A blocking read calls this repeatedly, so discard what the previous call noted for the audit log.
	c.showsSecret = false
	c.secretsOf = nil
	value, err := c.endpoint.read(c, view, c.at)
	if model.CodeOf(err) == model.NotFound {
		return reply{}, missingError{err}
	}

	if err != nil {
		return reply{}, err
	}

	if value, err = paginate(c, view.Epoch(), value); err != nil {
		return reply{}, err
	}

	if err := checkResponseSize(value); err != nil {
		return reply{}, err
	}

	response, err := c.encode(value)
	if err == nil && response.status == http.StatusOK && response.kind != "" {
		response.tag = tagOf(view.Epoch(), response)
	}

	return response, err
}

// maxResponseBytes limits the data in a response. It applies before the response is encoded, because
// thousands of items can share one large value or schema.
const maxResponseBytes = 64 << 20

// checkResponseSize returns TooLarge if a handler's result exceeds maxResponseBytes.
func checkResponseSize(value any) error {
	if jsonsize.Encoded(value, maxResponseBytes) > maxResponseBytes {
		return model.Errorf(model.TooLarge, "the response would have more than %d MiB: "+
			"read or change its objects or settings one at a time", maxResponseBytes>>20)
	}

	return nil
}

// isSameResponse reports whether two responses look the same to the caller.
func isSameResponse(a reply, aErr error, b reply, bErr error) bool {
	if aErr != nil && bErr != nil {
		return isMissing(aErr) && isMissing(bErr) && aErr.Error() == bErr.Error()
	}

	return aErr == nil && bErr == nil && a.tag == b.tag && a.status == b.status
}

func isMissing(err error) bool { return errors.As(err, new(missingError)) }

// waitForNewer implements a blocking read. The caller has the response as of index, and receives a new one as soon as
// it differs, or at the latest after c.wait. Changes that the caller cannot see do not end the wait.
//
// Each read records the rows that it used in a watch set. When one of them changes, the handler runs again and its
// response is compared with the previous one.
func waitForNewer(c *call, view *state.View, index uint64) (reply, error) {
	start := time.Now()
	first := view

	// A view's time only advances with commits, so estimate the leader's time with this node's clock.
	latestView := func() *state.View { return c.srv.cfg.Store.Local().WithTime(first.Now().Add(time.Since(start))) }
	ctx, cancel := c.waitContext(view, c.wait)
	defer cancel()

	// This watch set also notices rows that have already changed since index.
	ws := state.NewWatchSetSince(index)
	response, err := readOnce(c, view.Watched(ws))
	finished := false
	if ws.Changed() {
		// The change may be newer than the view, so read again. If-None-Match can tell that it made no difference.
		ws = state.NewWatchSet()
		response, err = readOnce(c, latestView().Watched(ws))
		finished = !clientHasResponse(c, response)
	}

	// A missing object may still be created, so that error does not end the wait.
	for !finished && (err == nil || isMissing(err)) {
		response.body = nil // thousands of requests may be waiting, and only the ETag is compared
		waitErr := ctx.Err()
		if waitErr == nil && !ws.Changed() {
			waitErr = ws.Wait(ctx)
		}

		if err := c.req.Context().Err(); err != nil {
			return reply{}, err
		}

		view = latestView()

		// The epoch changes when the cluster is restored, and then the caller's index has no meaning.
		if view.Epoch() != first.Epoch() {
			return reply{}, checkEpoch(c, view, first.Epoch())
		}

		ws = state.NewWatchSet()
		previous := response
		previousErr := err
		response, err = readOnce(c, view.Watched(ws))
		finished = waitErr != nil || !isSameResponse(previous, previousErr, response, err)
	}

	return withNotModified(c, response), err
}

// waitContext releases the request's CPU slot and returns a context for waiting. The context ends after wait, or
// earlier if the request ends, clients must leave this node, or the caller's key or session expires.
func (c *call) waitContext(view *state.View, wait time.Duration) (context.Context, context.CancelFunc) {
	c.releaseCPUSlot()
	if key := c.caller.key; key != nil {
		if expiry := account.KeyExpiry(view, key); !expiry.IsZero() {
			wait = min(wait, max(expiry.Sub(view.Now()), 0))
		}
	}

	if session := c.caller.session; session != nil {
		wait = min(wait, max(session.Expires.Sub(view.Now()), 0))
	}

	ctx, cancel := context.WithTimeout(c.req.Context(), wait)
	unhook := c.srv.whenClientsMustLeave(cancel)
	return ctx, func() {
		unhook()
		cancel()
	}
}

// setAgeHeader says how old this node's state may be.
func setAgeHeader(c *call) {
	text := "unknown"
	if c.srv.cfg.Age != nil {
		if age, ok := c.srv.cfg.Age(); ok {
			text = strconv.FormatInt(age.Milliseconds()+1, 10)
		}
	}

	c.header.Set(spec.HeaderAge, text)
}
