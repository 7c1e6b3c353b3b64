package api

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// runRead runs a reading endpoint on the view in which the caller was found. If the caller waits, it uses the first
// later view with another response.
func (c *call) runRead(view *state.View) (reply, error) {
	at, given, err := c.position()
	if err != nil {
		return reply{}, err
	}

	if c.query.Has("wait") && !given {
		return reply{}, model.Errorf(model.Invalid, "wait: give index too, the %s of the response that you have",
			spec.HeaderIndex)
	}

	if given {
		if view, err = c.atLeast(view, at); err != nil {
			return reply{}, err
		}

		if c.wait > 0 {
			return c.waitForNewer(view, at.index)
		}
	}

	response, err := c.readOnce(view)
	return c.withNotModified(response), err
}

// atLeast returns a view of the same epoch that is at least as new as the caller's index.
func (c *call) atLeast(view *state.View, p position) (*state.View, error) {
	if p.epoch > view.Epoch() && c.stale() {
		return nil, model.Errorf(model.Unavailable, "this node has not reached epoch %d yet: try again", p.epoch)
	}

	if err := c.checkEpoch(view, p.epoch); err != nil {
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

	return later, c.checkEpoch(later, p.epoch)
}

// checkEpoch refuses an index of another epoch.
func (c *call) checkEpoch(view *state.View, epoch uint64) error {
	if epoch == 0 || epoch == view.Epoch() {
		return nil
	}

	c.setStateHeaders(view.Epoch(), view.Index())
	return model.Errorf(model.Gone, "index: it belongs to epoch %d, but the cluster was restored or recovered and is "+
		"in epoch %d: read again without an index, and continue from %d-%d",
		epoch, view.Epoch(), view.Epoch(), view.Index())
}

// missingError is a handler's NotFound error: the object may still be created, so a request can wait for it. Errors of
// scope are not wrapped. They also hide what the caller may not see, and the time of the response would reveal which it
// is.
type missingError struct{ error }

func (e missingError) Unwrap() error { return e.error }

// readOnce checks credentials and rights, and reads the response, all from one view.
func (c *call) readOnce(view *state.View) (reply, error) {
	view = view.WithAdmission(c.admit)
	defer c.endComputation()

	if err := c.caller.checkStillValid(view); err != nil {
		return reply{}, err
	}

	at, err := c.scope(view)
	if err != nil {
		return reply{}, err
	}

	c.setStateHeaders(view.Epoch(), view.Index())
	c.showsSecret = false
	c.secretsOf = nil
	c.at = at
	value, err := c.endpoint.read(c, view, at)
	if model.CodeOf(err) == model.NotFound {
		return reply{}, missingError{err}
	}

	if err != nil {
		return reply{}, err
	}

	if value, err = c.page(view.Epoch(), value); err != nil {
		return reply{}, err
	}

	response, err := c.encode(value)
	if err == nil && response.status == http.StatusOK && response.kind != "" {
		response.tag = tagOf(view.Epoch(), response)
	}

	return response, err
}

// sameAnswer reports whether two responses look the same to the caller.
func sameAnswer(a reply, aErr error, b reply, bErr error) bool {
	if aErr != nil && bErr != nil {
		return isMissing(aErr) && isMissing(bErr) && aErr.Error() == bErr.Error()
	}

	return aErr == nil && bErr == nil && a.tag == b.tag && a.status == b.status
}

func isMissing(err error) bool { return errors.As(err, new(missingError)) }

// waitForNewer returns a response once the data that it shows has changed since index, at the latest after c.wait.
// Changes that the caller cannot see do not end the wait. If-None-Match says what the caller has already.
func (c *call) waitForNewer(view *state.View, index uint64) (reply, error) {
	start := time.Now()
	first := view

	// The leader's time is estimated with this node's clock.
	now := func() *state.View { return c.srv.cfg.Store.Local().WithTime(first.Now().Add(time.Since(start))) }
	ctx, cancel := c.waitContext(view, c.wait)
	defer cancel()

	ws := state.NewWatchSetSince(index)
	response, err := c.readOnce(view.Watched(ws))
	news := ws.Changed()
	if news { // the change may be newer than the view
		ws = state.NewWatchSet()
		response, err = c.readOnce(now().Watched(ws))
	}

	for news = news && !c.hasCurrent(response); !news && (err == nil || isMissing(err)); {
		response.body = nil // thousands may wait, and only the tag is compared
		ended := ctx.Err()
		if ended == nil && !ws.Changed() {
			ended = ws.Wait(ctx)
		}

		if err := c.req.Context().Err(); err != nil {
			return reply{}, err
		}

		view = now()
		if view.Epoch() != first.Epoch() {
			return reply{}, c.checkEpoch(view, first.Epoch())
		}

		ws = state.NewWatchSet()
		had := response
		hadErr := err
		response, err = c.readOnce(view.Watched(ws))
		news = ended != nil || !sameAnswer(had, hadErr, response, err)
	}

	return c.withNotModified(response), err
}

// waitContext returns a context that ends after wait, with the request, with the server, and when the caller's key or
// session expires.
func (c *call) waitContext(view *state.View, wait time.Duration) (context.Context, context.CancelFunc) {
	c.endComputation()
	if key := c.caller.key; key != nil && !key.Expires.IsZero() {
		wait = min(wait, max(key.Expires.Sub(view.Now()), 0))
	}

	if session := c.caller.session; session != nil {
		wait = min(wait, max(session.Expires.Sub(view.Now()), 0))
	}

	ctx, cancel := context.WithTimeout(c.req.Context(), wait)
	if c.srv.cfg.Stop == nil {
		return ctx, cancel
	}

	unhook := context.AfterFunc(c.srv.cfg.Stop, cancel)
	return ctx, func() {
		unhook()
		cancel()
	}
}

// setAgeHeader says how old this node's state may be.
func (c *call) setAgeHeader() {
	text := "unknown"
	if c.srv.cfg.Age != nil {
		if age, ok := c.srv.cfg.Age(); ok {
			text = strconv.FormatInt(age.Milliseconds()+1, 10)
		}
	}

	c.header.Set(spec.HeaderAge, text)
}
