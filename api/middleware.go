package api

import (
	"crypto/rand"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/klauspost/compress/gzhttp"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// This file has the stages of a request, in the order in which newRouter chains them. They share their results through
// the request's call. Nothing keeps the gin.Context, which Gin reuses for later requests.

// callFrom returns the call of the request that Gin is serving.
func callFrom(g *gin.Context) *call { return callOf(g.Request.Context()) }

// abort skips the remaining stages. responseMiddleware then sends err to the client.
func abort(g *gin.Context, err error) {
	_ = g.Error(explainTimeout(callFrom(g), err)) // it returns its argument
	g.Abort()
}

// lastError returns the error with which the request failed, or nil.
func lastError(g *gin.Context) error {
	if last := g.Errors.Last(); last != nil {
		return last.Err
	}

	return nil
}

// callMiddleware connects the call to the response. Once the request is over, it releases the call's slots and timer.
func callMiddleware(g *gin.Context) {
	c := callFrom(g)
	c.writer = g.Writer
	c.header = g.Writer.Header()
	defer c.end()
	defer c.releaseSlots()

	g.Next()
}

// requestIDMiddleware assigns the id that identifies the request in its response, the server's log and the audit log.
func requestIDMiddleware(g *gin.Context) {
	c := callFrom(g)
	c.id = requestID(c.req.Header)
	c.header.Set(spec.HeaderRequestID, c.id)
}

// requestID returns the id that the client sent if it is valid, and otherwise a new one.
func requestID(h http.Header) string {
	const chars = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz._~:/+=-"
	if id := h.Get(spec.HeaderRequestID); id != "" && len(id) <= 128 && strings.Trim(id, chars) == "" {
		return id
	}

	return rand.Text()
}

// securityHeadersMiddleware sets the headers that keep secrets in a response from leaking.
func securityHeadersMiddleware(g *gin.Context) {
	header := g.Writer.Header()
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")

	// A browser would send the session cookie for a frame in another page, and show the secrets there.
	header.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")

	// sendResponse allows compression once it knows that the response has no secrets.
	header.Set(gzhttp.HeaderNoCompression, "1")
}

// corsMiddleware sets the CORS headers for allowed origins, and responds to their preflight requests.
func (s *Server) corsMiddleware(g *gin.Context) {
	if isPreflight := s.origins.allow(g.Writer.Header(), g.Request); isPreflight {
		g.AbortWithStatus(http.StatusNoContent)
	}
}

// loggingMiddleware reports each request to the Observer and logs it, after the response was sent. It also counts
// refusals for the audit log.
func loggingMiddleware(g *gin.Context) {
	g.Next()

	c := callFrom(g)
	observeRequest(c, g.Writer.Status(), lastError(g))
	failedAccount := noteRefusal(c, g.Writer.Status(), lastError(g))
	logRequest(c, g.Writer.Status(), failedAccount)
}

// logRequest writes the request's log line. It bypasses slog.Logger, because the Logger looks up its caller's source
// line, which costs more than writing the line. failedAccount is the account of a failed login, or "".
func logRequest(c *call, status int, failedAccount string) {
	ctx := c.req.Context()
	handler := c.srv.cfg.Log.Handler()
	if !handler.Enabled(ctx, slog.LevelInfo) {
		return
	}

	now := time.Now()
	line := slog.NewRecord(now, slog.LevelInfo, "request", 0)
	line.AddAttrs(slog.String("id", c.id), slog.String("method", c.req.Method),
		slog.String("path", loggedPath(c.srv.cfg.Root, c.req.URL.Path)),
		slog.String("route", c.route.Name), slog.Int("status", status), slog.String("caller", c.caller.name),
		slog.String("address", c.address.String()), slog.Duration("took", now.Sub(c.start)))
	if failedAccount != "" {
		line.AddAttrs(slog.String("account", failedAccount))
	}

	if name := organizationName(c); name != "" {
		line.AddAttrs(slog.String("organization", name))
	}

	if id := traceID(c.req.Header.Get("Traceparent")); id != "" {
		line.AddAttrs(slog.String("trace", id))
	}

	_ = handler.Handle(ctx, line) // slog.Logger ignores the error, too
}

// responseMiddleware sends the endpoint's response, or the error with which a later stage aborted. All error responses
// are written here.
func responseMiddleware(g *gin.Context) {
	g.Next()

	// The client may read slowly, so let other requests compute in the meantime.
	c := callFrom(g)
	c.releaseCPUSlot()
	if lastError(g) == nil && !c.response.sent {
		if err := sendResponse(c, c.response); err != nil {
			_ = g.Error(err) // it returns its argument
		}
	}

	// Once a response has started, an error can no longer be sent.
	err := lastError(g)
	if err == nil || g.Writer.Written() {
		return
	}

	// The client is not told the details of an internal error, so they are logged, unless the request was canceled or
	// timed out.
	if model.CodeOf(err) == model.Internal && c.req.Context().Err() == nil {
		c.srv.cfg.Log.Error("a request failed", "id", c.id, "route", c.route.Name, "error", err)
	}

	// Slow down clients that cause many errors.
	delayError(c)
	writeError(g.Writer, c.req, err, c.id)
}

// sendResponse counts a response against the caller's limits and writes it.
func sendResponse(c *call, response reply) error {
	if isCompressible(c, response) {
		c.header.Del(gzhttp.HeaderNoCompression)
	}

	c.chargeBytes(len(response.body))
	if err := holdResponse(c, len(response.body)); err != nil {
		return err
	}

	return response.send(c.writer)
}

// recoveryMiddleware turns a panic in a later stage into an error response.
func recoveryMiddleware(g *gin.Context) {
	defer func() {
		if p := recover(); p != nil {
			abort(g, panicError(callFrom(g), p))
		}
	}()

	g.Next()
}

// panicError returns the error for a recovered panic. The store panics when it cannot read a row or is refused a slot,
// and then has an error of its own. Any other panic is a bug and goes to the store's guard, except for
// http.ErrAbortHandler, which panicError raises again so that net/http closes the connection.
func panicError(c *call, p any) error {
	if p == http.ErrAbortHandler { //nolint:errorlint // net/http compares it this way, too
		panic(p)
	}

	if err, ok := state.Unreadable(p); ok {
		return err
	}

	return c.srv.cfg.Store.Local().Guard().Recovered(p)
}

// routeMiddleware returns the first stage of a route. It stores the route and its parameters in the call.
func routeMiddleware(pattern *routePattern) gin.HandlerFunc {
	return func(g *gin.Context) {
		c := callFrom(g)
		if c.segments == nil { // splitPath refused the path, and Gin matched it as it was sent
			handleNoRoute(g)
			return
		}

		if err := bindRoute(c, pattern.Route, pattern.paramValues(c.segments)); err != nil {
			abort(g, err)
		}
	}
}

// deadlineMiddleware starts the request's timeout.
func deadlineMiddleware(g *gin.Context) {
	if err := setDeadlines(callFrom(g)); err != nil {
		abort(g, err)
	}
}

// crossOriginMiddleware prevents cross-site request forgery: it refuses changes that a page of another origin sends.
func (s *Server) crossOriginMiddleware(g *gin.Context) {
	if err := s.cross.Check(callFrom(g).req); err != nil {
		abort(g, model.Errorf(model.Forbidden, "requests from pages of other sites are refused"))
	}
}

// parameterMiddleware validates the query parameters that decide whether and when a change takes effect: at, emergency,
// dry_run and plan. It also refuses unknown parameters.
func parameterMiddleware(g *gin.Context) {
	c := callFrom(g)
	if err := validateGateParameters(c); err != nil {
		abort(g, err)
		return
	}

	var err error
	if c.isDryRun, err = wantsDryRun(c); err != nil {
		abort(g, err)
		return
	}

	if err := validatePlanParameter(c); err != nil {
		abort(g, err)
		return
	}

	if err := checkParameterNames(c); err != nil {
		abort(g, err)
	}
}

// checkParameterNames returns Invalid if a change has a query parameter that its route doesn't know. That may be a
// misspelled safeguard, or one from a newer version. Public routes are exempt, because other programs build their URLs.
func checkParameterNames(c *call) error {
	isChange := !c.isRead() || c.route.Writes
	if len(c.query) == 0 || !isChange || c.route.Public || !c.route.Built() {
		return nil
	}

	var known []string
	for _, param := range c.route.Params() {
		known = append(known, param.Name)
	}

	// ComodIT's client adds these to requests whether they apply or not, as the web interface does with obfuscate.
	ignored := []string{
		"force", "trigger_application_handler", spec.ParamTriggerWorkflows, "populate", "default", "test", "flavor",
		"obfuscate",
	}

	for name := range c.query {
		if !slices.Contains(known, name) && !slices.Contains(ignored, name) {
			return model.Errorf(model.Invalid, "unknown query parameter %.80q; nothing was done: this route accepts %s",
				name, strings.Join(known, ", "))
		}
	}

	return nil
}

// authenticationMiddleware identifies the caller, unless the route is public. The later stages use the view of the
// state in which the credentials were found.
func (s *Server) authenticationMiddleware(g *gin.Context) {
	c := callFrom(g)
	if c.route.Public {
		return
	}

	view, err := s.authenticate(c)
	if err != nil {
		abort(g, err)
		return
	}

	// The error names the server's version, which only authenticated callers may know.
	if err := checkCLIVersion(c); err != nil {
		abort(g, err)
		return
	}

	c.setStateHeaders(view.Epoch(), view.Index())
	c.view = view.WithAdmission(c.admit)
}

// admissionMiddleware limits how many requests one caller may have in progress. Expensive steps within a request wait
// for slots of their own: see admission.go.
func admissionMiddleware(g *gin.Context) {
	if err := admitRequest(callFrom(g)); err != nil {
		abort(g, err)
	}
}

// scopeMiddleware finds the organization, environment and host in the path, and checks that the caller has the
// permission that the endpoint needs there. The body is not read before this check has passed.
//
// Permissions can change at any time, so a transaction or a request that waits checks them again in each state that it
// uses.
func scopeMiddleware(g *gin.Context) {
	if err := authorizeCall(callFrom(g)); err != nil {
		abort(g, err)
	}
}

// checkClusterAdmin returns a Forbidden error if the route is for cluster administrators, and the caller is neither one
// nor exempt.
func checkClusterAdmin(c *call) error {
	switch {
	case !c.endpoint.clusterAdmin || c.caller.isAdmin():
		return nil
	case c.caller.adminRefusal != nil:
		return c.caller.adminRefusal
	case c.endpoint.ordinaryUsers != nil && c.caller.user != nil:
		return c.endpoint.ordinaryUsers(&c.srv.cfg)
	}

	return model.Errorf(model.Forbidden, "only a cluster administrator may do this")
}

// authorizeCall returns an error unless the caller may use the route.
func authorizeCall(c *call) (err error) {
	if !c.route.Built() {
		return notImplemented(c.route)
	}

	if err := checkClusterAdmin(c); err != nil {
		return err
	}

	switch {
	case c.isDryRun:
		c.view, err = authorizeDryRun(c)
	case c.endpoint.read != nil:
		c.view, err = authorizeRead(c, c.view)
	case c.endpoint.isWrite():
		err = authorizeWrite(c, c.view)
	default:
		c.view, err = authorizeRun(c, c.view)
	}

	if err != nil {
		return err
	}

	return authorizeSensitiveRoute(c)
}

// handleEndpoint runs the endpoint of an authorized request, and leaves its response for responseMiddleware.
//
// It is the last stage of every route, and chooses between a dry run, a read, a transaction, and any other handler.
func handleEndpoint(g *gin.Context) {
	c := callFrom(g)

	// A view keeps deleted rows in memory, so the call must not hold on to it while a stream runs for hours.
	view := c.view
	c.view = nil

	var response reply
	var err error
	switch {
	case c.isDryRun:
		response, err = runDryRun(c, view)
	case c.endpoint.read != nil:
		response, err = readAndAudit(c, view)
	case c.endpoint.isWrite():
		response, err = runWrite(c)
	default:
		response, err = runOther(c, view)
	}

	if err != nil {
		abort(g, err)
		return
	}

	c.response = response
}
