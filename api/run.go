package api

import (
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// authorizeRun checks the caller's permissions for an endpoint with a run handler, and refuses the options that only
// reads and transactions support. It stores the scope in c.at and returns the view for the handler.
func authorizeRun(c *call, view *state.View) (*state.View, error) {
	// A key tells clients and proxies that they may repeat the request. Only a transaction can record it, so a handler
	// that changes something would run twice.
	if c.req.Header.Get(spec.HeaderIdempotencyKey) != "" && c.endpoint.changes(c.req.Method) {
		return nil, &model.Error{
			Code:     model.Invalid,
			Messages: []string{spec.HeaderIdempotencyKey + ": this request takes no idempotency key: omit the header"},
			Paths:    []string{spec.HeaderIdempotencyKey},
		}
	}

	if !c.endpoint.ownWait && (c.query.Has("index") || c.query.Has("wait")) {
		return nil, model.Errorf(model.Invalid, "index, wait: this request cannot wait for changes: leave them out")
	}

	if c.endpoint.owner != nil {
		return authorizeAddress(c)
	}

	var err error
	c.at, err = c.scope(view)
	return view, err
}

// authorizeAddress authorizes a request whose URL is itself the secret, such as a one-time link. The request counts
// toward the quota of the organization that owns the URL. authorizeAddress returns the view in which it found the URL.
func authorizeAddress(c *call) (*state.View, error) {
	view, err := c.srv.cfg.Store.View(c.req.Context())
	if err != nil {
		return nil, err
	}

	orgID, err := c.endpoint.owner(c, view)
	if err != nil {
		return nil, err
	}

	if err := c.charge(view, orgID); err != nil {
		return nil, err
	}

	if !c.endpoint.whileSuspended && lookup.Suspended(view, orgID) {
		return nil, errSuspended()
	}

	return view, c.takeSlot(c.srv.shares.requests, "addresses of "+orgID,
		"requests of this organization's installers and one-time addresses")
}

// runOther reads the body and calls the endpoint's run handler, which is neither a plain read nor a transaction: it
// streams, asks a machine, or changes the cluster. authorizeRun must have succeeded.
func runOther(c *call, view *state.View) (reply, error) {
	if err := readBody(c); err != nil {
		return reply{}, err
	}

	if err := authorizeAfterBody(c); err != nil {
		return reply{}, err
	}

	value, err := c.endpoint.run(c, view, c.at)
	if err != nil {
		return reply{}, err
	}

	// The handler has changed something, so its response must not be refused by a memory limit.
	if !c.isRead() && c.endpoint.changes(c.req.Method) {
		c.committed = true
	}

	if c.endpoint.audit == auditedAfter {
		auditAfter(c)
	}

	if c.isRead() {
		if value, err = paginate(c, c.srv.cfg.Store.Local().Epoch(), value); err != nil {
			return reply{}, err
		}
	}

	return c.encode(value)
}

// authorizeAfterBody checks the caller's credentials and permissions again once the body has arrived. The client
// decides how long that takes, and a run handler has no transaction that would notice a revocation.
func authorizeAfterBody(c *call) error {
	if c.route.Public || c.endpoint.body == noBody {
		return nil
	}

	// The local state is at least as new as the view that authorized the request, and it needs no leader.
	local := c.srv.cfg.Store.Local()
	_, err := c.reauthorize(local)
	return err
}
