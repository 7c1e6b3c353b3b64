package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"runtime/debug"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/klauspost/compress/gzhttp"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/rules/enrollment"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// call is one request: what was sent, who sent it, and what is answered.
type call struct {
	srv *Server
	request
	caller  caller
	attempt *auth.Attempt // of a caller who sent a password that was not verified lately
	outcome
	*held

	// Set by one step of an endpoint for the next.
	passwordHash string         // hash of the password in the body
	skipped      bool           // the selector of the job that was run matched no host
	ranJob       *model.JobRow  // after its run
	waitFor      string         // id of the host or the deletion that the response waits for
	webhook      *webhookRun    // recorded, and run after the transaction
	invitedTo    string         // id of the organization whose invitation the caller answers
	tree         *filetree.Tree // unpacked from the body

	refusal error              // of a platform or an agent that was asked before the write
	orphan  *model.InstanceRow // to be adopted

	candidates []enrollment.Candidate // pending machines that the body names

	fetched  []byte          // the drifted file of a machine
	adoption *model.Adoption // of drift

	gates gating

	site       string // whose writes the request has run
	partOfSite bool   // the call is one of them, so it has no rollout of its own
}

// serve answers a request.
func (s *Server) serve(g *gin.Context) {
	c := &call{srv: s, outcome: outcome{writer: g.Writer, header: g.Writer.Header()}, held: &held{}}
	conn := context.WithValue(g.Request.Context(), callKey{}, c)
	c.request = request{
		req:     g.Request.WithContext(conn),
		unread:  g.Request.Body,
		id:      requestID(g.Request.Header),
		address: s.cfg.Login.Proxies.Client(g.Request),
		began:   time.Now(),
		conn:    conn,
	}

	c.req.Body = unadmittedBody{}
	defer c.end()
	defer c.endTurns()

	c.header.Set(spec.HeaderRequestID, c.id)
	c.header.Set("Cache-Control", "no-store")
	c.header.Set("X-Content-Type-Options", "nosniff")

	// A frame would show secrets, given the cookie.
	c.header.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")

	// removed if the response holds no secret
	c.header.Set(gzhttp.HeaderNoCompression, "1")
	if s.origins.allow(c.header, c.req) {
		g.Status(http.StatusNoContent)
		g.Writer.WriteHeaderNow()
		return
	}

	response, err := c.recovered(c.answer)
	c.endComputation()
	if err == nil && !response.sent {
		if c.compressible(response) {
			c.header.Del(gzhttp.HeaderNoCompression)
		}

		c.chargeBytes(len(response.body))
		if err = c.holdResponse(len(response.body)); err == nil {
			err = response.send(g.Writer)
		}
	}

	if err != nil && !g.Writer.Written() {
		if model.CodeOf(err) == model.Internal && c.req.Context().Err() == nil {
			s.cfg.Log.Error("a request failed", "id", c.id, "route", c.route.Name, "error", err)
		}

		c.delayError()
		writeError(g.Writer, c.req, err, c.id)
	}

	c.observe(g.Writer.Status(), err)
	c.log(g.Writer.Status())
}

// log writes the request's log line. It bypasses slog.Logger, which looks up the caller's source line: that costs more
// than the line itself.
func (c *call) log(status int) {
	ctx := c.req.Context()
	to := c.srv.cfg.Log.Handler()
	if !to.Enabled(ctx, slog.LevelInfo) {
		return
	}

	now := time.Now()
	line := slog.NewRecord(now, slog.LevelInfo, "request", 0)
	line.AddAttrs(slog.String("id", c.id), slog.String("method", c.req.Method),
		slog.String("path", loggedPath(c.srv.cfg.Root, c.req.URL.Path)),
		slog.String("route", c.route.Name), slog.Int("status", status), slog.String("caller", c.caller.name),
		slog.String("address", c.address.String()), slog.Duration("took", now.Sub(c.began)))
	if name := c.organizationName(); name != "" {
		line.AddAttrs(slog.String("organization", name))
	}

	if id := traceID(c.req.Header.Get("Traceparent")); id != "" {
		line.AddAttrs(slog.String("trace", id))
	}

	_ = to.Handle(ctx, line) // slog.Logger ignores the error, too
}

// recovered runs answer, and turns panics and timeouts into errors.
func (c *call) recovered(answer func() (reply, error)) (response reply, err error) {
	defer func() {
		if p := recover(); p == http.ErrAbortHandler { //nolint:errorlint // net/http compares it so, too
			panic(p)
		} else if bad, ok := state.Unreadable(p); ok {
			response = reply{}
			err = c.timeout(bad)
		} else if p != nil {
			c.srv.cfg.Log.Error("a handler panicked", "id", c.id, "route", c.route.Name,
				"panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			response = reply{}
			err = model.Errorf(model.Internal, "panic")
		}
	}()
	response, err = answer()
	return response, c.timeout(err)
}

// timeout adds a code to the error of an ended context. For a write, it is unknown whether it took effect.
func (c *call) timeout(err error) error {
	var e *model.Error
	if err == nil || (!errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled)) ||
		errors.As(err, &e) {
		return err
	}

	if c.isRead() {
		return &model.Error{
			Code:     model.Unavailable,
			Messages: []string{"the cluster did not answer in time: try again"},
			Err:      err,
		}
	}

	return &model.Error{
		Code:     model.Unknown,
		Messages: []string{"the outcome is not known yet: look before trying again"},
		Err:      err,
	}
}

// answer finds the endpoint, identifies the caller, and runs the endpoint.
func (c *call) answer() (reply, error) {
	if err := c.find(); err != nil {
		return reply{}, err
	}

	if err := c.setDeadlines(); err != nil {
		return reply{}, err
	}

	if err := c.srv.cross.Check(c.req); err != nil {
		return reply{}, model.Errorf(model.Forbidden, "requests from pages of other sites are refused")
	}

	if err := c.validateGateParameters(); err != nil {
		return reply{}, err
	}

	dry, err := c.wantsDryRun()
	if err = cmp.Or(err, c.validatePlanParameter()); err != nil {
		return reply{}, err
	}

	var view *state.View
	if !c.route.Public {
		if view, err = c.srv.authenticate(c); err != nil {
			return reply{}, err
		}

		c.setStateHeaders(view.Epoch(), view.Index())
		view = view.WithAdmission(c.admit)
	}

	if err := c.begin(); err != nil {
		return reply{}, err
	}

	switch {
	case !c.route.Built():
		return reply{}, notImplemented(c.route)
	case c.endpoint.site && !c.caller.admin():
		return reply{}, model.Errorf(model.Forbidden, "only an administrator of the site may do this")
	case dry:
		return c.dryRun()
	case c.endpoint.read != nil:
		return c.readAndAudit(view)
	case c.endpoint.write != nil:
		return c.runWrite(view)
	}

	return c.runOther(view)
}

// runOther runs an endpoint that neither only reads nor is a transaction.
func (c *call) runOther(view *state.View) (reply, error) {
	if c.req.Header.Get(spec.HeaderIdempotencyKey) != "" {
		return reply{}, model.Errorf(model.Invalid, "%s: this request takes no idempotency key: leave the header out",
			spec.HeaderIdempotencyKey)
	}

	if !c.endpoint.ownWait && (c.query.Has("index") || c.query.Has("wait")) {
		return reply{}, model.Errorf(model.Invalid, "index, wait: this request cannot wait for changes: leave them out")
	}

	at, err := c.scope(view)
	if c.endpoint.owner != nil {
		view, err = c.authorizeAddress()
	}

	if err != nil {
		return reply{}, err // before the body is read
	}

	if err := c.readBody(); err != nil {
		return reply{}, err
	}

	value, err := c.endpoint.run(c, view, at)
	if err != nil {
		return reply{}, err
	}

	c.committed = c.committed || (!c.isRead() && c.endpoint.changes(c.req.Method))
	if c.endpoint.audit == auditedAfter {
		c.auditAfter()
	}

	if c.isRead() {
		if value, err = c.page(c.srv.cfg.Store.Local().Epoch(), value); err != nil {
			return reply{}, err
		}
	}

	return c.encode(value)
}

// authorizeAddress checks an address that is a secret, and counts the request for the organization that it belongs to.
// It returns the view in which the address was found.
func (c *call) authorizeAddress() (*state.View, error) {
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

	return view, c.take(c.srv.shares.requests, "addresses of "+orgID,
		"requests of this organization's installers and one-time addresses")
}
