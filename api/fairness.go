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
	"github.com/muster-hq/muster/internal/sleep"
)

// shares are this node's limited resources, which are divided fairly among callers and organizations. The field
// comments say who competes for each.
type shares struct {
	renderings slots          // by organization: requests that render templates, or read much
	writes     slots          // by organization: requests that run and commit their transaction
	transfers  slots          // by organization: requests that hold a large content in memory
	runs       slots          // by organization: webhooks that callers wait for
	requests   slots          // by caller
	views      slots          // by organization: processes that compute views
	watches    slots          // by caller: requests that wait for changes
	platforms  slots          // by organization: questions to platforms
	links      slots          // by one-time link
	bytes      *limits.Shares // by organization: bodies and responses in memory
	accounts   *limits.Rates  // by account and route: writes outside of organizations
	errors     *limits.Rates  // by caller: responses with errors

	// longRenderings has an element for each CPU slot that may last until its request's deadline.
	longRenderings chan struct{}
}

// slots is a fair semaphore together with the name of its limit, which is one of LimitNames.
type slots struct {
	*limits.Slots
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
	slots   []func() // release the slots that last until the response is sent
	rated   bool     // the request has been counted in its account's rate limit
	content bool     // one of the slots is for holding a large file in memory

	mu         sync.Mutex // goroutines of a handler may release the CPU slot
	releaseCPU func()     // releases the CPU slot; nil if the request has none
	cpuSince   time.Time  // when the request received the slot
	isLong     bool       // it has an element in shares.longRenderings

	workTime time.Duration // how long the request has computed, as opposed to waited
}

func newShares(l limits.Limits) shares {
	return shares{
		renderings: slots{limits.NewSlots(l.Renderings, 1, l.RequestsWaiting), "renderings"},
		writes:     slots{limits.NewSlots(2*l.Writes, l.Writes, math.MaxInt), "writes"},
		transfers:  slots{limits.NewSlots(math.MaxInt, l.Transfers, l.RequestsWaiting), "transfers"},
		runs:       slots{limits.NewSlots(math.MaxInt, l.WebhookRuns, 0), "webhookRuns"},
		requests:   slots{limits.NewSlots(math.MaxInt, l.Requests, 0), "requests"},
		views:      slots{limits.NewSlots(l.Renderings, 1, l.RequestsWaiting), "views"},
		watches:    slots{limits.NewSlots(math.MaxInt, l.Watches, 0), "watches"},
		platforms:  slots{limits.NewSlots(l.PlatformCalls, l.PlatformCallsAtOnce, l.RequestsWaiting), "platformCalls"},
		links:      slots{limits.NewSlots(math.MaxInt, 1, l.RequestsWaiting), "links"},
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
		return c.takeSlot(c.srv.shares.requests, c.party(), "requests from this address")
	}

	if c.isRead() && (c.wait > 0 || c.wantsStream() || c.endpoint.webSocket) {
		return c.takeSlot(c.srv.shares.watches, c.caller.party(), "requests with these credentials that wait for changes")
	}

	return c.takeSlot(c.srv.shares.requests, c.caller.party(), "requests with these credentials")
}

// takeSlot waits for a party's slot in a shared resource, and holds it until the response is sent. what describes such
// requests in the error.
func (c *call) takeSlot(of slots, party, what string) error {
	release, err := c.acquireSlot(c.req.Context(), of, party, what)
	if err == nil {
		c.slots = append(c.slots, release)
	}

	return err
}

// acquireSlot waits for a party's slot in a shared resource, and returns the function that releases it. It first
// releases the request's CPU slot, because holding one slot while waiting for another could deadlock.
func (c *call) acquireSlot(ctx context.Context, of slots, party, what string) (release func(), err error) {
	c.releaseCPUSlot()
	return acquire(ctx, of, party, what)
}

func acquire(ctx context.Context, of slots, party, what string) (release func(), err error) {
	release, err = of.Acquire(ctx, party)
	if !errors.Is(err, limits.ErrBusy) && !errors.Is(err, context.DeadlineExceeded) {
		return release, err
	}

	if !of.IsTakenByOthers(party) {
		return nil, errTooMany(of.limit, what)
	}

	e := model.Errorf(model.Unavailable, "this node is busy with the requests of others (limit %q); nothing was done: "+
		"try again after the time in Retry-After", of.limit)
	e.RetryAfter = time.Second
	return nil, limitReached(of.limit, e)
}

const (
	// maxWriteWait is how long a change may wait for a slot. It is shorter than the usual timeouts of clients, or an
	// overloaded node would spend all its time on requests that nobody waits for anymore.
	maxWriteWait = 3 * time.Second
	// maxWriteSlotTime limits how long a slow change keeps its slot, so that it can't hold up the others.
	maxWriteSlotTime = time.Second
)

// admitWrite waits for a slot to run and commit a transaction, and returns the function that releases the slot.
//
// Go shares the processors equally among goroutines. On an overloaded node, hundreds of transactions would delay raft's
// heartbeats by seconds, and the cluster would hold one election after another. The slot is held during the commit, so
// a node starts transactions only as fast as the cluster commits them.
func admitWrite(c *call) (end func(), err error) {
	ctx, cancel := context.WithTimeout(c.req.Context(), maxWriteWait)
	defer cancel()

	release, err := c.acquireSlot(ctx, c.srv.shares.writes, c.party(), "changes")
	if err != nil {
		return nil, err
	}

	timer := time.AfterFunc(maxWriteSlotTime, release)
	return func() {
		if timer.Stop() {
			release()
		}
	}, nil
}

// errTooMany returns the error for a request that gets no slot.
func errTooMany(limit, what string) error {
	e := model.Errorf(model.Unavailable, "too many %s run at the same time; nothing was done: "+
		"wait for the responses to some of them, and try again after the time in Retry-After", what)
	e.RetryAfter = time.Second
	return limitReached(limit, e)
}

// isTooMany reports whether err means that a request was refused a slot or has used up a quota.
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

// party returns the name under which the request competes for slots: its organization, or else its caller, or else its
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

	// The request's memory is no longer accounted for, so drop the body and what the steps derived from it.
	c.body = nil
	c.view = nil
	c.endpoint = c.srv.endpoints[c.route.Name]
	c.releaseSlots()
	sleep.For(c.conn, errorDelay)
}

// reserveTransfer waits for a slot to hold a large file in memory. The slot is held until the response is sent.
func (c *call) reserveTransfer() error {
	if c.content {
		return nil
	}

	err := c.takeSlot(c.srv.shares.transfers, c.party(), "uploads and downloads of this organization or caller")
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

	c.slots = append(c.slots, func() { bytes.Add(-n, path...) })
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

// admit waits for a CPU slot, which lets the organization compute something expensive. The slot is held until
// releaseCPUSlot, which must be called before waiting for anything else.
func (c *call) admit(orgID string) (context.Context, error) {
	ctx := c.req.Context()
	return ctx, c.admitWithin(ctx, orgID)
}

// renderingRequests describes the requests that need a CPU slot, for errors.
const renderingRequests = "requests of this organization that render templates or read many objects"

func (c *call) admitWithin(ctx context.Context, orgID string) (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.releaseCPU != nil {
		return c.keepCPUSlot()
	}

	c.releaseCPU, err = acquire(ctx, c.srv.shares.renderings, orgID, renderingRequests)
	c.cpuSince = time.Now()
	return err
}

// longComputation is how long any request may keep its slot while other organizations wait.
const longComputation = 2 * time.Second

// keepCPUSlot decides whether a request may keep its CPU slot. The caller holds c.mu.
//
// A request over many hosts or applications can compute until its deadline. If such requests had all slots, the short
// requests of every other organization would time out. So all slots but one may be long, and a long request in the last
// slot is refused as soon as another organization needs that slot.
func (c *call) keepCPUSlot() error {
	if c.isLong || time.Since(c.cpuSince) < longComputation {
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

// releaseCPUSlot releases the request's CPU slot, if it has one. After a long computation, the slot is released only
// after the same time again, so that an organization which computes constantly leaves half of a CPU to others.
func (c *call) releaseCPUSlot() {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.releaseCPU == nil {
		return
	}

	c.workTime += time.Since(c.cpuSince)
	release := c.releaseCPU
	switch elapsed := time.Since(c.cpuSince); {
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

	c.releaseCPU = nil
	c.isLong = false
}

// endRead releases the CPU slot of a read that began at start. A read that asked for no slot has worked all that time.
func (c *call) endRead(start time.Time) {
	c.releaseCPUSlot()
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.cpuSince.Before(start) {
		c.workTime = time.Since(start)
	}
}

// hasWorkedTooLong reports whether the request has reached its deadline mostly because of its own work.
func (c *call) hasWorkedTooLong() bool {
	if !errors.Is(c.req.Context().Err(), context.DeadlineExceeded) {
		return false
	}

	c.releaseCPUSlot()
	c.mu.Lock()
	defer c.mu.Unlock()

	return c.workTime > c.srv.cfg.Timeout/2
}

// releaseSlots releases everything that the request holds.
func (c *call) releaseSlots() {
	c.releaseCPUSlot()
	for _, release := range c.slots {
		release()
	}

	c.slots = nil
}

// party returns the id of the user or API key.
func (c caller) party() string {
	if c.user != nil {
		return c.user.ID
	}

	return c.key.ID
}
