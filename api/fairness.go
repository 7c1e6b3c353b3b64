package api

import (
	"context"
	"errors"
	"math"
	"net/http"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/limits"
)

// shares are what callers share at this node.
type shares struct {
	renderings *limits.Turns // by organization: requests that render templates, or read much
	transfers  *limits.Turns // by organization: requests that hold a large content in memory
	runs       *limits.Turns // by organization: webhooks that callers wait for
	requests   *limits.Turns // by caller
	views      *limits.Turns // by organization: processes that compute views
	watches    *limits.Turns // by caller: requests that wait for changes
}

func newShares(l limits.Limits) shares {
	return shares{
		renderings: limits.NewTurns(l.Renderings, 1, l.RequestsWaiting),
		transfers:  limits.NewTurns(math.MaxInt, l.Transfers, l.RequestsWaiting),
		runs:       limits.NewTurns(math.MaxInt, l.WebhookRuns, 0),
		requests:   limits.NewTurns(math.MaxInt, l.Requests, 0),
		views:      limits.NewTurns(l.Renderings, 1, l.RequestsWaiting),
		watches:    limits.NewTurns(math.MaxInt, l.Watches, 0),
	}
}

// begin counts the request among those of its caller.
func (c *call) begin() error {
	if c.isRead() && (c.wait > 0 || c.wantsStream() || c.endpoint.webSocket) {
		return c.take(c.srv.shares.watches, c.caller.party(), "requests with these credentials that wait for changes")
	}
	return c.take(c.srv.shares.requests, c.caller.party(), "requests with these credentials")
}

// take waits for a turn of a party at something shared, and keeps it until the response is sent. what describes the request in the error.
func (c *call) take(of *limits.Turns, party, what string) error {
	release, err := c.turn(of, party, what)
	if err == nil {
		c.turns = append(c.turns, release)
	}
	return err
}

func (c *call) turn(of *limits.Turns, party, what string) (release func(), err error) {
	release, err = of.Acquire(c.req.Context(), party)
	if err == nil || !errors.Is(err, limits.ErrBusy) && !errors.Is(err, context.DeadlineExceeded) {
		return release, err
	}
	e := model.Errorf(model.Unavailable, "too many %s run at the same time; nothing was done: wait for the responses to some of them, and try again after the time in Retry-After", what)
	e.RetryAfter = time.Second
	return nil, &statusError{http.StatusTooManyRequests, e}
}

// largeAnswer is the size in bytes above which a response counts as a large content.
const largeAnswer = 1 << 20

// holdContent waits until the request may hold a large content in memory.
func (c *call) holdContent() error {
	party, what := c.charged, "uploads and downloads of this organization"
	if party == "" { // outside of organizations, possibly without credentials
		party, what = c.address.String(), "uploads and downloads from this address"
	}
	return c.take(c.srv.shares.transfers, party, what)
}

// holdLarge waits until a response may be sent, if it is large: its reader may be slow.
func (c *call) holdLarge(size int) error {
	if size <= largeAnswer || len(c.turns) > 1 { // a turn besides that of the request is one for the content
		return nil
	}
	return c.holdContent()
}

// admit waits until the request may compute something expensive for an organization. Call endComputation when the computation ends, and
// before anything else is waited for.
func (c *call) admit(orgID string) (err error) {
	if c.computing == nil {
		c.computing, err = c.turn(c.srv.shares.renderings, orgID, "requests of this organization that render templates or read many objects")
		c.computed = time.Now()
	}
	return err
}

// shortComputation is how long a computation may take without a pause after it.
const shortComputation = 50 * time.Millisecond

// endComputation lets the next request compute. After a long computation the organization pauses for as long as it took, so that one which
// always computes leaves half of a processor to others.
func (c *call) endComputation() {
	if c.computing == nil {
		return
	}
	if took := time.Since(c.computed); took > shortComputation {
		time.AfterFunc(took, c.computing)
	} else {
		c.computing()
	}
	c.computing = nil
}

// endTurns returns everything that the request has taken.
func (c *call) endTurns() {
	c.endComputation()
	for _, release := range c.turns {
		release()
	}
	c.turns = nil
}

// party returns the name of the caller for turns.
func (c caller) party() string {
	if c.user != nil {
		return c.user.ID
	}
	return c.key.ID
}
