package api

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/limits"
)

// shares are this node's limited resources, which callers and organizations use in turns. The field comments say who
// competes for each.
type shares struct {
	renderings turns          // by organization: requests that render templates, or read much
	writes     turns          // by organization: requests that run and commit their transaction
	transfers  turns          // by organization: requests that hold a large content in memory
	runs       turns          // by organization: webhooks that callers wait for
	requests   turns          // by caller
	views      turns          // by organization: processes that compute views
	watches    turns          // by caller: requests that wait for changes
	platforms  turns          // by organization: questions to platforms
	links      turns          // by one-time link
	bytes      *limits.Shares // by organization: bodies and responses in memory
	accounts   *limits.Rates  // by account and route: writes outside of organizations
	errors     *limits.Rates  // by caller: responses with errors

	// longRenderings has an element for each rendering turn that may last until its request's deadline.
	longRenderings chan struct{}
}

// turns is a fair semaphore together with the name of its limit, which is one of LimitNames.
type turns struct {
	*limits.Turns
	limit string
}

// LimitNames returns the values of Answered.Limit.
func LimitNames() []string {
	return []string{
		"renderings", "writes", "transfers", "webhookRuns", "requests", "views", "watches", "platformCalls", "links",
		"requestBytes", "accountWrites", "logins",
		"requestsPerSecond", "bytesPerSecond",
	}
}

// limitError is the error of a request that a limit refused.
type limitError struct {
	error
	limit string
}

func (e *limitError) Unwrap() error { return e.error }

// limitReached returns an error with the status 429. limit is one of LimitNames.
func limitReached(limit string, e *model.Error) error {
	return &limitError{&statusError{http.StatusTooManyRequests, e}, limit}
}

// heldShares is the part of the shares that a request currently holds.
type heldShares struct {
	turns   []func() // end the turns that last until the response is sent
	rated   bool     // the request has been counted in its account's rate limit
	content bool     // one of the turns is for holding a large file in memory

	mu        sync.Mutex // goroutines of a handler may end the computation
	computing func()     // ends the turn of an expensive computation
	computed  time.Time  // when it began
	isLong    bool       // it has an element in shares.longRenderings
}

func newShares(l limits.Limits) shares {
	return shares{
		renderings: turns{limits.NewTurns(l.Renderings, 1, l.RequestsWaiting), "renderings"},
		writes:     turns{limits.NewTurns(2*l.Writes, l.Writes, math.MaxInt), "writes"},
		transfers:  turns{limits.NewTurns(math.MaxInt, l.Transfers, l.RequestsWaiting), "transfers"},
		runs:       turns{limits.NewTurns(math.MaxInt, l.WebhookRuns, 0), "webhookRuns"},
		requests:   turns{limits.NewTurns(math.MaxInt, l.Requests, 0), "requests"},
		views:      turns{limits.NewTurns(l.Renderings, 1, l.RequestsWaiting), "views"},
		watches:    turns{limits.NewTurns(math.MaxInt, l.Watches, 0), "watches"},
		platforms:  turns{limits.NewTurns(l.PlatformCalls, l.PlatformCallsAtOnce, l.RequestsWaiting), "platformCalls"},
		links:      turns{limits.NewTurns(math.MaxInt, 1, l.RequestsWaiting), "links"},
		bytes:      limits.NewShares(l.RequestBytes),
		accounts:   limits.NewRates(l.AccountWrites, int(100*l.AccountWrites)),
		errors:     limits.NewRates(l.ErrorsPerSecond, int(2*l.ErrorsPerSecond)),

		longRenderings: make(chan struct{}, max(l.Renderings-1, 1)),
	}
}

// admitRequest counts a request among the concurrent requests of its caller, or of its IP address on a public route.
// Requests that wait for changes have a separate limit, so that they don't crowd out others.
func admitRequest(c *call) error {
	if c.route.Public {
		return c.take(c.srv.shares.requests, c.party(), "requests from this address")
	}

	if c.isRead() && (c.wait > 0 || c.wantsStream() || c.endpoint.webSocket) {
		return c.take(c.srv.shares.watches, c.caller.party(), "requests with these credentials that wait for changes")
	}

	return c.take(c.srv.shares.requests, c.caller.party(), "requests with these credentials")
}

// take waits for a party's turn at a shared resource, and holds it until the response is sent. what describes such
// requests in the error.
func (c *call) take(of turns, party, what string) error {
	release, err := c.turn(c.req.Context(), of, party, what)
	if err == nil {
		c.turns = append(c.turns, release)
	}

	return err
}

// turn waits for a party's turn at a shared resource, and returns the function that releases it. It first ends the
// request's computing turn, because holding one turn while waiting for another could deadlock.
func (c *call) turn(ctx context.Context, of turns, party, what string) (release func(), err error) {
	c.endComputation()
	return acquire(ctx, of, party, what)
}

func acquire(ctx context.Context, of turns, party, what string) (release func(), err error) {
	release, err = of.Acquire(ctx, party)
	if errors.Is(err, limits.ErrBusy) || errors.Is(err, context.DeadlineExceeded) {
		return nil, errTooMany(of.limit, what)
	}

	return release, err
}

const (
	// maxWriteWait is how long a change may wait for its turn. It is shorter than the usual timeouts of clients, or an
	// overloaded node would spend all its time on requests that nobody waits for anymore.
	maxWriteWait = 3 * time.Second
	// maxWriteTurn ends the turn of a slow change, so that it can't hold up the others.
	maxWriteTurn = time.Second
)

// admitWrite waits for the request's turn to run and commit its transaction, and returns the function that ends the
// turn.
//
// Go shares the processors equally among goroutines. On an overloaded node, hundreds of transactions would delay raft's
// heartbeats by seconds, and the cluster would hold one election after another. A turn includes the commit, so a node
// starts transactions only as fast as the cluster commits them.
func admitWrite(c *call) (end func(), err error) {
	ctx, cancel := context.WithTimeout(c.req.Context(), maxWriteWait)
	defer cancel()

	release, err := c.turn(ctx, c.srv.shares.writes, c.party(), "changes")
	if err != nil {
		return nil, err
	}

	timer := time.AfterFunc(maxWriteTurn, release)
	return func() {
		if timer.Stop() {
			release()
		}
	}, nil
}

// errTooMany returns the error for a request that gets no turn.
func errTooMany(limit, what string) error {
	e := model.Errorf(model.Unavailable, "too many %s run at the same time; nothing was done: "+
		"wait for the responses to some of them, and try again after the time in Retry-After", what)
	e.RetryAfter = time.Second
	return limitReached(limit, e)
}

// isTooMany reports whether err means that a request was refused a turn or has used up a quota.
func isTooMany(err error) bool {
	e, ok := errors.AsType[*statusError](err)
	return ok && e.status == http.StatusTooManyRequests
}

// chargeAccount rate-limits a user's changes outside of organizations, which no quota covers. Each route has its own
// rate, and sessions are counted separately from the password, so that a stolen session cannot keep the owner from
// ending it.
func chargeAccount(c *call) error {
	if c.rated || c.caller.user == nil || c.caller.isAdmin() {
		return nil
	}

	wait := c.srv.shares.accounts.Take(fmt.Sprint(c.caller.user.ID, c.route.Name, c.caller.session != nil), 1)
	c.rated = wait == 0
	if c.rated {
		return nil
	}

	e := model.Errorf(model.Unavailable,
		"this account has sent this request too often; nothing was done: try again after the time in Retry-After")
	e.RetryAfter = wait
	return limitReached("accountWrites", e)
}

// Sizes of bodies and responses in bytes.
const (
	smallContent  = 64 << 10 // up to this size, the limit on concurrent requests is enough
	largeResponse = 1 << 20  // above this size, a response counts as a large transfer
)

// party returns the name under which the request competes for turns: its organization, or else its caller, or else its
// network.
func (c *call) party() string {
	if c.chargedOrgID != "" {
		return c.chargedOrgID
	}

	return c.sender()
}

// sender returns the id of the caller, or the client's network if the request is not authenticated.
func (c *call) sender() string {
	if c.caller.user != nil || c.caller.key != nil {
		return c.caller.party()
	}

	return limits.Network(c.address)
}

// errorDelay is how long an error waits if its sender causes too many.
const errorDelay = time.Second

// delayError delays an error response if its sender causes too many errors. A refusal is cheap, but hundreds of clients
// that retry immediately would still use all CPUs.
func delayError(c *call) {
	if c.srv.shares.errors.Take(c.sender(), 1) == 0 {
		return
	}

	// The turns that account for the request's memory end here, so drop the body and what the steps derived from it.
	c.body = nil
	c.view = nil
	c.endpoint = c.srv.endpoints[c.route.Name]
	c.endTurns()
	select {
	case <-time.After(errorDelay):
	case <-c.conn.Done():
	}
}

// reserveTransfer waits for the request's turn to hold a large file in memory. The turn lasts until the response is
// sent.
func (c *call) reserveTransfer() error {
	if c.content {
		return nil
	}

	err := c.take(c.srv.shares.transfers, c.party(), "uploads and downloads of this organization or caller")
	c.content = err == nil
	return err
}

// reserveMemory counts n bytes of memory against the request's party until the response is sent. It fails instead of
// waiting, because the memory is already in use.
func (c *call) reserveMemory(n int) error {
	path := []string{c.party()}

	// An attacker can use many addresses, so all requests outside of organizations share one allowance.
	if c.chargedOrgID == "" {
		path = []string{"", c.party()}
	}

	bytes := c.srv.shares.bytes
	if !bytes.Take(n, path...) {
		return errTooMany("requestBytes", "large requests and responses of this organization or caller")
	}

	c.turns = append(c.turns, func() { bytes.Add(-n, path...) })
	return nil
}

// holdResponse accounts for a large response, which stays in memory while a slow client reads it. The response to a
// committed change is never refused.
func holdResponse(c *call, size int) error {
	if size <= smallContent {
		return nil
	}

	err := c.reserveMemory(size)
	if err == nil && size > largeResponse {
		err = c.reserveTransfer()
	}

	if c.committed {
		return nil
	}

	return err
}

// admit waits for the organization's turn to compute something expensive. The turn lasts until endComputation, which
// must be called before waiting for anything else.
func (c *call) admit(orgID string) (context.Context, error) {
	ctx := c.req.Context()
	return ctx, c.admitWithin(ctx, orgID)
}

// renderingRequests describes the requests that need a rendering turn, for errors.
const renderingRequests = "requests of this organization that render templates or read many objects"

func (c *call) admitWithin(ctx context.Context, orgID string) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.computing != nil {
		return c.continueComputation()
	}

	c.computing, err = acquire(ctx, c.srv.shares.renderings, orgID, renderingRequests)
	c.computed = time.Now()
	return err
}

// longComputation is how long any request may keep its turn while other organizations wait.
const longComputation = 2 * time.Second

// continueComputation decides whether a request may keep its computing turn. The caller holds c.mu.
//
// A request over many hosts or applications can compute until its deadline. If such requests had all turns, the short
// requests of every other organization would time out. So all turns but one may be long, and a long request in the last
// turn is refused as soon as another organization needs that turn.
func (c *call) continueComputation() error {
	if c.isLong || time.Since(c.computed) < longComputation {
		return nil
	}

	select {
	case c.srv.shares.longRenderings <- struct{}{}:
		c.isLong = true
		return nil
	default:
	}

	if c.srv.shares.renderings.HasWaiting() {
		return errTooMany(c.srv.shares.renderings.limit, "requests that compute for a long time")
	}

	return nil
}

// shortComputation is how long a computation may take without a pause after it.
const shortComputation = 50 * time.Millisecond

// endComputation ends the request's computing turn, if it has one. After a long computation, the turn is released only
// after the same time again, so that an organization which computes constantly leaves half of a CPU to others.
func (c *call) endComputation() {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.computing == nil {
		return
	}

	release := c.computing
	switch elapsed := time.Since(c.computed); {
	case c.isLong:
		time.AfterFunc(elapsed, func() {
			<-c.srv.shares.longRenderings
			release()
		})
	case elapsed > shortComputation:
		time.AfterFunc(min(elapsed, longComputation), release)
	default:
		release()
	}

	c.computing = nil
	c.isLong = false
}

// endTurns releases everything that the request holds.
func (c *call) endTurns() {
	c.endComputation()
	for _, release := range c.turns {
		release()
	}

	c.turns = nil
}

// party returns the id of the user or API key.
func (c caller) party() string {
	if c.user != nil {
		return c.user.ID
	}

	return c.key.ID
}
